//! Prepared statements.

use std::sync::Arc;

use microcluster::db::Value;
use sqlx_core::arguments::Arguments;
use sqlx_core::column::ColumnIndex;
use sqlx_core::encode::{Encode, IsNull};
use sqlx_core::error::BoxDynError;
use sqlx_core::sql_str::SqlStr;
use sqlx_core::statement::Statement;
use sqlx_core::{Either, Error};

use super::row::Columns;
use super::{Sqlite, SqliteColumn, SqliteTypeInfo};

/// A statement that is known to compile, from `Executor::prepare`. It can run on any connection.
#[derive(Debug, Clone)]
pub struct SqliteStatement {
    pub(super) sql: SqlStr,
    pub(super) parameters: usize,
    pub(super) columns: Arc<Columns>,
}

impl Statement for SqliteStatement {
    type Database = Sqlite;

    fn into_sql(self) -> SqlStr {
        self.sql
    }

    fn sql(&self) -> &SqlStr {
        &self.sql
    }

    fn parameters(&self) -> Option<Either<&[SqliteTypeInfo], usize>> {
        Some(Either::Right(self.parameters))
    }

    fn columns(&self) -> &[SqliteColumn] {
        &self.columns
    }

    sqlx_core::impl_statement_query!(SqliteArguments);
}

impl ColumnIndex<SqliteStatement> for str {
    fn index(&self, statement: &SqliteStatement) -> Result<usize, Error> {
        statement.columns.position(self)
    }
}

sqlx_core::impl_column_index_for_statement!(SqliteStatement);

/// The values of a query's parameters. `?` takes the next value, and `?N` and `$N` take value N.
#[derive(Debug, Clone, Default)]
pub struct SqliteArguments(pub(super) SqliteArgumentsBuffer);

/// The target of [`Encode`]. An implementation for your own type delegates to that of a built-in type.
#[derive(Debug, Clone, Default)]
pub struct SqliteArgumentsBuffer(pub(super) Vec<Value>);

impl SqliteArgumentsBuffer {
    pub(super) fn push(&mut self, value: impl Into<Value>) -> IsNull {
        self.0.push(value.into());
        IsNull::No
    }
}

impl Arguments for SqliteArguments {
    type Database = Sqlite;

    fn reserve(&mut self, additional: usize, _bytes: usize) {
        self.0.0.reserve(additional);
    }

    fn add<'t, T: Encode<'t, Sqlite>>(&mut self, value: T) -> Result<(), BoxDynError> {
        let length = self.len();
        if value.encode(&mut self.0).inspect_err(|_| self.0.0.truncate(length))?.is_null() {
            self.0.0.push(Value::Null);
        }
        Ok(())
    }

    fn len(&self) -> usize {
        self.0.0.len()
    }
}

sqlx_core::impl_into_arguments_for_arguments!(SqliteArguments);
