//! The Raft state machine: a member's SQLite replica, which applies committed entries and serves reads.

pub mod activity;
mod apply;
mod budgets;
pub(crate) mod disk;
pub(crate) mod dump;
mod error;
pub(crate) mod execution;
mod file_lock;
pub(crate) mod hook_check;
pub(crate) mod integrity;
mod journal_mode;
mod layout;
pub(crate) mod operation;
mod outcomes;
mod position;
pub(crate) mod reads;
pub(crate) mod recovery_history;
mod replica;
pub(crate) mod restore;
mod snapshot;
pub(crate) mod state_file;
mod state_machine;
pub(crate) mod vacuum;
pub(crate) mod verification;
pub(crate) mod versions;
mod wal;
mod writer;

pub use apply::KEY_PROBE_TABLE;
pub(crate) use apply::{Applier, BATCH_TIME_MAX, Candidate, DeferredKeys};
pub use budgets::Budgets;
pub(crate) use disk::corruption::{Standing, means_corruption};
pub use disk::damage::Damage;
pub use disk::free_space::DiskSpace;
pub(crate) use disk::free_space::free_bytes;
pub use disk::shortage::Need;
pub use disk::shortage::Shortage;
pub use dump::Contents;
pub use error::SnapshotError;
pub(crate) use error::{ApplyError, WriterError};
pub(crate) use execution::executor::{
    Analysis, ConnectionState, Effects, Executor, Footprint, KnownTables, Queried, query as run_query, rebuild_marker,
    reserve_row,
};
pub(crate) use execution::replay::{NumberedWrite, Rules};
pub(crate) use execution::schema_copy::SchemaCopy;
pub(crate) use file_lock::{Entered, Preemptible};
pub use integrity::Findings;
pub(crate) use outcomes::waiters::{Recipient, ResponseSender};
pub(crate) use position::{Position, put_position, read_applied_index, read_position};
pub(crate) use reads::local_queries::Read;
pub(crate) use reads::read_scheduler::ReadScheduler;
pub use reads::reader_pool::WatchingJob;
pub(crate) use reads::reader_pool::{ReadTransaction, Reader, Readers, Subject, open_read_only};
pub use reads::table_watch::Watch;
pub(crate) use replica::Replica;
pub(crate) use replica::digests::Digest;
pub(crate) use replica::wal_status::Holder;
pub use snapshot::check_space;
pub(crate) use snapshot::{OwnState, PinnedPages, PinnedSnapshot, check_space_for_vacuum, watch_space};
pub(crate) use state_machine::StateMachine;
pub use versions::feature_level::Level;
pub use versions::feature_level::level;
pub use versions::module_versions::ModuleVersions;
pub(crate) use wal::checkpoint::CHECKPOINT;
pub(crate) use wal::limit::BRIEF_READ;
pub(crate) use writer::{Executed, ReservedExecution, Writer};
