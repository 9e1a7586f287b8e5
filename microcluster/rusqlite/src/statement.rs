//! Prepared statements.

use std::fmt;

use microcluster::db::{self, Description, Value};
use microcluster_db::internal::Pragma;
use rusqlite::{AndThenRows, BindIndex, Error, MappedRows, Params, Result, Row, Rows, ToSql};

use crate::connection::Connection;
use crate::mirror::{Output, values};

/// A compiled statement. Unlike rusqlite's, a query runs to its end before it returns the first row.
pub struct Statement<'conn> {
    connection: &'conn Connection,
    sql: String,
    description: Description,
    input: rusqlite::CachedStatement<'conn>,
    output: Output<'conn>,
}

/// A statement from [`Connection::prepare_cached`].
pub type CachedStatement<'conn> = Statement<'conn>;

/// A result column.
#[derive(Debug)]
pub struct Column<'stmt>(&'stmt db::Column);

impl<'conn> Statement<'conn> {
    pub(crate) fn new(connection: &'conn Connection, sql: &str, description: Description) -> Result<Statement<'conn>> {
        let (input, output) = (connection.mirror.input(&description.parameters)?, connection.mirror.output());
        Ok(Statement { connection, sql: sql.to_owned(), description, input, output })
    }

    /// Runs the statement, and returns how many rows it has inserted, updated or deleted.
    ///
    /// # Errors
    /// As in rusqlite, [`Error::ExecuteReturnedResults`] if it has run and returned a row, except for a pragma that the
    /// cluster ignores.
    pub fn execute<P: Params>(&mut self, params: P) -> Result<usize> {
        let values = values(self.input.query(params)?)?;
        self.change(values)
    }

    /// Runs an `INSERT`, and returns the new rowid. Fails unless it has inserted exactly one row.
    pub fn insert<P: Params>(&mut self, params: P) -> Result<i64> {
        match self.execute(params)? {
            1 => Ok(self.connection.last_insert_rowid()),
            changed => Err(Error::StatementChangedRows(changed)),
        }
    }

    /// Runs the statement, and returns its rows.
    pub fn query<P: Params>(&mut self, params: P) -> Result<Rows<'_>> {
        self.rows(params, None)
    }

