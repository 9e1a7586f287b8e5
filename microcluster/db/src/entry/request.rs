//! The requests of a log entry, and their outcomes.
//!
//! These types are written to the log and sent between members, so the encoding is versioned, and a member rejects
//! unknown versions.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::client_write::{ClientWrite, KeyReused};
use super::error::Error;
use super::execution_header::{EXECUTED_VERSION, Execution, SEEDED_VERSION};
use super::parameters::Parameters;
use super::raft_types::{Command, Entry};
use super::receipt::Receipt;
use super::restore_parameters::RestoreParameters;
use super::seed::Seeded;
use super::value::Value;
use crate::support::internal_handle::AsInternal;

/// The version of a batch that no member has run. Versions up to 0.1.2 logged all writes so.
const BATCH_VERSION: u8 = 1;
/// The version of an entry with a [`Body::Mark`], so that [`is_mark`] need not decode the entry.
const MARK_VERSION: u8 = 2;
/// The version of an entry with a [`Body::Restore`].
const RESTORE_VERSION: u8 = 3;

/// The rejection of a write by a member with a full disk.
pub(crate) const NO_SPACE: &str = "the disk of a member is full: make room on it, or delete rows; until then it takes no writes except DELETE and DROP";

/// One SQL statement with its bound parameters, for [`Database::batch`](crate::Database::batch).
///
/// ```
/// # mod microcluster { pub use microcluster_db as db; }
/// use microcluster::db::Statement;
///
/// let statement = Statement::new("UPDATE account SET balance = balance - ?1 WHERE id = ?2").bind(5).bind(1);
/// # let _ = statement;
/// ```
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Statement {
    /// The SQL text: exactly one statement.
    pub sql: String,
    /// The values of `?1`, `?2`, …
    pub parameters: Vec<Value>,
}

impl Statement {
    /// Creates a statement without parameters.
    pub fn new(sql: impl Into<String>) -> Self {
        Statement { sql: sql.into(), parameters: Vec::new() }
    }

    /// Creates a statement and binds all its parameters, positional or named.
    ///
    /// ```
    /// # mod microcluster { pub use microcluster_db as db; }
    /// use microcluster::db::{Named, Statement};
    ///
    /// let sql = "UPDATE account SET balance = balance - :sum WHERE id = :id";
    /// let statement = Statement::with(sql, Named::new().bind(":id", 1)?.bind(":sum", 5)?)?;
    /// # assert_eq!(statement.parameters.len(), 2);
    /// # Ok::<(), microcluster::db::Error>(())
    /// ```
    ///
    /// # Errors
    /// If the parameters do not match the statement: see [`Parameters::into_values`].
    pub fn with(sql: impl Into<String>, parameters: impl Parameters) -> Result<Self, Error> {
        let sql = sql.into();
        Ok(Statement { parameters: parameters.into_values(&sql)?, sql })
    }

    /// About how many bytes the statement takes in the log.
    pub(crate) fn size(&self) -> usize {
        self.sql.len() + self.parameters.iter().map(|value| value.internal().size()).sum::<usize>() + 48
    }

    /// Binds the next positional parameter. The only integer type is `i64`, so that a large literal does not become an
    /// `i32`; [`Statement::with`] takes all integer types and any other `ToSql` value.
    #[must_use]
    pub fn bind(mut self, value: impl Into<Value>) -> Self {
        self.parameters.push(value.into());
        self
    }
}

/// The result of one statement.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum QueryResult {
    /// The statement returns rows, possibly zero.
    Rows {
        /// The column names.
        columns: Vec<String>,
        /// The rows, each with one value for each column.
        rows: Vec<Vec<Value>>,
    },
    /// The statement does not return rows.
    Changed {
        /// The number of rows that it inserted, updated or deleted.
        rows_affected: u64,
    },
}

/// Identifies a request. `origin` is a new random number each time that a member opens its database, and `sequence`
/// counts from 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RequestId {
    pub origin: u64,
    pub sequence: u64,
}

/// One atomic change.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Request {
    pub id: RequestId,
    /// All requests of this origin below this sequence are complete, so members may drop their outcomes.
    pub completed_below: u64,
    /// The present time for `CURRENT_TIMESTAMP`, `date('now')` and similar functions, in milliseconds since 1970.
    pub time_ms: i64,
    /// Seeds `random()` and `randomblob()`, unless the body is [`Seeded`].
    pub seed: u64,
    /// The term in which the request ran. Under another term, it conflicts.
    pub only_in_term: Option<u64>,
    /// The permissions of the statements.
    pub scope: Scope,
    pub body: Body,
}

