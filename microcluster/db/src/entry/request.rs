//! The requests of a log entry, and their outcomes.
//!
//! These types are written to the log and sent between members, so the encoding is versioned, and a member rejects
//! unknown versions.

use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use openraft::EntryPayload;
use serde::{Deserialize, Serialize};

use super::codec::{PostcardReadError, PostcardWriteError};
use super::counter::Counter;
use super::execution_header::{EXECUTED_VERSION, Execution, SEEDED_VERSION};
use super::failure::Failure;
use super::permissions::Permissions;
use super::raft_types::{Command, Entry};
use super::receipt::Receipt;
use super::seed::{RandomKey, Seed};
use super::statement::{QueryResult, Statement};

/// The version of a batch that no member has run. Versions up to 0.1.2 logged all writes so.
const BATCH_VERSION: u8 = 1;
/// The version of an entry with a [`Body::Mark`], so that [`is_mark`] need not decode the entry.
const MARK_VERSION: u8 = 2;
/// The version of an entry with a [`Body::Restore`].
const RESTORE_VERSION: u8 = 3;

/// The rejection of a write by a member with a full disk.
pub(crate) const NO_SPACE: &str = "the disk of a member is full: make room on it, or delete rows; until then it takes no writes except DELETE and DROP";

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
    if let EntryPayload::Normal(command) = &entry.payload { Some(command) } else { None }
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
    WithCounters(Vec<Statement>),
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
    /// SQL that is followed by a statement of the daemon. It nests inside a [`Seeded`], and outside a [`ClientWrite`].
    WithEpilogue(Box<WithEpilogue>),
}

/// A request with a final statement of the daemon.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct WithEpilogue {
    pub body: Body,
    /// Runs without the request's restrictions, and has no result. If it fails, so does the request.
    pub epilogue: Statement,
}

/// SQL that a client has sent. Members send it only once the cluster's level includes SQL permissions.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct ClientWrite {
    /// `None` for an unrestricted client. The leader enforces the permissions and removes them before it logs the
    /// request, so their rules can change without affecting how entries are applied.
    pub permissions: Option<Permissions>,
    pub key: Option<IdempotencyKey>,
    pub body: Body,
}

/// Identifies a write across a client's retries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct IdempotencyKey {
    /// A digest of the key's owner and name.
    pub name: [u8; 16],
    /// The number of a `NAME:NUMBER` key.
    pub number: Option<i64>,
    /// A digest of the statements.
    pub statements: i64,
    /// Only in entries of 0.2.0 and earlier: the ID that the write had while all users shared their keys.
    pub shared_id: Option<RequestId>,
}

/// SQL whose random values come from a key.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Seeded {
    pub key: RandomKey,
    /// The stream of each write of a transaction. Writes that failed or were undone have left gaps. Any other
    /// statement uses its position.
    pub streams: Vec<u64>,
    pub body: Body,
}

impl Body {
    /// The approximate size in the log, in bytes.
    pub fn size(&self) -> usize {
        match self {
            Body::Mark | Body::Rejected(_) => 0,
            Body::Script(script) => script.len(),
            Body::Client(write) => write.body.size(),
            Body::Seeded(seeded) => seeded.body.size(),
            Body::WithEpilogue(both) => both.body.size() + both.epilogue.size(),
            Body::Restore(restore_parameters) => restore_parameters.size(),
            Body::Statements(statements) => statements.iter().map(Statement::size).sum(),
            Body::WithCounters(statements) | Body::Parts { parts: statements, .. } => {
                statements.iter().map(Statement::size).sum()
            }
        }
    }

    /// Whether the request must be the only one of its entry.
    pub fn is_alone(&self) -> bool {
        matches!(self, Body::Mark | Body::Restore(_))
    }

    pub fn seeded(&self) -> Option<&Seeded> {
        if let Body::Seeded(seeded) = self { Some(seeded) } else { None }
    }

    pub fn with_epilogue(self, epilogue: Statement) -> Body {
        Body::WithEpilogue(Box::new(WithEpilogue { body: self, epilogue }))
    }

    pub fn epilogue(&self) -> Option<&Statement> {
        match self {
            Body::Seeded(seeded) => seeded.body.epilogue(),
            Body::WithEpilogue(both) => Some(&both.epilogue),
            _ => None,
        }
    }

    /// The SQL, without the wrappers around it.
    pub fn sql(&self) -> &Body {
        match self {
            Body::Seeded(seeded) => seeded.body.sql(),
            Body::WithEpilogue(both) => both.body.sql(),
            Body::Client(write) => &write.body,
            body => body,
        }
    }

    /// Like [`Body::sql`], for replacing it.
    pub fn sql_mut(&mut self) -> &mut Body {
        match self {
            Body::Seeded(seeded) => seeded.body.sql_mut(),
            Body::WithEpilogue(both) => both.body.sql_mut(),
            Body::Client(write) => &mut write.body,
            body => body,
        }
    }

    pub fn permissions(&self) -> Option<&Permissions> {
        self.client()?.permissions.as_ref()
    }

    pub fn key(&self) -> Option<&IdempotencyKey> {
        self.client()?.key.as_ref()
    }

