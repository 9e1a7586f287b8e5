//! The Raft state machine: a member's SQLite replica, which applies committed entries and serves reads.

pub(crate) mod activity;
mod apply;
pub(crate) mod authorizer;
mod budgets;
pub(crate) mod corruption;
mod deduplication;
pub(crate) mod determinism;
mod digest;
pub(crate) mod dump;
mod executor;
pub(crate) mod feature_level;
mod file_lock;
mod idempotency;
pub(crate) mod local_queries;
mod module_versions;
pub(crate) mod operation;
mod read_scheduler;
mod reader_pool;
pub(crate) mod recovery_history;
pub(crate) mod replay;
pub(crate) mod restore;
mod schema_copy;
mod shortage;
pub(crate) mod state_file;
mod state_machine;
pub(crate) mod statement_cache;
mod table_watch;
pub(crate) mod vacuum;
mod waiters;
mod wal_checkpoint;
mod wal_limit;
mod writer;
mod written_tables;

pub(crate) use apply::{Applier, ApplyError, Candidate, Position, put_position, read_applied_index, read_position};
pub(crate) use budgets::Budgets;
pub(crate) use corruption::{Standing, means_corruption};
pub(crate) use digest::Digest;
pub(crate) use dump::Contents;
pub(crate) use executor::{Analysis, ConnectionState, Executor, Queried, query as run_query, reserve_row};
pub(crate) use feature_level::{Level, level};
pub(crate) use file_lock::Preemptible;
pub(crate) use local_queries::Read;
pub(crate) use module_versions::ModuleVersions;
pub(crate) use read_scheduler::ReadScheduler;
pub(crate) use reader_pool::{ReadTransaction, Reader, Readers, open_read_only};
pub(crate) use replay::{NumberedWrite, Rules};
pub(crate) use schema_copy::SchemaCopy;
pub(crate) use shortage::{Need, Shortage};
pub(crate) use state_machine::{
    DiskSpace, OwnState, PinnedSnapshot, SnapshotError, StateMachine, check_space, free_bytes, watch_space,
};
pub use table_watch::Watch;
pub(crate) use waiters::ResponseSender;
pub(crate) use wal_limit::{BRIEF_READ, Holder};
pub(crate) use writer::{Shared, Writer, WriterError};
