//! Keeps bulk I/O out of the way of the Raft log.
//!
//! A sync of the log waits for everything that the device has been given before it. So large files are written and
//! freed in small steps, and a sync finds at most one step of each file in front of it.

mod file_system;
mod read_ahead;
mod removal;
mod write_behind;

pub(crate) use read_ahead::ReadAhead;
#[cfg(test)]
pub(crate) use removal::Remains;
pub use removal::remove_file;
pub(crate) use removal::{free_now, remove_database};
pub(crate) use write_behind::WriteBehind;
pub use write_behind::{BulkWriter, Flush, Flushable};
