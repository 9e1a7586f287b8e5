//! What must be true for a write to run.
//!
//! The holder of the write lock checks a write's preconditions, on the state that the write runs on: the leader for a
//! plain write, and its own member for a transaction. They are never logged. An entry is valid only in the term of that
//! check, so it directly follows the checked state.

use std::sync::Arc;

use super::premise::Premise;

/// One condition of a write. [`Failure::Unmet`](super::Failure::Unmet) names it by its position in the write's list.
#[derive(Debug, Clone)]
pub(crate) enum Precondition {
    /// No restored tables are waiting for their migrations. It is the first of its list.
    Migrated,
    /// A query returns true: one for each premise of the caller's access, and then that of a fence.
    Holds(Arc<Premise>),
}

/// A transaction has not run, because the precondition at this position was false.
#[derive(Debug, thiserror::Error)]
#[error("a precondition of the transaction is false")]
pub(crate) struct Unmet(pub usize);

impl Precondition {
    /// The list of a write with these `queries`.
    pub fn list(needs_migrations: bool, queries: impl IntoIterator<Item = Arc<Premise>>) -> Vec<Precondition> {
        let first = needs_migrations.then_some(Precondition::Migrated);
        first.into_iter().chain(queries.into_iter().map(Precondition::Holds)).collect()
    }

    pub fn query(&self) -> Option<&Premise> {
        match self {
            Precondition::Migrated => None,
            Precondition::Holds(query) => Some(query),
        }
    }
}
