//! The set of tables that a statement accesses.

use std::collections::BTreeSet;

/// The tables that SQL reads and writes, those behind views, triggers and foreign keys included.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct AccessedTables {
    pub reads: BTreeSet<String>,
    pub writes: BTreeSet<String>,
    /// The SQL changes the schema, which counts as a write to every table.
    pub schema: bool,
}

impl AccessedTables {
    /// All tables. A table that is both read and written comes twice.
    pub fn tables(&self) -> impl Iterator<Item = &String> {
        self.reads.iter().chain(&self.writes)
    }
}
