//! The types of columns and values.

use std::fmt;

use microcluster::db::Value;
use sqlx_core::type_info::TypeInfo;

/// The storage class of a value, or the declared type of a column.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct SqliteTypeInfo(pub(super) DataType);

/// SQLite's storage classes, and the declared types that sqlx distinguishes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum DataType {
    Null,
    Integer,
    Real,
    Text,
    Blob,
    Boolean,
    Date,
    Time,
    DateTime,
}

impl DataType {
    pub fn of(value: &Value) -> DataType {
        match value {
            Value::Null => DataType::Null,
            Value::Integer(_) => DataType::Integer,
            Value::Real(_) => DataType::Real,
            Value::Text(_) => DataType::Text,
            Value::Blob(_) => DataType::Blob,
        }
    }

    /// Recognises a few exact names, and otherwise follows SQLite's rules for column affinity.
    pub fn declared(name: &str) -> Option<DataType> {
        const NAMES: [(&str, DataType); 6] = [
            ("BOOL", DataType::Boolean),
            ("BOOLEAN", DataType::Boolean),
            ("DATE", DataType::Date),
            ("TIME", DataType::Time),
            ("DATETIME", DataType::DateTime),
            ("TIMESTAMP", DataType::DateTime),
        ];
        const PARTS: [(&str, DataType); 8] = [
            ("INT", DataType::Integer),
            ("TEXT", DataType::Text),
            ("CHAR", DataType::Text),
            ("CLOB", DataType::Text),
            ("BLOB", DataType::Blob),
            ("REAL", DataType::Real),
            ("FLOA", DataType::Real),
            ("DOUB", DataType::Real),
        ];
        let contains =
            |part: &str| name.as_bytes().windows(part.len()).any(|w| w.eq_ignore_ascii_case(part.as_bytes()));
        let exact = NAMES.iter().find(|(known, _)| known.eq_ignore_ascii_case(name));
        exact.or_else(|| PARTS.iter().find(|(part, _)| contains(part))).map(|(_, kind)| *kind)
    }
}

impl TypeInfo for SqliteTypeInfo {
    fn is_null(&self) -> bool {
        self.0 == DataType::Null
    }

    fn name(&self) -> &str {
        match self.0 {
            DataType::Null => "NULL",
            DataType::Integer => "INTEGER",
            DataType::Real => "REAL",
            DataType::Text => "TEXT",
            DataType::Blob => "BLOB",
            DataType::Boolean => "BOOLEAN",
            DataType::Date => "DATE",
            DataType::Time => "TIME",
            DataType::DateTime => "DATETIME",
        }
    }
}

impl fmt::Display for SqliteTypeInfo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}
