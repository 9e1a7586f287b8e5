//! Pragmas, and schema queries.

use microcluster_db::internal::{Pragma, Verb};
use rusqlite::types::FromSql;
use rusqlite::{Result, Row, ToSql, ffi};

use crate::connection::Connection;
use crate::error::failure;
use crate::mirror::quoted;

impl Connection {
    /// The value of a pragma.
    pub fn pragma_query_one<T: FromSql>(&self, schema: Option<&str>, pragma: &str) -> Result<T> {
        self.pragma_query_value(schema, pragma, |row| row.get(0))
    }

    /// Passes the first row of a pragma to `f`.
    pub fn pragma_query_value<T, F>(&self, schema: Option<&str>, pragma: &str, f: F) -> Result<T>
    where
        F: FnOnce(&Row<'_>) -> Result<T>,
    {
        self.query_row(&statement(schema, pragma)?, (), f)
    }

    /// Passes each row of a pragma to `f`.
    pub fn pragma_query<F>(&self, schema: Option<&str>, pragma: &str, f: F) -> Result<()>
    where
        F: FnMut(&Row<'_>) -> Result<()>,
    {
        self.prepare(&statement(schema, pragma)?)?.query_map((), f)?.collect()
    }

    /// Passes each row of a pragma with an argument to `f`.
    pub fn pragma<F, V>(&self, schema: Option<&str>, pragma: &str, value: V, f: F) -> Result<()>
    where
        F: FnMut(&Row<'_>) -> Result<()>,
        V: ToSql,
    {
        self.prepare(&self.assignment(schema, pragma, value)?)?.query_map((), f)?.collect()
    }

    /// Sets a pragma.
    pub fn pragma_update<V: ToSql>(&self, schema: Option<&str>, pragma: &str, value: V) -> Result<()> {
        self.execute_batch(&self.assignment(schema, pragma, value)?)
    }

    /// Sets a pragma, and passes the row that it returns to `f`.
    pub fn pragma_update_and_check<F, T, V>(&self, schema: Option<&str>, pragma: &str, value: V, f: F) -> Result<T>
    where
        F: FnOnce(&Row<'_>) -> Result<T>,
        V: ToSql,
    {
        self.query_row(&self.assignment(schema, pragma, value)?, (), f)
    }

    /// Whether there is a table with this name.
    pub fn table_exists(&self, schema: Option<&str>, table: &str) -> Result<bool> {
        let schema = quoted(schema.unwrap_or("main"));
        let sql = format!("SELECT 1 FROM {schema}.sqlite_schema WHERE type = 'table' AND name = ?1 COLLATE NOCASE");
        self.prepare_cached(&sql)?.exists([table])
    }

    fn assignment(&self, schema: Option<&str>, pragma: &str, value: impl ToSql) -> Result<String> {
        Ok(format!("{} = {}", statement(schema, pragma)?, self.mirror.literal(value)?))
    }
}

/// If `sql` sets the pragma `name`: whether it turns it on.
pub(crate) fn switch(sql: &str, name: &str) -> Option<bool> {
    let pragma = (Verb::of(sql) == Verb::Pragma).then(|| Pragma::parse(sql))?;
    pragma.filter(|pragma| pragma.name.eq_ignore_ascii_case(name))?.is_on()
}

fn statement(schema: Option<&str>, pragma: &str) -> Result<String> {
    let is_word = |name: &str| !name.is_empty() && name.chars().all(|it| it.is_ascii_alphanumeric() || it == '_');
    match (schema, [schema.unwrap_or("main"), pragma].into_iter().find(|name| !is_word(name))) {
        (_, Some(name)) => Err(failure(ffi::SQLITE_MISUSE, format!("{name:?} is not the name of a pragma or schema"))),
        (Some(schema), None) => Ok(format!("PRAGMA {schema}.{pragma}")),
        (None, None) => Ok(format!("PRAGMA {pragma}")),
    }
}
