//! Lets a new leader [record where its term starts](crate::state::term_starts).

use super::Database;
use crate::entry::Statement;
use crate::state::term_starts;
use crate::support::internal_handle::Internal;

/// How many entries a new leader searches for its first one. A later one is evidence too, but misses more.
const SEARCHED_MAX: usize = 10_000;

/// Records the history of the log.
impl Internal<Database> {
    /// The statement that records the first applied entry of this term, if there is one.
    pub async fn term_start(&self, term: u64) -> Option<Statement> {
        let applied = *self.inner.shared.applied.borrow();
        let mut first = None;
        for index in (0..=applied).rev().take(SEARCHED_MAX) {
            match self.inner.log.id_at(index).await {
                Some(id) if id.leader_id.term == term => first = Some(id),
                _ => break,
            }
        }
        first.map(term_starts::record)
    }
}
