//! Prepared statements.

use std::sync::Arc;

use sqlx_core::column::ColumnIndex;
use sqlx_core::sql_str::SqlStr;
use sqlx_core::statement::Statement;
use sqlx_core::{Either, Error};

use super::{Sqlite, SqliteArguments, SqliteColumn, SqliteTypeInfo};

/// A statement that is known to compile, from `Executor::prepare`. It can run on any connection.
#[derive(Debug, Clone)]
pub struct SqliteStatement {
    pub(super) sql: SqlStr,
    pub(super) parameters: usize,
    pub(super) columns: Arc<[SqliteColumn]>,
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
        SqliteColumn::position(&statement.columns, self)
    }
}

sqlx_core::impl_column_index_for_statement!(SqliteStatement);