    fn client(&self) -> Option<&ClientWrite> {
        match self {
            Body::Seeded(seeded) => seeded.body.client(),
            Body::WithEpilogue(both) => both.body.client(),
            Body::Client(write) => Some(write),
            _ => None,
        }
    }

    /// The body as it is logged.
    pub fn without_permissions(self) -> Body {
        match self {
            Body::Seeded(seeded) => {
                Body::Seeded(Box::new(Seeded { body: seeded.body.without_permissions(), ..*seeded }))
            }
            Body::WithEpilogue(both) => both.body.without_permissions().with_epilogue(both.epilogue),
            Body::Client(write) if write.key.is_none() => write.body,
            Body::Client(write) => Body::Client(Box::new(ClientWrite { permissions: None, ..*write })),
            body => body,
        }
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
    Malformed(#[from] PostcardReadError),
}

impl Request {
    /// About how many bytes the request takes in the log.
    pub fn size(&self) -> usize {
        self.body.size() + 48
    }

    /// The seed that applies, and [`Seeded::streams`].
    pub fn randomness(&self) -> (Seed, &[u64]) {
        match self.body.seeded() {
            Some(seeded) => (Seed::Secret(seeded.key), &seeded.streams),
            None => (Seed::Predictable(self.seed), &[]),
        }
    }

    /// Gives a plain write a new key, unless it has one.
    #[must_use]
    pub fn with_key(self) -> Request {
        if self.body.seeded().is_some() {
            return self;
        }
        let seeded = Seeded { key: RandomKey::random(), streams: Vec::new(), body: self.body };
        Request { seed: 0, body: Body::Seeded(Box::new(seeded)), ..self }
    }
}

impl Batch {
    /// Encodes a mark, a restore, or the statements that each member derives from a restore.
    pub fn encode(&self) -> Result<Command, PostcardWriteError> {
        let version = match self.requests.last().map(|request| &request.body) {
            Some(Body::Mark) => MARK_VERSION,
            Some(Body::Restore(_)) => RESTORE_VERSION,
            _ => BATCH_VERSION,
        };
        self.encode_after(&[version])
    }

    /// Encodes requests that have already been executed.
    pub fn encode_executed(&self, execution: Execution) -> Result<Command, PostcardWriteError> {
        let is_seeded = self.requests.iter().any(|request| request.body.seeded().is_some());
        self.encode_after(&execution.header(if is_seeded { SEEDED_VERSION } else { EXECUTED_VERSION }))
    }

    fn encode_after(&self, header: &[u8]) -> Result<Command, PostcardWriteError> {
        let mut bytes = Vec::with_capacity(header.len() + self.requests.iter().map(Request::size).sum::<usize>());
        bytes.extend_from_slice(header);
        postcard::to_extend(self, &mut bytes)?;
        // Without spare capacity, because the log's cache keeps the buffer.
        Ok(Command(Bytes::from(bytes.into_boxed_slice())))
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

/// The clock of this machine, in milliseconds since 1970.
pub(crate) fn now_ms() -> i64 {
    #[cfg(test)]
    if let Some(now_ms) = crate::tests::virtual_time::now_ms() {
        return now_ms;
    }
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}

/// The statement of a test write, which changes nothing.
pub(crate) const TEST_WRITE: &str = "SELECT 1";

/// What decides whether a cluster misses a log entry that it lacks.
#[derive(Clone, Copy, Debug)]
#[allow(missing_docs)]
pub struct EntryOutline {
    pub term: u64,
    pub index: u64,
    /// Whether it may change the application's tables. Heartbeats and test writes do not.
    pub is_application_write: bool,
}

impl EntryOutline {
    pub(crate) fn of(entry: &Entry) -> EntryOutline {
        EntryOutline {
            term: entry.log_id.leader_id.term,
            index: entry.log_id.index,
            is_application_write: is_restore(entry) || is_application_write(entry),
        }
    }
}

fn is_application_write(entry: &Entry) -> bool {
    let EntryPayload::Normal(command) = &entry.payload else { return false };
    let Ok(batch) = Batch::decode(command) else { return true };
    batch.requests.iter().any(|request| request.scope == Scope::User && may_change_rows(&request.body))
}

fn may_change_rows(body: &Body) -> bool {
    match body {
        Body::Mark | Body::Rejected(_) => false,
        Body::Seeded(seeded) => may_change_rows(&seeded.body),
        Body::Statements(statements) => statements.iter().any(|statement| statement.sql != TEST_WRITE),
        _ => true,
    }
}

// The parameters of a restore, which are logged so that every member restores identically.

/// The application's tables of a file take the place of those in the state.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[allow(missing_docs)]
pub struct RestoreParameters {
    /// Names the file on each member.
    pub file: u64,
    /// The rows of `core_schema` that belong to the tables in the file.
    pub schema: Vec<(String, u64)>,
    pub counters: Vec<Counter>,
    /// Statements of the cluster that run with the new tables.
    pub then: Vec<Statement>,
}

impl RestoreParameters {
    /// About how many bytes it takes in the log.
    pub fn size(&self) -> usize {
        let counters = self.counters.iter();
        let counters =
            counters.map(|counter| counter.newest.len() + counter.jump.iter().map(String::len).sum::<usize>() + 48);
        counters.sum::<usize>() + self.then.iter().map(Statement::size).sum::<usize>()
    }
}
