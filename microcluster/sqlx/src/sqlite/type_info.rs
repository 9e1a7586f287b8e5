//! The types of columns and values.

use std::fmt;

use microcluster::db::Value;
use sqlx_core::type_info::TypeInfo;

/// The storage class of a value, or the declared type of a column.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct SqliteTypeInfo(pub(super) Kind);

/// SQLite's storage classes, and the declared types that sqlx distinguishes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Kind {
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

impl Kind {
    pub fn of(value: &Value) -> Kind {
        match value {
            Value::Null => Kind::Null,
            Value::Integer(_) => Kind::Integer,
            Value::Real(_) => Kind::Real,
            Value::Text(_) => Kind::Text,
            Value::Blob(_) => Kind::Blob,
        }
    }

    /// Recognises a few exact names, and otherwise follows SQLite's rules for column affinity.
    pub fn declared(name: &str) -> Option<Kind> {
        const NAMES: [(&str, Kind); 6] = [
            ("BOOL", Kind::Boolean),
            ("BOOLEAN", Kind::Boolean),
            ("DATE", Kind::Date),
            ("TIME", Kind::Time),
            ("DATETIME", Kind::DateTime),
            ("TIMESTAMP", Kind::DateTime),
        ];
        const PARTS: [(&str, Kind); 8] = [
            ("INT", Kind::Integer),
            ("TEXT", Kind::Text),
            ("CHAR", Kind::Text),
            ("CLOB", Kind::Text),
            ("BLOB", Kind::Blob),
            ("REAL", Kind::Real),
            ("FLOA", Kind::Real),
            ("DOUB", Kind::Real),
        ];
        let contains =
            |part: &str| name.as_bytes().windows(part.len()).any(|w| w.eq_ignore_ascii_case(part.as_bytes()));
        let exact = NAMES.iter().find(|(known, _)| known.eq_ignore_ascii_case(name));
        exact.or_else(|| PARTS.iter().find(|(part, _)| contains(part))).map(|(_, kind)| *kind)
    }
}

impl TypeInfo for SqliteTypeInfo {
    fn is_null(&self) -> bool {
        self.0 == Kind::Null
    }

    fn name(&self) -> &str {
        match self.0 {
            Kind::Null => "NULL",
            Kind::Integer => "INTEGER",
            Kind::Real => "REAL",
            Kind::Text => "TEXT",
            Kind::Blob => "BLOB",
            Kind::Boolean => "BOOLEAN",
            Kind::Date => "DATE",
            Kind::Time => "TIME",
            Kind::DateTime => "DATETIME",
        }
    }
}

impl fmt::Display for SqliteTypeInfo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}
