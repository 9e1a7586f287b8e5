//! The requests of a log entry, and their outcomes.
//!
//! These types are written to the log and sent between members, so the encoding is versioned, and a member rejects
//! unknown versions.

use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use openraft::EntryPayload;
use serde::{Deserialize, Serialize};

use super::codec::{PostcardReadError, PostcardWriteError};
use super::execution_header::{EXECUTED_VERSION, Execution, RECORDED_VERSION, SEEDED_VERSION};
use super::failure::Failure;
use super::raft_types::{Command, Entry};
use super::receipt::Receipt;
use super::request_id::RequestId;
use super::seed::Seed;
use super::statement::QueryResult;
use super::write::{Body, Write};

/// The version of a batch that no member has run. Versions up to 0.1.2 logged all writes so.
const BATCH_VERSION: u8 = 1;
/// The version of an entry with a [`Body::Mark`], so that [`is_mark`] need not decode the entry.
const MARK_VERSION: u8 = 2;
/// The version of an entry with a [`Body::Restore`].
const RESTORE_VERSION: u8 = 3;

/// The rejection of a write by a member with a full disk.
pub(crate) const NO_SPACE: &str = "the disk of a member is full: make room on it, or delete rows; until then it takes no writes except DELETE and DROP";

/// One atomic change.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Request {
    pub id: RequestId,
    /// All requests of this origin below this sequence are complete, so members may drop their outcomes.
    pub completed_below: u64,
    /// The present time for `CURRENT_TIMESTAMP`, `date('now')` and similar functions, in milliseconds since 1970.
    pub time_ms: i64,
    /// Seeds `random()` and `randomblob()`, unless the write has its own [`random`](Write::random).
    pub seed: u64,
    /// The term in which the request ran. Under another term, it conflicts.
    pub only_in_term: Option<u64>,
    /// The permissions of the statements.
    pub scope: Scope,
    pub write: Write,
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

/// The outcome of a request. A retry gets the outcome of the first attempt.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Outcome {
    Done(Vec<QueryResult>),
    Failed(Failure),
    /// A transaction with a key for its random values was applied, and this is what each statement gave. A retry gets
    /// an empty `Done`.
    Committed(Vec<Receipt>),
    /// Like `Done`, from a leader that has run the write and seen it change nothing. A retry gets `Done`.
    Unchanged(Vec<QueryResult>),
}

impl Outcome {
    /// Whether the request's changes were applied.
    pub fn is_applied(&self) -> bool {
        !matches!(self, Outcome::Failed(failure) if *failure != Failure::ResultLost)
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
    #[error("a log entry has version {found}, this member knows up to {RECORDED_VERSION}: upgrade this member")]
    Version { found: u8 },
    #[error("a log entry is empty")]
    Empty,
    #[error("a log entry cannot be decoded")]
    Malformed(#[from] PostcardReadError),
}

impl Request {
    /// About how many bytes the request takes in the log.
    pub fn size(&self) -> usize {
        self.write.size() + 48
    }

    /// The seed that applies, and the [streams](super::Randomness::streams).
    pub fn randomness(&self) -> (Seed, &[u64]) {
        match &self.write.random {
            Some(random) => (Seed::Secret(random.key), &random.streams),
            None => (Seed::Predictable(self.seed), &[]),
        }
    }
}

impl Batch {
    /// Encodes a mark, a restore, or the statements that each member derives from a restore.
    pub fn encode(&self) -> Result<Command, PostcardWriteError> {
        let version = match self.requests.last().map(|request| &request.write.body) {
            Some(Body::Mark) => MARK_VERSION,
            Some(Body::Restore(_)) => RESTORE_VERSION,
            _ => BATCH_VERSION,
        };
        self.encode_after(&[version])
    }

    /// Encodes requests that have already been executed.
    pub fn encode_executed(&self, execution: Execution) -> Result<Command, PostcardWriteError> {
        let version = |Request { write, .. }: &Request| match write.body {
            Body::Recorded(_) | Body::Rejected(Failure::Unmet(_)) => RECORDED_VERSION,
            _ if write.random.is_some() => SEEDED_VERSION,
            _ => EXECUTED_VERSION,
        };
        self.encode_after(&execution.header(self.requests.iter().map(version).fold(EXECUTED_VERSION, u8::max)))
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
            Some((&(EXECUTED_VERSION..=RECORDED_VERSION), [_flags, rest @ ..])) => Ok(postcard::from_bytes(rest)?),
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
    batch.requests.iter().any(|request| request.scope == Scope::User && may_change_rows(&request.write))
}

fn may_change_rows(write: &Write) -> bool {
    match &write.body {
        _ if write.key.is_some() || write.epilogue.is_some() => true,
        Body::Mark | Body::Rejected(_) => false,
        Body::Statements(statements) => statements.iter().any(|statement| statement.sql != TEST_WRITE),
        Body::Recorded(recording) => recording.texts.iter().any(|text| text != TEST_WRITE),
        _ => true,
    }
}
