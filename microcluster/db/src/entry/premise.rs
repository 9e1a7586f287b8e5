//! The facts in the database on which the authorization of a request depends.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use serde::{Deserialize, Serialize};

use super::statement::Statement;

/// A query that returns true for as long as an authorization is certainly valid, for example because the row of its
/// token exists. A write has its premises among its preconditions.
#[derive(Debug, Serialize, Deserialize)]
pub struct Premise {
    pub(crate) query: Statement,
    /// Only the cluster's own writes can change the result.
    pub(crate) is_of_cluster: bool,
    /// The last log index at which the query is known to be true. It counts only in the database that has noted it.
    held_at: AtomicU64,
}

impl Premise {
    /// A premise about the cluster's own tables. Requests that share it also share its evaluations.
    pub fn of_cluster(query: Statement) -> Arc<Premise> {
        Arc::new(Premise { query, is_of_cluster: true, held_at: AtomicU64::new(0) })
    }

    /// A premise about any tables, for an authorization that has seen the log up to `held_at`.
    pub fn new(query: Statement, held_at: u64) -> Arc<Premise> {
        Arc::new(Premise { query, is_of_cluster: false, held_at: AtomicU64::new(held_at) })
    }

    /// The same query, for another database, in which it has not been evaluated.
    pub(crate) fn unevaluated(&self) -> Arc<Premise> {
        Arc::new(Premise { query: self.query.clone(), is_of_cluster: self.is_of_cluster, held_at: AtomicU64::new(0) })
    }

    /// Whether the premise is known to be true, given the index of the last cluster write and that of the last entry.
    pub(crate) fn is_known(&self, access_index: u64, last_index: u64) -> bool {
        let changed_at = if self.is_of_cluster { access_index } else { last_index };
        self.held_at.load(Ordering::Relaxed) >= changed_at
    }

    pub(crate) fn note_held(&self, index: u64) {
        self.held_at.fetch_max(index, Ordering::Relaxed);
    }
}
