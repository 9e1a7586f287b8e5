//! Rows and their columns.

use std::fmt;
use std::sync::Arc;

use microcluster::db::{self, Value};
use sqlx_core::Error;
use sqlx_core::column::{Column, ColumnIndex};
use sqlx_core::row::Row;

use super::type_info::DataType;
use super::{Sqlite, SqliteTypeInfo, SqliteValueRef};

/// A row of a result.
pub struct SqliteRow {
    pub(super) columns: Arc<[SqliteColumn]>,
    pub(super) values: Vec<Value>,
}

/// A column of a result.
#[derive(Debug, Clone)]
pub struct SqliteColumn {
    ordinal: usize,
    name: String,
    /// NULL for an expression, and for an unknown declared type.
    type_info: SqliteTypeInfo,
}

impl SqliteColumn {
    pub(super) fn list(columns: Vec<db::Column>) -> Arc<[SqliteColumn]> {
        let convert = |(ordinal, column): (usize, db::Column)| {
            let kind = column.declared_type.as_deref().and_then(DataType::declared).unwrap_or(DataType::Null);
            SqliteColumn { ordinal, name: column.name, type_info: SqliteTypeInfo(kind) }
        };
        columns.into_iter().enumerate().map(convert).collect()
    }

    /// As in sqlx's own driver, the last column of that name wins.
    pub(super) fn position(columns: &[SqliteColumn], name: &str) -> Result<usize, Error> {
        columns.iter().rposition(|column| column.name == name).ok_or_else(|| Error::ColumnNotFound(name.to_owned()))
    }
}

impl Column for SqliteColumn {
    type Database = Sqlite;

    fn ordinal(&self) -> usize {
        self.ordinal
    }

    fn name(&self) -> &str {
        &self.name
    }

    fn type_info(&self) -> &SqliteTypeInfo {
        &self.type_info
    }
}

impl Row for SqliteRow {
    type Database = Sqlite;

    fn columns(&self) -> &[SqliteColumn] {
        &self.columns
    }

    fn try_get_raw<I: ColumnIndex<Self>>(&self, index: I) -> Result<SqliteValueRef<'_>, Error> {
        let index = index.index(self)?;
        Ok(SqliteValueRef { value: &self.values[index], column: self.columns[index].type_info.0 })
    }
}

impl ColumnIndex<SqliteRow> for str {
    fn index(&self, row: &SqliteRow) -> Result<usize, Error> {
        SqliteColumn::position(&row.columns, self)
    }
}

sqlx_core::impl_column_index_for_row!(SqliteRow);

impl fmt::Debug for SqliteRow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.columns.iter().map(Column::name).zip(&self.values)).finish()
    }
}
