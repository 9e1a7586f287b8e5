//! Utilities that the database and the rest of the SDK share.
#![allow(missing_docs)]

pub mod aligned_timers;
pub mod bulk_io;
pub mod client_key;
pub mod disk_health;
pub mod errors;
pub mod expiring_map;
pub(crate) mod files;
#[cfg(any(test, feature = "harness"))]
pub mod fuzz;
pub(crate) mod internal_handle;
pub mod latencies;
pub mod malloc_arenas;
pub mod memory_budget;
pub mod mistakes;
pub mod opaque;
pub(crate) mod own_tasks;
pub(crate) mod pace;
pub(crate) mod precise_timer;
pub mod progress;
pub mod revocable_writes;
pub mod state_files;
pub mod supervisor;
pub mod tasks;
pub mod test_breakpoints;
pub mod thread_slots;
pub mod tick_backoff;
pub(crate) mod worker;
