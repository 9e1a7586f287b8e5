//! The Raft state machine: a member's SQLite replica, which applies committed entries and serves reads.

pub mod activity;
mod apply;
pub(crate) mod authorizer;
mod budgets;
pub(crate) mod corruption;
mod damage;
mod deduplication;
pub(crate) mod determinism;
mod digest;
pub(crate) mod dump;
mod executor;
pub(crate) mod feature_level;
mod file_lock;
mod idempotency;
pub(crate) mod integrity;
pub(crate) mod local_queries;
mod module_versions;
pub(crate) mod operation;
pub(crate) mod page_checksums;
mod premises;
mod read_scheduler;
mod reader_pool;
pub(crate) mod recovery_history;
pub(crate) mod replay;
pub(crate) mod restore;
mod schema_copy;
pub(crate) mod scrub;
mod shortage;
mod spooling;
pub(crate) mod state_file;
mod state_machine;
pub(crate) mod statement_cache;
mod table_watch;
pub(crate) mod vacuum;
mod waiters;
mod wal_checkpoint;
mod wal_limit;
mod wal_recovery;
mod writer;
mod written_tables;

pub use apply::KEY_PROBE_TABLE;
pub(crate) use apply::{
    Applier, ApplyError, BATCH_TIME_MAX, Candidate, DeferredKeys, Position, put_position, read_applied_index,
    read_position,
};
pub use budgets::Budgets;
pub(crate) use corruption::{Standing, means_corruption};
pub use damage::Damage;
pub(crate) use digest::Digest;
pub use dump::Contents;
pub(crate) use executor::{
    Analysis, ConnectionState, Effects, Executor, Footprint, KnownTables, Queried, query as run_query, rebuild_marker,
    reserve_row,
};
pub use feature_level::Level;
pub use feature_level::level;
pub(crate) use file_lock::{Entered, Preemptible};
pub use integrity::Findings;
pub(crate) use local_queries::Read;
pub use module_versions::ModuleVersions;
pub(crate) use read_scheduler::ReadScheduler;
pub(crate) use reader_pool::{ReadTransaction, Reader, Readers, open_read_only};
pub(crate) use replay::{NumberedWrite, Rules};
pub(crate) use schema_copy::SchemaCopy;
pub use shortage::Need;
pub use shortage::Shortage;
pub use state_machine::DiskSpace;
pub use state_machine::SnapshotError;
pub use state_machine::check_space;
pub(crate) use state_machine::{
    OwnState, PinnedPages, PinnedSnapshot, StateMachine, check_space_for_vacuum, free_bytes, watch_space,
};
pub use table_watch::Watch;
pub(crate) use waiters::ResponseSender;
pub(crate) use wal_checkpoint::CHECKPOINT;
pub(crate) use wal_limit::{BRIEF_READ, Holder};
pub(crate) use writer::{Replica, Writer, WriterError};
