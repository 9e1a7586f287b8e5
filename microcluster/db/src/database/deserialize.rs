//! Queries and writes whose rows serde converts.

use std::fmt::Display;

use serde::de::DeserializeOwned;

use crate::entry::{Error, Parameters, QueryResult, from_row, from_values, require_returning};
use crate::{Consistency, Database};

impl Database {
    /// Runs a query and deserializes each row into a `T`: a struct whose field names match the column names, a tuple in
    /// column order, or a single value. [`from_row`] lists the supported field types.
    ///
    /// ```
    /// # mod microcluster { pub use microcluster_db as db; }
    /// use microcluster::db::{Consistency, Database, Error};
    /// use serde::Deserialize;
    ///
    /// #[derive(Deserialize)]
    /// struct Host {
    ///     name: String,
    ///     zone: Option<String>,
    /// }
    ///
    /// async fn hosts(database: &Database, zone: &str) -> Result<Vec<Host>, Error> {
    ///     let sql = "SELECT name, zone FROM hosts WHERE zone = ?1 ORDER BY name";
    ///     database.query_as(Consistency::Linearizable, sql, (zone,)).await
    /// }
    /// ```
    ///
    /// # Errors
    /// Same as [`Database::query`]. If a column cannot be converted, [`Error::Sql`] names it.
    pub async fn query_as<T>(
        &self,
        consistency: Consistency,
        sql: &str,
        parameters: impl Parameters,
    ) -> Result<Vec<T>, Error>
    where
        T: DeserializeOwned + Send + 'static,
    {
        self.query_repeatable(consistency, sql, parameters, from_row).await
    }

    /// Like [`Database::query_as`], but returns only the first row, or `None` if there are no rows.
    /// `OrNotFound` converts `None` to a 404 response.
    ///
    /// # Errors
    /// Same as [`Database::query_as`].
    pub async fn query_row_as<T>(
        &self,
        consistency: Consistency,
        sql: &str,
        parameters: impl Parameters,
    ) -> Result<Option<T>, Error>
    where
        T: DeserializeOwned + Send + 'static,
    {
        self.query_row(consistency, sql, parameters, from_row).await
    }

    /// Executes one write statement and deserializes each row of its `RETURNING` clause into a `T`.
    ///
    /// ```
    /// # mod microcluster { pub use microcluster_db as db; }
    /// use microcluster::db::{Database, Error};
    ///
    /// async fn add(database: &Database, text: &str) -> Result<Vec<(i64, String)>, Error> {
    ///     database.execute_as("INSERT INTO notes (text) VALUES (?1) RETURNING id, at", (text,)).await
    /// }
    /// ```
    ///
    /// # Errors
    /// Same as [`Database::execute`]. A write without `RETURNING` fails with [`Error::Sql`], and does not run. If the
    /// rows cannot be converted to `T`, the write is committed, the error is [`Error::ResultLost`], and the log names
    /// the column.
    pub async fn execute_as<T: DeserializeOwned>(
        &self,
        sql: &str,
        parameters: impl Parameters,
    ) -> Result<Vec<T>, Error> {
        require_returning(sql)?;
        let unfit = |reason: &dyn Display| {
            tracing::error!(%reason, "a write was committed, but its result cannot be converted");
            Error::ResultLost
        };
        let Some(QueryResult::Rows { columns, rows }) = self.batch(vec![self.statement(sql, parameters)?]).await?.pop()
        else {
            return Err(unfit(&"the statement returns no rows"));
        };
        rows.iter().map(|values| from_values(&columns, values)).collect::<Result<_, _>>().map_err(|error| unfit(&error))
    }

    /// Like [`Database::execute_as`], for a statement that writes one row. Returns `None` if no row was written.
    ///
    /// # Errors
    /// Same as [`Database::execute_as`].
    pub async fn execute_row_as<T: DeserializeOwned>(
        &self,
        sql: &str,
        parameters: impl Parameters,
    ) -> Result<Option<T>, Error> {
        Ok(self.execute_as(sql, parameters).await?.into_iter().next())
    }
}
