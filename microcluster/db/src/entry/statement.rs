//! An SQL statement and its result. Both are encoded in the log, in the state or in messages between members.

use serde::{Deserialize, Serialize};

use super::error::Error;
use super::parameters::Parameters;
use super::value::Value;
use crate::support::internal_handle::AsInternal;

/// One SQL statement with its bound parameters, for [`Database::batch`](crate::Database::batch).
///
/// ```
/// # mod microcluster { pub use microcluster_db as db; }
/// use microcluster::db::Statement;
///
/// let statement = Statement::new("UPDATE account SET balance = balance - ?1 WHERE id = ?2").bind(5).bind(1);
/// # let _ = statement;
/// ```
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Statement {
    /// The SQL text: exactly one statement.
    pub sql: String,
    /// The values of `?1`, `?2`, …
    pub parameters: Vec<Value>,
}

impl Statement {
    /// Creates a statement without parameters.
    pub fn new(sql: impl Into<String>) -> Self {
        Statement { sql: sql.into(), parameters: Vec::new() }
    }

    /// Creates a statement and binds all its parameters, positional or named.
    ///
    /// ```
    /// # mod microcluster { pub use microcluster_db as db; }
    /// use microcluster::db::{Named, Statement};
    ///
    /// let sql = "UPDATE account SET balance = balance - :sum WHERE id = :id";
    /// let statement = Statement::with(sql, Named::new().bind(":id", 1)?.bind(":sum", 5)?)?;
    /// # assert_eq!(statement.parameters.len(), 2);
    /// # Ok::<(), microcluster::db::Error>(())
    /// ```
    ///
    /// # Errors
    /// If the parameters do not match the statement: see [`Parameters::into_values`].
    pub fn with(sql: impl Into<String>, parameters: impl Parameters) -> Result<Self, Error> {
        let sql = sql.into();
        Ok(Statement { parameters: parameters.into_values(&sql)?, sql })
    }

    /// About how many bytes the statement takes in the log.
    pub(crate) fn size(&self) -> usize {
        self.sql.len() + self.parameters.iter().map(|value| value.internal().size()).sum::<usize>() + 48
    }

    /// Binds the next positional parameter. The only integer type is `i64`, so that a large literal does not become an
    /// `i32`; [`Statement::with`] takes all integer types and any other `ToSql` value.
    #[must_use]
    pub fn bind(mut self, value: impl Into<Value>) -> Self {
        self.parameters.push(value.into());
        self
    }
}

/// The result of one statement.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum QueryResult {
    /// The statement returns rows, possibly zero.
    Rows {
        /// The column names.
        columns: Vec<String>,
        /// The rows, each with one value for each column.
        rows: Vec<Vec<Value>>,
    },
    /// The statement does not return rows.
    Changed {
        /// The number of rows that it inserted, updated or deleted.
        rows_affected: u64,
    },
}

impl QueryResult {
    /// About how many bytes the result takes, for the bound on results.
    pub(crate) fn size(&self) -> usize {
        match self {
            QueryResult::Changed { .. } => 16,
            QueryResult::Rows { columns, rows } => {
                let names = columns.iter().map(|name| name.len() + 24).sum::<usize>();
                names
                    + rows
                        .iter()
                        .map(|row| row.iter().map(|value| value.internal().size()).sum::<usize>() + 24)
                        .sum::<usize>()
                    + 16
            }
        }
    }
}