/// The source of SQL, which decides which tables the SQL may write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Scope {
    /// An application or an operator: all tables except the cluster's internal ones.
    User,
    /// The cluster itself: all tables, including the internal `core_` tables.
    Core,
}

/// Whether the entry is a [`Body::Mark`].
pub(crate) fn is_mark(entry: &Entry) -> bool {
    version(entry) == Some(MARK_VERSION)
}

/// Whether the entry is a [`Body::Restore`].
pub(crate) fn is_restore(entry: &Entry) -> bool {
    version(entry) == Some(RESTORE_VERSION)
}

/// `None` for Raft's own entries.
pub(crate) fn command_of(entry: &Entry) -> Option<&Command> {
    if let openraft::EntryPayload::Normal(command) = &entry.payload { Some(command) } else { None }
}

fn version(entry: &Entry) -> Option<u8> {
    command_of(entry)?.0.first().copied()
}

/// What a request runs.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) enum Body {
    /// Statements that run in order. Shared, because a member keeps a copy of each write for a retry.
    Statements(Arc<[Statement]>),
    /// An SQL script, split into statements by SQLite's parser.
    Script(String),
    /// No SQL. Every member pins its state here and computes a digest of it. The only request of its entry.
    Mark,
    /// The writes of a closure that uses `last_insert_rowid()` or `changes()`. These functions return the same
    /// values as they did in the closure.
    Settled(Vec<Statement>),
    /// Statements with parameters, and texts of several statements without parameters.
    Parts {
        parts: Vec<Statement>,
        /// The parts are a chunk of a longer text. A transaction may end in another chunk, and foreign keys that were
        /// off are not checked at the end of this chunk.
        is_piece: bool,
    },
    /// Replaces the application's tables. The only request of its entry.
    Restore(RestoreParameters),
    /// Stands in for a request that was rejected before the log, so that a retry gets the same outcome and the SQL
    /// never runs again. Only in an entry with an [`Execution`].
    Rejected(Failure),
    /// SQL with a client's permissions or idempotency key.
    Client(Box<ClientWrite>),
    /// Any other SQL, with the key of its random values.
    Seeded(Box<Seeded>),
}

impl Body {
    /// The approximate size in the log, in bytes.
    pub fn size(&self) -> usize {
        match self {
            Body::Mark | Body::Rejected(_) => 0,
            Body::Script(script) => script.len(),
            Body::Client(write) => write.body.size(),
            Body::Seeded(seeded) => seeded.body.size(),
            Body::Restore(restore_parameters) => restore_parameters.size(),
            Body::Statements(statements) => statements.iter().map(Statement::size).sum(),
            Body::Settled(statements) | Body::Parts { parts: statements, .. } => {
                statements.iter().map(Statement::size).sum()
            }
        }
    }

    /// Whether the request must be the only one of its entry.
    pub fn is_alone(&self) -> bool {
        matches!(self, Body::Mark | Body::Restore(_))
    }
}

/// The outcome of a request. A retry gets the outcome of the first attempt.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Outcome {
    Done(Vec<QueryResult>),
    Failed(Failure),
    /// A [`Seeded`] transaction was applied, and this is what each statement gave. A retry gets an empty `Done`.
    Committed(Vec<Receipt>),
}

impl Outcome {
    /// Whether the request's changes were applied.
    pub fn is_applied(&self) -> bool {
        matches!(self, Outcome::Done(_) | Outcome::Committed(_) | Outcome::Failed(Failure::ResultLost))
    }
}

/// An error in the replicated state. The same on every member, including its message.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Failure {
    Constraint {
        unique: bool,
        message: String,
    },
    Sql {
        message: String,
    },
    Refused {
        message: String,
    },
    ResultTooLarge {
        size: u64,
        limit: u64,
    },
    TooManySteps {
        limit: u64,
    },
    /// The interactive transaction must run again on newer state.
    Conflict,
    /// The request came again after its origin had marked it as complete.
    Stale,
    /// The request was applied, but its result was too large to keep for a retry.
    ResultLost,
    /// The request ran past its deadline. Only in a [`Body::Rejected`].
    TooLong {
        limit: Duration,
    },
    /// The request was cancelled while it ran. Only in a [`Body::Rejected`].
    Cancelled {
        reason: String,
    },
    /// The client's permissions do not allow the SQL. Only in a [`Body::Rejected`].
    Forbidden {
        message: String,
    },
    /// See [`KeyReused`].
    KeyReused,
    /// A premise of the write was false. Only in a [`Body::Rejected`], from
    /// [`Level::ACCESS_CHECKS`](crate::Level::ACCESS_CHECKS) on.
    AccessChanged,
}

