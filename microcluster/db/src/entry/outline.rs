//! Tells whether a log entry may change the application's data.

use openraft::EntryPayload;

use super::raft_types::Entry;
use super::request::{Batch, Body, Scope, is_restore};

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
