//! What a request asks for: its SQL, and what goes with that.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::counter::Counter;
use super::failure::Failure;
use super::permissions::Permissions;
use super::recording::Recording;
use super::request_id::RequestId;
use super::seed::RandomKey;
use super::statement::Statement;

/// The content of a request. `nesting` has its encoding.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Write {
    pub body: Body,
    /// `None` for an unrestricted client. The leader enforces the permissions and removes them before it logs the
    /// request, so their rules can change without affecting how entries are applied.
    pub permissions: Option<Arc<Permissions>>,
    pub key: Option<Box<IdempotencyKey>>,
    /// `None` until the leader runs a plain write, and in entries of old versions.
    pub random: Option<Box<Randomness>>,
    /// A final statement of the daemon. It runs without the permissions, and has no result. If it fails, so does the
    /// request.
    pub epilogue: Option<Box<Statement>>,
}

/// What a request runs. The digest of an idempotency key covers this encoding.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) enum Body {
    /// Statements that run in order. Shared, because a member keeps a copy of each write for a retry.
    Statements(Arc<[Statement]>),
    /// An SQL script, split into statements by SQLite's parser.
    Script(String),
    /// No SQL. Every member pins its state here and computes a digest of it. The only request of its entry.
    Mark,
    /// How 0.2.0 and earlier log a transaction with [`Recording::has_counters`].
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
    /// never runs again. Only in an entry with an [`Execution`](super::Execution).
    Rejected(Failure),
    /// The writes of a transaction. `nesting` encodes it, because the wrappers have taken this position.
    #[serde(skip)]
    Recorded(Arc<Recording>),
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

/// The source of a write's random values.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Randomness {
    pub key: RandomKey,
    /// The stream of each write of a transaction. Writes that failed or were undone have left gaps. Any other
    /// statement uses its position.
    pub streams: Vec<u64>,
}

/// The application's tables of a file take the place of those in the state. The parameters are logged, so that every
/// member restores identically.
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

impl From<Body> for Write {
    fn from(body: Body) -> Write {
        Write { body, permissions: None, key: None, random: None, epilogue: None }
    }
}

impl From<Failure> for Write {
    fn from(failure: Failure) -> Write {
        Body::Rejected(failure).into()
    }
}

impl Write {
    /// The approximate size in the log, in bytes.
    pub fn size(&self) -> usize {
        self.body.size() + self.epilogue.as_deref().map_or(0, Statement::size)
    }
}

impl Body {
    fn size(&self) -> usize {
        match self {
            Body::Mark | Body::Rejected(_) => 0,
            Body::Script(script) => script.len(),
            Body::Recorded(recording) => recording.size(),
            Body::Restore(restore_parameters) => restore_parameters.size(),
            Body::Statements(statements) => statements.iter().map(Statement::size).sum(),
            Body::WithCounters(statements) | Body::Parts { parts: statements, .. } => {
                statements.iter().map(Statement::size).sum()
            }
        }
    }

    /// Only for 0.2.0: replaces a recording by statements that it can decode.
    pub fn expand(&mut self) {
        let Body::Recorded(recording) = self else { return };
        *self = match recording.statements().collect::<Result<Vec<_>, _>>() {
            Ok(statements) if recording.has_counters => Body::WithCounters(statements),
            Ok(statements) => Body::Statements(statements.into()),
            Err(error) => Body::Rejected(Failure::Refused { message: error.to_string() }),
        };
    }

    /// Whether the request must be the only one of its entry.
    pub fn is_alone(&self) -> bool {
        matches!(self, Body::Mark | Body::Restore(_))
    }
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