impl Failure {
    /// The failure with `place` before its message.
    #[must_use]
    pub fn at(self, place: &str) -> Failure {
        let put = |message: String| format!("{place}{message}");
        match self {
            Failure::Constraint { unique, message } => Failure::Constraint { unique, message: put(message) },
            Failure::Sql { message } => Failure::Sql { message: put(message) },
            Failure::Refused { message } => Failure::Refused { message: put(message) },
            Failure::Forbidden { message } => Failure::Forbidden { message: put(message) },
            other => other,
        }
    }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Constraint { unique, message } => Error::Constraint { unique, message },
            Failure::Sql { message } => Error::Sql { message },
            Failure::Refused { message } => super::shortage::rejection(message),
            Failure::ResultTooLarge { size, limit } => {
                Error::TooLarge { what: "the result", size: size as usize, limit: limit as usize }
            }
            Failure::TooManySteps { limit } => Error::TooManySteps { limit },
            // No caller waits for this response, because the origin has given up the request.
            Failure::Stale => Error::Conflict { attempts: 1 },
            Failure::AccessChanged => Error::Busy { detail: "the caller's permissions keep changing" },
            Failure::Conflict => Error::Conflict { attempts: 1 },
            Failure::ResultLost => Error::ResultLost,
            Failure::TooLong { limit } => Error::TooLong { what: "the write", limit },
            Failure::Cancelled { reason } => Error::Cancelled { reason },
            Failure::Forbidden { message } => Error::Forbidden { message },
            Failure::KeyReused => Error::other(KeyReused),
        }
    }
}

/// The requests of one log entry.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Batch {
    pub requests: Vec<Request>,
}

/// Why the requests of a log entry cannot be decoded.
#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    #[error("a log entry has version {found}, this member knows up to {SEEDED_VERSION}: upgrade this member")]
    Version { found: u8 },
    #[error("a log entry is empty")]
    Empty,
    #[error("a log entry cannot be decoded")]
    Malformed(#[from] postcard::Error),
}

impl Request {
    /// About how many bytes the request takes in the log.
    pub fn size(&self) -> usize {
        self.body.size() + 48
    }
}

impl Batch {
    /// Encodes a mark, a restore, or the statements that each member derives from a restore.
    pub fn encode(&self) -> Result<Command, postcard::Error> {
        let version = match self.requests.last().map(|request| &request.body) {
            Some(Body::Mark) => MARK_VERSION,
            Some(Body::Restore(_)) => RESTORE_VERSION,
            _ => BATCH_VERSION,
        };
        self.encode_after(&[version])
    }

    /// Encodes requests that have already been executed.
    pub fn encode_executed(&self, execution: Execution) -> Result<Command, postcard::Error> {
        let is_seeded = self.requests.iter().any(|request| request.body.seeded().is_some());
        self.encode_after(&execution.header(if is_seeded { SEEDED_VERSION } else { EXECUTED_VERSION }))
    }

    fn encode_after(&self, header: &[u8]) -> Result<Command, postcard::Error> {
        let mut bytes = Vec::with_capacity(header.len() + self.requests.iter().map(Request::size).sum::<usize>());
        bytes.extend_from_slice(header);
        // Without spare capacity, because the log's cache keeps the buffer.
        Ok(Command(Bytes::from(postcard::to_extend(self, bytes)?.into_boxed_slice())))
    }

    /// Decodes the requests of a log entry.
    pub fn decode(command: &Command) -> Result<Batch, DecodeError> {
        match command.0.split_first() {
            None => Err(DecodeError::Empty),
            Some((&(BATCH_VERSION | MARK_VERSION | RESTORE_VERSION), rest)) => Ok(postcard::from_bytes(rest)?),
            Some((&(EXECUTED_VERSION | SEEDED_VERSION), [_flags, rest @ ..])) => Ok(postcard::from_bytes(rest)?),
            Some((&found, _)) => Err(DecodeError::Version { found }),
        }
    }
}

impl QueryResult {
    /// About how many bytes the result takes, for the bound on results.
    pub(crate) fn size(&self) -> usize {
        match self {
            QueryResult::Changed { .. } => 16,
            QueryResult::Rows { columns, rows } => {
                let names = columns.iter().map(|name| name.len() + 24).sum::<usize>();
                names
                    + rows
                        .iter()
                        .map(|row| row.iter().map(|value| value.internal().size()).sum::<usize>() + 24)
                        .sum::<usize>()
                    + 16
            }
        }
    }
}

/// The clock of this machine, in milliseconds since 1970.
pub(crate) fn now_ms() -> i64 {
    #[cfg(test)]
    if let Some(now_ms) = crate::tests::virtual_time::now_ms() {
        return now_ms;
    }
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}
