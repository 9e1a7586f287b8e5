//! The parameters of a restore, which are logged so that every member restores identically.

use rusqlite::Connection;
use serde::{Deserialize, Serialize};

use super::statement::Statement;
use crate::support::internal_handle::{AsInternal, Internal};

/// More numbers than a cluster gives while a backup or one member's log is behind.
const FAR: i64 = 1_000_000_000;

/// A monotonic counter in the database whose values clients remember, such as change feed positions or revisions. The
/// cluster must never issue the same value twice.
///
/// Restoring a backup would move the counter backwards. As part of the restore, every member therefore advances it past
/// all values issued so far. Register a counter with `Builder::counter`. Change feeds
/// register theirs automatically.
///
/// ```
/// # mod microcluster { pub use microcluster_db as db; }
/// use microcluster::db::Counter;
///
/// let revisions = Counter::new("SELECT max(revision) FROM documents", ["UPDATE next_revision SET number = ?1"]);
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[must_use]
pub struct Counter {
    /// The query for the highest number that was given.
    pub(crate) newest: String,
    /// Creates the table of the numbers in a database without it.
    pub(crate) table: Option<String>,
    /// Statements after which no number below `?1` is given.
    pub(crate) jump: Vec<String>,
}

impl Counter {
    /// Defines a counter. `newest` is a query that returns the highest value issued. `jump` is a list of statements
    /// with the parameter `?1`. After they run, the counter must issue only values of at least `?1`, and clients that
    /// hold an older value must be able to detect the gap.
    ///
    /// The statements are skipped if the backup predates their tables.
    pub fn new<S: Into<String>>(newest: impl Into<String>, jump: impl IntoIterator<Item = S>) -> Counter {
        Counter { newest: newest.into(), table: None, jump: jump.into_iter().map(Into::into).collect() }
    }
}

impl AsInternal for Counter {}

/// What a restore does with a counter.
impl Internal<Counter> {
    /// Statements after which the counter is far ahead of all numbers that were given, also of those that are not in
    /// this database any more. None if its table is missing or empty.
    pub fn skip_ahead(&self, tables: &Connection) -> rusqlite::Result<Vec<Statement>> {
        let newest = match tables.query_row(&self.newest, [], |row| row.get::<_, Option<i64>>(0)) {
            Ok(newest) => newest,
            Err(rusqlite::Error::QueryReturnedNoRows | rusqlite::Error::SqlInputError { .. }) => None,
            // The schema of the application may be older.
            Err(error) if error.sqlite_error_code() == Some(rusqlite::ErrorCode::Unknown) => None,
            Err(error) => return Err(error),
        };
        let Some(next) = newest.map(|newest| newest.saturating_add(FAR)) else { return Ok(Vec::new()) };
        Ok(self.jump.iter().map(|sql| Statement::new(sql).bind(next)).collect())
    }

    /// Runs the counter's statements on a copy of the schema, and returns the first that fails.
    pub fn try_on(&self, copy: &Connection) -> Result<(), (&str, rusqlite::Error)> {
        copy.prepare(&self.newest).map_err(|error| (self.newest.as_str(), error))?;
        self.jump.iter().try_for_each(|sql| copy.execute(sql, [FAR]).map(drop).map_err(|error| (sql.as_str(), error)))
    }

    /// The same counter, whose table the restore creates if the backup does not have it.
    pub fn in_table(self, create: String) -> Counter {
        Counter { table: Some(create), ..self.0 }
    }
}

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
