//! The Raft state machine: a member's SQLite replica, which applies committed entries and serves reads.

pub mod activity;
mod apply;
mod budgets;
pub(crate) mod disk;
pub(crate) mod dump;
pub(crate) mod execution;
mod file_lock;
pub(crate) mod operation;
mod outcomes;
pub(crate) mod reads;
pub(crate) mod recovery_history;
pub(crate) mod restore;
pub(crate) mod state_file;
mod state_machine;
pub(crate) mod vacuum;
pub(crate) mod verification;
pub(crate) mod versions;
mod wal;
mod writer;

pub use apply::KEY_PROBE_TABLE;
pub(crate) use apply::{
    Applier, ApplyError, BATCH_TIME_MAX, Candidate, DeferredKeys, Position, put_position, read_applied_index,
    read_position,
};
pub use budgets::Budgets;
pub(crate) use disk::corruption::{Standing, means_corruption};
pub use disk::damage::Damage;
pub use disk::free_space::DiskSpace;
pub(crate) use disk::free_space::free_bytes;
pub use disk::shortage::Need;
pub use disk::shortage::Shortage;
pub use dump::Contents;
pub(crate) use execution::executor::{
    Analysis, ConnectionState, Effects, Executor, Footprint, KnownTables, Queried, query as run_query, rebuild_marker,
    reserve_row,
};
pub(crate) use execution::replay::{NumberedWrite, Rules};
pub(crate) use execution::schema_copy::SchemaCopy;
pub(crate) use file_lock::{Entered, Preemptible};
pub(crate) use outcomes::waiters::{Recipient, ResponseSender};
pub(crate) use reads::local_queries::Read;
pub(crate) use reads::read_scheduler::ReadScheduler;
pub(crate) use reads::reader_pool::{ReadTransaction, Reader, Readers, open_read_only};
pub use reads::table_watch::Watch;
pub use state_machine::SnapshotError;
pub use state_machine::check_space;
pub(crate) use state_machine::{
    OwnState, PinnedPages, PinnedSnapshot, StateMachine, check_space_for_vacuum, watch_space,
};
pub(crate) use verification::digest::Digest;
pub use verification::integrity::Findings;
pub use versions::feature_level::Level;
pub use versions::feature_level::level;
pub use versions::module_versions::ModuleVersions;
pub(crate) use wal::checkpoint::CHECKPOINT;
pub(crate) use wal::limit::{BRIEF_READ, Holder};
pub(crate) use writer::{Executed, Replica, ReservedExecution, Writer, WriterError};
