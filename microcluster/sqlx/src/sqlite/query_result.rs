//! The result of a statement, without its rows.

/// The result of `execute`. For a script, it covers all statements.
#[derive(Debug, Default)]
pub struct SqliteQueryResult {
    pub(super) rows_affected: u64,
    pub(super) last_insert_rowid: i64,
}

impl SqliteQueryResult {
    /// The number of rows that were inserted, updated or deleted.
    pub fn rows_affected(&self) -> u64 {
        self.rows_affected
    }

    /// The rowid of the row that this connection inserted last, or 0.
    pub fn last_insert_rowid(&self) -> i64 {
        self.last_insert_rowid
    }
}

impl Extend<SqliteQueryResult> for SqliteQueryResult {
    fn extend<T: IntoIterator<Item = SqliteQueryResult>>(&mut self, results: T) {
        for result in results {
            *self = SqliteQueryResult { rows_affected: self.rows_affected + result.rows_affected, ..result };
        }
    }
}
