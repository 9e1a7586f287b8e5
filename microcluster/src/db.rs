//! An embedded SQLite database, replicated with Raft. The rest of the crate uses SQL and Raft only through this module.
//!
//! Any member accepts reads and writes. A write reaches the leader in at most one hop, and is acknowledged once a
//! majority has synced it to disk. Every member applies it exactly once, with the same result. Reads are served by the
//! local replica. A linearizable read first asks the leader which log index the replica must have applied.
//!
//! The submodules are layered, and each uses only those before it: `sql`, `entry`, `log`, `state`, `timeouts`, `raft`,
//! `write`, `rpc_server`, and then `database`, `offline_recovery` and `point_in_time_replay`.

mod database;
mod entry;
mod log;
pub(crate) mod offline_recovery;
mod point_in_time_replay;
mod raft;
mod rpc_server;
mod sql;
mod state;
mod timeouts;
mod write;

#[cfg(feature = "bench")]
#[doc(hidden)]
pub mod bench;
#[cfg(test)]
#[allow(clippy::unwrap_used, clippy::expect_used)]
pub(crate) mod tests;

pub(crate) use database::{
    ClockOffset, CopyError, DatabaseCopy, DeclaredTypes, LogChunk, ModuleSchemas, PingError, RestoreError, Restored,
    SchemaCheck, SentKey, StateSize, Upgrade, WriteForm, WriteOptions, level_in, written_rows,
};
pub use database::{
    Consistency, Database, OpenError, SchemaUpdate, Session, SessionError, Verdict, Verification, from_row,
};
pub use entry::{
    Column, Counter, Description, Error, Named, NodeId, Parameters, Params, Peer, QueryResult, Statement,
    StatementResult, Value,
};
pub(crate) use entry::{KeyReused, Permissions, RestoreParameters};
pub(crate) use point_in_time_replay::{Replay, ReplayError};
pub(crate) use raft::{
    Attempt, LeaderCall, LogHold, NoResponse, NotTrusted, Options, PROTOCOL, PeerConnector, PeerStream,
    RecoveryGeneration, ResponseTimeout, Unfit, call_leader,
};
pub use raft::{RaftState, Status};
pub use rusqlite;
pub use rusqlite::{TransactionBehavior, params_from_iter};
pub use sql::TransactionControl;
#[doc(hidden)]
pub use sql::{Pragma, Verb};
pub(crate) use sql::{created_tables, identifier, tokens};
pub use state::Watch;
pub(crate) use state::activity;
pub(crate) use state::authorizer::is_reserved;
pub(crate) use state::corruption::DIVERGENCE_NOTE;
pub use state::determinism::{declare_deterministic, register_functions};
pub(crate) use state::dump::DUMP_BYTES_MAX;
pub(crate) use state::operation::{check_hooks, without_depth_limit};
pub(crate) use state::restore::{ApplicationFileError, PreparedFile, SqlFileError, keep_application_tables, load_sql};
pub(crate) use state::{
    Budgets, Contents, DiskSpace, Level, ModuleVersions, Need, Shortage, SnapshotError, check_space, level,
};
pub(crate) use timeouts::Timings;
pub use timeouts::WriteTimeouts;
pub use write::{AsyncPrepared, AsyncSavepoint, AsyncTransaction, OptionalExtension, Prepared, Savepoint, Transaction};
pub(crate) use write::{Fence, RevocableWrites, with_client};

#[doc(inline)]
pub use crate::__params as params;
