//! An embedded SQLite database, replicated with Raft. Applications use it as `microcluster::db`.
//!
//! Any member accepts reads and writes. A write reaches the leader in at most one hop, and is acknowledged once a
//! majority has synced it to disk. Every member applies it exactly once, with the same result. Reads are served by the
//! local replica. A linearizable read first asks the leader which log index the replica must have applied.
//!
//! The modules are layered, and each uses only those before it: `support`, `sql`, `entry`, `log`, `state`, `timeouts`,
//! `raft`, `write`, `rpc_server`, then `database`, `offline_recovery` and `point_in_time_replay`, and `pooled_session`.

mod database;
mod entry;
mod log;
#[doc(hidden)]
pub mod offline_recovery;
mod point_in_time_replay;
mod pooled_session;
mod raft;
mod rpc_server;
mod sql;
mod state;
#[doc(hidden)]
pub mod support;
mod timeouts;
mod write;

#[cfg(feature = "bench")]
#[doc(hidden)]
pub mod bench;
#[cfg(any(test, feature = "harness"))]
#[doc(hidden)]
pub mod harness;
#[cfg(test)]
#[allow(clippy::unwrap_used, clippy::expect_used)]
pub(crate) mod tests;

pub use database::{
    Consistency, Database, OpenError, RemainingRows, SchemaUpdate, Session, SessionError, Verdict, Verification,
    from_row,
};
#[doc(hidden)]
pub use database::{Journal, JournalReport};
pub use entry::{
    Column, Counter, Description, Error, Named, NodeId, Parameters, Params, Peer, QueryResult, Statement,
    StatementResult, Value,
};
#[doc(hidden)]
pub use pooled_session::{PooledSession, SessionPool};
pub use raft::{RaftState, Status};
pub use rusqlite;
pub use rusqlite::{TransactionBehavior, params_from_iter};
pub use sql::TransactionControl;
#[doc(hidden)]
pub use sql::{Pragma, Verb};
pub use state::Watch;
pub use state::determinism::{declare_deterministic, register_functions};
pub use timeouts::WriteTimeouts;
pub use write::{AsyncPrepared, AsyncSavepoint, AsyncTransaction, OptionalExtension, Prepared, Savepoint, Transaction};

#[doc(inline)]
pub use crate::__params as params;

#[cfg(any(test, feature = "harness", feature = "bench"))]
pub(crate) use internal::*;

/// For the rest of the SDK. These names are no public API, and neither are the hidden methods of the public types.
#[doc(hidden)]
pub mod internal {
    pub use crate::database::{
        ClockOffset, CopyError, DatabaseCopy, DeclaredTypes, LogChunk, ModuleSchemas, PingError, RestoreError,
        Restored, SchemaCheck, SentKey, StateSize, Upgrade, WriteForm, WriteOptions, level_in, written_rows,
    };
    pub use crate::entry::{KeyReused, Permissions, RestoreParameters};
    pub use crate::point_in_time_replay::{Replay, ReplayError};
    pub use crate::raft::{
        Attempt, Lag, LeaderCall, LogHold, NoResponse, NotTrusted, Options, PROTOCOL, PeerConnector, PeerStream,
        RecoveryGeneration, ResponseTimeout, Unfit, call_leader,
    };
    pub use crate::sql::{created_tables, identifier, tokens};
    pub use crate::state::activity;
    pub use crate::state::authorizer::is_reserved;
    pub use crate::state::corruption::DIVERGENCE_NOTE;
    pub use crate::state::dump::DUMP_BYTES_MAX;
    pub use crate::state::operation::{check_hooks, without_depth_limit};
    pub use crate::state::restore::{
        ApplicationFileError, PreparedFile, SqlFileError, keep_application_tables, load_sql,
    };
    pub use crate::state::{
        Budgets, Contents, DiskSpace, KEY_PROBE_TABLE, Level, ModuleVersions, Need, Shortage, SnapshotError,
        check_space, level,
    };
    pub use crate::support::disk_health::DiskHealth;
    pub use crate::support::progress;
    pub use crate::timeouts::Timings;
    pub use crate::write::{Fence, LockMetrics, RevocableWrites, periodic, with_client};
}
