//! Rows and their columns.

use std::collections::HashMap;
use std::fmt;
use std::ops::Deref;
use std::sync::{Arc, OnceLock};

use microcluster::db::{self, Value};
use sqlx_core::Error;
use sqlx_core::column::{Column, ColumnIndex};
use sqlx_core::row::Row;

use super::type_info::DataType;
use super::{Sqlite, SqliteTypeInfo, SqliteValueRef};

/// Up to this many columns, comparing all names is faster than hashing one.
const SEARCHED_MAX: usize = 32;

/// A row of a result.
pub struct SqliteRow {
    pub(super) columns: Arc<Columns>,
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

/// The columns that all rows of a result share.
#[derive(Debug, Default)]
pub(super) struct Columns {
    list: Vec<SqliteColumn>,
    positions: OnceLock<HashMap<String, usize>>,
}

impl Columns {
    pub(super) fn new(columns: Vec<db::Column>) -> Arc<Columns> {
        let convert = |(ordinal, column): (usize, db::Column)| {
            let kind = column.declared_type.as_deref().and_then(DataType::declared).unwrap_or(DataType::Null);
            SqliteColumn { ordinal, name: column.name, type_info: SqliteTypeInfo(kind) }
        };
        Arc::new(Columns { list: columns.into_iter().enumerate().map(convert).collect(), positions: OnceLock::new() })
    }

    /// As in sqlx's own driver, the last column of that name wins.
    pub(super) fn position(&self, name: &str) -> Result<usize, Error> {
        let index = || self.iter().map(|column| (column.name.clone(), column.ordinal)).collect();
        let position = match self.len() {
            0..=SEARCHED_MAX => self.iter().rposition(|column| column.name == name),
            _ => self.positions.get_or_init(index).get(name).copied(),
        };
        position.ok_or_else(|| Error::ColumnNotFound(name.to_owned()))
    }
}

impl Deref for Columns {
    type Target = [SqliteColumn];

    fn deref(&self) -> &[SqliteColumn] {
        &self.list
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
        row.columns.position(self)
    }
}

sqlx_core::impl_column_index_for_row!(SqliteRow);

impl fmt::Debug for SqliteRow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.columns.iter().map(Column::name).zip(&self.values)).finish()
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn only_a_wide_result_is_indexed_and_the_last_column_of_a_name_wins() {
        for (count, indexed) in [(4, None), (1_000, Some(500))] {
            let type_info = || SqliteTypeInfo(DataType::Null);
            let column = |ordinal| SqliteColumn { ordinal, name: format!("c{}", ordinal / 2), type_info: type_info() };
            let columns = Columns { list: (0..count).map(column).collect(), positions: OnceLock::new() };
            assert_eq!(columns.position("c1").unwrap(), 3);
            assert_matches!(columns.position("C1"), Err(Error::ColumnNotFound(_)));
            assert_eq!(columns.positions.get().map(HashMap::len), indexed);
        }
    }
}