    /// Runs the statement, and returns an iterator that passes each row to `f`.
    pub fn query_map<T, P, F>(&mut self, params: P, f: F) -> Result<MappedRows<'_, F>>
    where
        P: Params,
        F: FnMut(&Row<'_>) -> Result<T>,
    {
        Ok(self.query(params)?.mapped(f))
    }

    /// Like [`Statement::query_map`], for a function with its own error type.
    pub fn query_and_then<T, E, P, F>(&mut self, params: P, f: F) -> Result<AndThenRows<'_, F>>
    where
        P: Params,
        E: From<Error>,
        F: FnMut(&Row<'_>) -> Result<T, E>,
    {
        Ok(self.query(params)?.and_then(f))
    }

    /// Whether the statement returns a row.
    pub fn exists<P: Params>(&mut self, params: P) -> Result<bool> {
        Ok(self.rows(params, Some(1))?.next()?.is_some())
    }

    /// Passes the first row to `f`. Fails with [`Error::QueryReturnedNoRows`] if there is none.
    pub fn query_row<T, P, F>(&mut self, params: P, f: F) -> Result<T>
    where
        P: Params,
        F: FnOnce(&Row<'_>) -> Result<T>,
    {
        f(self.rows(params, Some(1))?.next()?.ok_or(Error::QueryReturnedNoRows)?)
    }

    /// Like [`Statement::query_row`], but also fails if there is a second row.
    pub fn query_one<T, P, F>(&mut self, params: P, f: F) -> Result<T>
    where
        P: Params,
        F: FnOnce(&Row<'_>) -> Result<T>,
    {
        let mut rows = self.rows(params, Some(2))?;
        let first = f(rows.next()?.ok_or(Error::QueryReturnedNoRows)?)?;
        if rows.next()?.is_some() { Err(Error::QueryReturnedMoreThanOneRow) } else { Ok(first) }
    }

    /// Binds one value for [`Statement::raw_execute`].
    pub fn raw_bind_parameter<I: BindIndex, T: ToSql>(&mut self, index: I, value: T) -> Result<()> {
        self.input.raw_bind_parameter(index, value)
    }

    /// Like [`Statement::execute`], with the values that are already bound.
    pub fn raw_execute(&mut self) -> Result<usize> {
        let values = values(self.input.raw_query())?;
        self.change(values)
    }

    /// Binds NULL to all parameters.
    pub fn clear_bindings(&mut self) {
        self.input.clear_bindings();
    }

    /// Drops the statement. Never fails.
    pub fn finalize(self) -> Result<()> {
        Ok(())
    }

    /// The number of parameters.
    pub fn parameter_count(&self) -> usize {
        self.description.parameters.len()
    }

    /// The position of a named parameter, from 1 on.
    pub fn parameter_index(&self, name: &str) -> Result<Option<usize>> {
        self.input.parameter_index(name)
    }

    /// The name of the parameter at a position from 1 on.
    pub fn parameter_name(&self, index: usize) -> Option<&str> {
        self.description.parameters.get(index.checked_sub(1)?)?.as_deref()
    }

    /// The result columns.
    pub fn columns(&self) -> impl DoubleEndedIterator<Item = Column<'_>> + ExactSizeIterator {
        self.description.columns.iter().map(Column)
    }

    /// The names of the result columns.
    pub fn column_names(&self) -> impl DoubleEndedIterator<Item = &str> + ExactSizeIterator {
        self.description.columns.iter().map(|column| column.name.as_str())
    }

    /// The number of result columns.
    pub fn column_count(&self) -> usize {
        self.description.columns.len()
    }

    /// The name of the column at a position from 0 on.
    pub fn column_name(&self, index: usize) -> Result<&str> {
        self.column_names().nth(index).ok_or(Error::InvalidColumnIndex(index))
    }

    /// The position of the first column with this name, in any case.
    pub fn column_index(&self, name: &str) -> Result<usize> {
        let index = self.column_names().position(|known| known.eq_ignore_ascii_case(name));
        index.ok_or_else(|| Error::InvalidColumnName(name.to_owned()))
    }

    /// Whether the statement leaves the database unchanged.
    pub fn readonly(&self) -> bool {
        self.description.is_read_only
    }

    /// 1 for `EXPLAIN` and `EXPLAIN QUERY PLAN`, and otherwise 0.
    pub fn is_explain(&self) -> i32 {
        self.description.is_explain.into()
    }

    fn change(&mut self, values: Vec<Value>) -> Result<usize> {
        let result = self.connection.run(self.sql.clone(), values, Some(1))?;
        match result.rows.is_empty() || Pragma::parse(&self.sql).is_some_and(|pragma| pragma.is_ignored()) {
            true => Ok(usize::try_from(result.rows_affected).unwrap_or(usize::MAX)),
            false => Err(Error::ExecuteReturnedResults),
        }
    }

    fn rows<P: Params>(&mut self, params: P, rows_max: Option<usize>) -> Result<Rows<'_>> {
        let values = values(self.input.query(params)?)?;
        let result = self.connection.run(self.sql.clone(), values, rows_max)?;
        if self.description.columns != result.columns {
            self.connection.forget_cached(&self.sql);
            self.description.columns = result.columns;
        }
        self.output.rows(&self.description.columns, result.rows)
    }
}

impl Column<'_> {
    /// The column's name or alias.
    pub fn name(&self) -> &str {
        &self.0.name
    }

    /// The type in the table's definition. `None` for an expression.
    pub fn decl_type(&self) -> Option<&str> {
        self.0.declared_type.as_deref()
    }
}

impl fmt::Debug for Statement<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Statement").field("sql", &self.sql).finish_non_exhaustive()
    }
}
