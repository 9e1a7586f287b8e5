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
#[doc(hidden)]
pub mod internal;
mod log;
#[allow(missing_docs)]
mod offline_recovery;
mod point_in_time_replay;
mod pooled_session;
mod raft;
mod rpc_server;
mod sql;
mod state;
mod support;
mod timeouts;
mod write;

#[cfg(feature = "bench")]
#[allow(missing_docs)]
mod bench;
#[cfg(any(test, feature = "harness"))]
#[allow(missing_docs)]
mod harness;
#[cfg(test)]
pub(crate) mod tests;

pub use database::{
    ChildRows, Consistency, Database, OpenError, RemainingRows, SchemaUpdate, Session, SessionError, Verdict,
    Verification,
};
pub use entry::{
    Column, Counter, Description, Error, InvalidLogEntries, LogEntries, Named, NodeId, Parameters, Params, Peer,
    QueryResult, Statement, StatementResult, Value, from_row,
};
pub use raft::{RaftState, Status};
pub use rusqlite;
pub use rusqlite::{TransactionBehavior, params_from_iter};
pub use sql::TransactionControl;
pub use state::Watch;
pub use state::execution::determinism::{declare_deterministic, register_functions};
pub use timeouts::WriteTimeouts;
pub use write::{AsyncPrepared, AsyncSavepoint, AsyncTransaction, OptionalExtension, Prepared, Savepoint, Transaction};

#[doc(inline)]
pub use crate::__params as params;

#[cfg(any(test, feature = "harness"))]
pub(crate) use internal::*;
