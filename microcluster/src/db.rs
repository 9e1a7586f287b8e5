//! An embedded SQLite database, replicated with Raft. The rest of the crate uses SQL and Raft only through this module.
//!
//! Any member accepts reads and writes. A write reaches the leader in at most one hop, and is acknowledged once a
//! majority has synced it to disk. Every member applies it exactly once, with the same result. Reads are served by the
//! local replica. A linearizable read first asks the leader which log index the replica must have applied.

pub(crate) use microcluster_db::internal::*;
#[doc(inline)]
pub use microcluster_db::{
    AsyncPrepared, AsyncSavepoint, AsyncTransaction, ChildRows, Column, Consistency, Counter, Database, Description,
    Error, InvalidLogEntries, LogEntries, Named, NodeId, OpenError, OptionalExtension, Parameters, Params, Peer,
    Prepared, QueryResult, RaftState, RemainingRows, Savepoint, SchemaUpdate, Session, SessionError, Statement,
    StatementResult, Status, Transaction, TransactionControl, Value, Verdict, Verification, Watch, WriteTimeouts,
    declare_deterministic, from_row, params, register_functions,
};
pub use rusqlite;
pub use rusqlite::{TransactionBehavior, params_from_iter};

/// Applications cannot write the cluster's tables.
///
/// ```compile_fail,E0599
/// use microcluster::{db::*, *};
/// let escalate = |database: Database| database.internal().core();
/// ```
#[cfg(doctest)]
struct InternalsAreUnreachable;
