//! The parameters of a restore, which are logged so that every member restores identically.

use serde::{Deserialize, Serialize};

use super::counter::Counter;
use super::statement::Statement;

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
