//! Passes values to SQLite with every supported version of rusqlite. No other module depends on the version.

use rusqlite::ToSql;
use rusqlite::types::ValueRef;

use super::value::Value;

/// A borrowed value as a parameter or the result of a function.
pub(crate) struct Borrowed<'a>(pub ValueRef<'a>);

/// A text as SQLite stores it: it need not be valid UTF-8.
pub(crate) struct RawText(pub Vec<u8>);

macro_rules! to_sql {
    ($type:ty, |$this:ident| $value:expr) => {
        impl ToSql for $type {
            #[cfg(rusqlite_before_0_44)]
            fn to_sql(&self) -> rusqlite::Result<rusqlite::types::ToSqlOutput<'_>> {
                let $this = self;
                Ok(rusqlite::types::ToSqlOutput::Borrowed($value))
            }

            #[cfg(not(rusqlite_before_0_44))]
            fn to_sql(&self, target: rusqlite::types::Assign<'_>) -> rusqlite::Result<()> {
                let $this = self;
                ValueRef::to_sql(&$value, target)
            }
        }
    };
}

to_sql!(Borrowed<'_>, |borrowed| borrowed.0);
to_sql!(RawText, |text| ValueRef::Text(&text.0));
to_sql!(Value, |value| value.borrowed());
