//! Deserializes rows into application types with serde, matching columns to fields by name.

use std::fmt::Display;

use rusqlite::Row;
use rusqlite::types::ValueRef;
use serde::de::value::{SeqDeserializer, StrDeserializer};
use serde::de::{
    self, DeserializeOwned, DeserializeSeed, Deserializer as _, IntoDeserializer, MapAccess, SeqAccess, Unexpected,
    Visitor,
};
use serde::forward_to_deserialize_any;

use super::error::Error;
use super::value::Value;
use crate::sql::{Verb, tokens};

/// Deserializes a row into any type that implements `Deserialize`. Use it with [`read`](crate::Database::read) and
/// prepared statements.
///
/// A field can be a number, a string, a blob (`Vec<u8>`), an `Option` (for NULL), a `bool` (from 0 or 1), an enum (from
/// a variant name), or any type that deserializes from a string, such as a timestamp. Sequences, maps and structs are
/// parsed from JSON in the column.
///
/// Columns match the names that serde gives the fields. An optional field without a column is `None`, unless an unused
/// column differs from it only in spelling, as `due_at` does from `dueAt`. That is an error.
///
/// ```
/// # mod microcluster { pub use microcluster_db as db; }
/// use microcluster::db::{Database, Error, from_row};
///
/// async fn oldest(database: &Database) -> Result<(String, i64), Error> {
///     database.try_transaction(|tx| tx.query_row("SELECT name, min(at) FROM hosts", (), from_row)).await
/// }
/// ```
///
/// # Errors
/// If a column cannot be converted, a field has no matching column, or two columns with one name would lose a value.
/// The error names the column or field.
pub fn from_row<T: DeserializeOwned>(row: &Row<'_>) -> rusqlite::Result<T> {
    // Of the errors of rusqlite, this one shows the cause without words of its own.
    T::deserialize(RowReader::Queried(row)).map_err(|e| rusqlite::Error::UserFunctionError(Box::new(e)))
}

/// Deserializes a row that a write has returned.
pub(crate) fn from_values<T: DeserializeOwned>(names: &[String], values: &[Value]) -> Result<T, String> {
    T::deserialize(RowReader::Returned { names, values }).map_err(|RowError(reason)| reason)
}

/// Rejects a write that cannot return rows to deserialize.
pub(crate) fn require_returning(sql: &str) -> Result<(), Error> {
    if Verb::of(sql).writes() && !tokens(sql).any(|(_, token)| token.eq_ignore_ascii_case("RETURNING")) {
        let message = "the statement has no RETURNING clause; add one, or use execute".to_owned();
        return Err(Error::Sql { message });
    }
    Ok(())
}

/// Why a row does not fit a type.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct RowError(String);

impl de::Error for RowError {
    fn custom<T: Display>(message: T) -> Self {
        RowError(message.to_string())
    }

    fn missing_field(field: &'static str) -> Self {
        RowError(format!(
            "the query has no column {field:?}, which a field requires: add it, or alias a column with AS {field}"
        ))
    }

    fn duplicate_field(field: &'static str) -> Self {
        RowError(format!("the query has two columns named {field:?}: rename one of them with AS"))
    }
}

impl RowError {
    fn in_column(self, name: &str) -> Self {
        RowError(format!("the column {name:?} cannot be converted: {}", self.0))
    }
}

/// A row of a query on this member, or one that a write has returned.
#[derive(Clone, Copy)]
enum RowReader<'a> {
    Queried(&'a Row<'a>),
    Returned { names: &'a [String], values: &'a [Value] },
}

impl<'a> RowReader<'a> {
    fn column_count(self) -> usize {
        match self {
            RowReader::Queried(row) => row.as_ref().column_count(),
            RowReader::Returned { names, values } => names.len().min(values.len()),
        }
    }

    /// `index` is below the count of the columns.
    fn column(self, index: usize) -> Result<RowValue<'a>, RowError> {
        match self {
            RowReader::Queried(row) => {
                let unreadable = |e: rusqlite::Error| RowError(e.to_string());
                let name = row.as_ref().column_name(index).map_err(unreadable)?;
                Ok(RowValue { name, value: row.get_ref(index).map_err(unreadable)?, target: None })
            }
            RowReader::Returned { names, values } => {
                Ok(RowValue { name: &names[index], value: values[index].borrowed(), target: None })
            }
        }
    }

    /// A map keeps only the last of several columns with one name. The columns of a join's condition lose nothing.
    fn check_equal_names(self) -> Result<(), RowError> {
        let mut columns: Vec<_> = (0..self.column_count()).map(|index| self.column(index)).collect::<Result<_, _>>()?;
        // Sorted, because comparing all pairs of each row would dominate the time of a wide query.
        columns.sort_unstable_by_key(|column| column.name);
        match columns.array_windows().find(|[left, right]| left.name == right.name && left.value != right.value) {
            Some([RowValue { name, .. }, _]) => {
                Err(RowError(format!("the query has two columns named {name:?}: rename one of them with AS")))
            }
            None => Ok(()),
        }
    }

    /// The only column, for a type that is not made of several.
    fn single(self) -> Result<RowValue<'a>, RowError> {
        match self.column_count() {
            1 => self.column(0),
            count => Err(RowError(format!("the query has {count} columns, but the type expects a single value"))),
        }
    }
}

/// Forwards the methods for types of a single value to the only column.
macro_rules! single_column {
    ($($method:ident)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, RowError> {
            let column = self.single()?;
            column.$method(visitor).map_err(|e| e.in_column(column.name))
        }
    )*};
}

impl<'de> de::Deserializer<'de> for RowReader<'_> {
    type Error = RowError;

    single_column! {
        deserialize_bool deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 deserialize_i128 deserialize_u8
        deserialize_u16 deserialize_u32 deserialize_u64 deserialize_u128 deserialize_f32 deserialize_f64
        deserialize_char deserialize_str deserialize_string deserialize_bytes deserialize_byte_buf deserialize_option
        deserialize_identifier
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, RowError> {
        self.check_equal_names()?;
        visitor.visit_map(Columns { row: self, next: 0, target: None })
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, RowError> {
        visitor.visit_seq(Columns { row: self, next: 0, target: None })
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, count: usize, visitor: V) -> Result<V::Value, RowError> {
        match self.column_count() {
            columns if columns == count => self.deserialize_seq(visitor),
            columns => Err(RowError(format!("the query has {columns} columns, but the type expects {count}"))),
        }
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        count: usize,
        visitor: V,
    ) -> Result<V::Value, RowError> {
        self.deserialize_tuple(count, visitor)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, RowError> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, RowError> {
        let column = self.single()?;
        column.deserialize_enum(name, variants, visitor).map_err(|e| e.in_column(column.name))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, RowError> {
        visitor.visit_map(Columns { row: self, next: 0, target: Some(&Struct { name, fields, row: self }) })
    }

    forward_to_deserialize_any! { unit unit_struct map ignored_any }
}

/// The struct that a row is read into.
struct Struct<'a> {
    name: &'static str,
    fields: &'static [&'static str],
    row: RowReader<'a>,
}

impl Struct<'_> {
    /// Fails if a field would silently get its default instead of this column.
    fn check_spelling(&self, unused_column: &str) -> Result<(), RowError> {
        fn letters(name: &str) -> impl Iterator<Item = u8> {
            name.bytes().filter(|byte| !b"_- ".contains(byte)).map(|byte| byte.to_ascii_lowercase())
        }
        let Some(&field) = self.fields.iter().find(|field| letters(field).eq(letters(unused_column))) else {
            return Ok(());
        };
        if (0..self.row.column_count()).any(|index| self.row.column(index).is_ok_and(|column| column.name == field)) {
            return Ok(());
        }
        Err(RowError(format!(
            "its spelling differs from the field {field:?} of {}; select it AS {field:?}, or add \
             #[serde(alias = {unused_column:?})] to the field",
            self.name
        )))
    }
}

/// The columns of a row, one after the other.
struct Columns<'a> {
    row: RowReader<'a>,
    next: usize,
    target: Option<&'a Struct<'a>>,
}

impl Columns<'_> {
    fn is_at_end(&self) -> bool {
        self.next >= self.row.column_count()
    }
}

impl<'de> MapAccess<'de> for Columns<'_> {
    type Error = RowError;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, RowError> {
        if self.is_at_end() {
            return Ok(None);
        }
        let name: StrDeserializer<'_, RowError> = self.row.column(self.next)?.name.into_deserializer();
        seed.deserialize(name).map(Some)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, RowError> {
        let column = RowValue { target: self.target, ..self.row.column(self.next)? };
        self.next += 1;
        seed.deserialize(column).map_err(|e| e.in_column(column.name))
    }
}

impl<'de> SeqAccess<'de> for Columns<'_> {
    type Error = RowError;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, RowError> {
        if self.is_at_end() { Ok(None) } else { self.next_value_seed(seed).map(Some) }
    }
}

/// One value of a row.
#[derive(Clone, Copy)]
struct RowValue<'a> {
    name: &'a str,
    value: ValueRef<'a>,
    target: Option<&'a Struct<'a>>,
}

impl<'a> RowValue<'a> {
    fn text(&self) -> Result<Option<&'a str>, RowError> {
        let ValueRef::Text(text) = self.value else { return Ok(None) };
        std::str::from_utf8(text).map(Some).map_err(|e| RowError(format!("invalid UTF-8: {e}")))
    }

    /// Reads a list, a map or a struct from JSON in the column.
    fn json<'de, V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, RowError> {
        let Some(text) = self.text()? else { return self.deserialize_any(visitor) };
        let json = serde_json::from_str::<serde_json::Value>(text).and_then(|json| json.deserialize_any(visitor));
        json.map_err(|e| RowError(format!("invalid JSON: {e}")))
    }
}

impl<'de> de::Deserializer<'de> for RowValue<'_> {
    type Error = RowError;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, RowError> {
        match self.value {
            ValueRef::Null => visitor.visit_unit(),
            ValueRef::Integer(number) => visitor.visit_i64(number),
            ValueRef::Real(number) => visitor.visit_f64(number),
            ValueRef::Text(_) => visitor.visit_str(self.text()?.unwrap_or_default()),
            ValueRef::Blob(bytes) => visitor.visit_bytes(bytes),
        }
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, RowError> {
        match self.value {
            ValueRef::Integer(number @ (0 | 1)) => visitor.visit_bool(number == 1),
            ValueRef::Integer(number) => Err(de::Error::invalid_value(Unexpected::Signed(number), &"0 or 1")),
            _ => self.deserialize_any(visitor),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, RowError> {
        if self.value == ValueRef::Null { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, RowError> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, RowError> {
        match self.text()? {
            Some(text) => visitor.visit_enum(text.into_deserializer()),
            None => self.deserialize_any(visitor),
        }
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, RowError> {
        match self.value {
            ValueRef::Blob(bytes) => visitor.visit_seq(SeqDeserializer::new(bytes.iter().copied())),
            _ => self.json(visitor),
        }
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, RowError> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: usize,
        visitor: V,
    ) -> Result<V::Value, RowError> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, RowError> {
        self.json(visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, RowError> {
        self.json(visitor)
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, RowError> {
        if let Some(target) = self.target {
            target.check_spelling(self.name)?;
        }
        self.deserialize_any(visitor)
    }

    forward_to_deserialize_any! {
        i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf unit unit_struct identifier
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use rusqlite::Connection;
    use serde::Deserialize;

    use super::*;

    #[derive(Debug, PartialEq, Deserialize)]
    #[serde(rename_all = "lowercase")]
    enum Status {
        Up,
        Down,
    }

    #[derive(Debug, PartialEq, Deserialize)]
    struct Name(String);

    #[derive(Debug, PartialEq, Deserialize)]
    struct Host {
        name: Name,
        status: Status,
        cores: u8,
        load: f32,
        zone: Option<String>,
        #[serde(rename = "isVirtual")]
        is_virtual: bool,
        key: Vec<u8>,
        disks: Vec<String>,
        labels: BTreeMap<String, i64>,
        missing: Option<i64>,
    }

    fn read<T: DeserializeOwned>(sql: &str) -> rusqlite::Result<T> {
        Connection::open_in_memory().unwrap().query_row(sql, (), from_row)
    }

    const HOST: &str = "SELECT 'down' AS status, 'h1' AS name, 8 AS cores, 1 AS load, NULL AS zone, 1 AS isVirtual, \
                        x'00ff' AS key, '[\"a\"]' AS disks, '{\"rack\": 7}' AS labels, 'ignored' AS other";

    #[test]
    fn columns_go_to_the_fields_of_their_names() {
        let host = Host {
            name: Name("h1".into()),
            status: Status::Down,
            cores: 8,
            load: 1.0,
            zone: None,
            is_virtual: true,
            key: vec![0, 255],
            disks: vec!["a".into()],
            labels: [("rack".to_owned(), 7)].into(),
            missing: None,
        };
        assert_eq!(read::<Host>(HOST).unwrap(), host);
        assert_eq!(read::<(String, Option<i64>)>("SELECT 'a', 1").unwrap(), ("a".into(), Some(1)));
        assert_eq!(read::<Name>("SELECT 'a'").unwrap(), Name("a".into()));
        assert_eq!(read::<Option<i64>>("SELECT NULL").unwrap(), None);
        assert_eq!(read::<Status>("SELECT 'up'").unwrap(), Status::Up);
        assert_eq!(read::<BTreeMap<String, i64>>("SELECT 1 AS a, 2 AS b").unwrap().len(), 2);
    }

    #[test]
    fn a_map_rejects_a_repeated_name_with_another_value_anywhere_in_a_wide_row() {
        let others: String = (0..1_000).map(|number| format!("{number} AS c{number}, ")).collect();
        let map = |last: i64| read::<BTreeMap<String, i64>>(&format!("SELECT 7 AS c7, {others} {last} AS c7"));
        assert_eq!(map(7).unwrap().len(), 1_000);
        assert!(map(8).unwrap_err().to_string().contains("two columns named \"c7\""));
    }

    #[test]
    fn errors_name_the_column() {
        for (from, to, named) in [
            ("8 AS cores", "800 AS cores", "column \"cores\" cannot be converted: invalid value: integer `800`"),
            ("8 AS cores", "NULL AS cores", "column \"cores\" cannot be converted: invalid type"),
            ("8 AS cores", "8 AS cpus", "no column \"cores\""),
            ("8 AS cores", "8 AS cores, 9 AS cores", "two columns named \"cores\""),
            (
                "'down'",
                "'off'",
                "column \"status\" cannot be converted: unknown variant `off`, expected `up` or `down`",
            ),
            (
                "1 AS isV",
                "2 AS isV",
                "column \"isVirtual\" cannot be converted: invalid value: integer `2`, expected 0 or 1",
            ),
            ("[\"a\"]", "[1]", "column \"disks\" cannot be converted: invalid JSON: invalid type"),
            ("[\"a\"]", "[", "column \"disks\" cannot be converted: invalid JSON: EOF"),
        ] {
            let error = read::<Host>(&HOST.replace(from, to)).unwrap_err().to_string();
            assert!(error.contains(named), "{error}");
        }
        let error = read::<(i64, i64)>("SELECT 1").unwrap_err().to_string();
        assert!(error.contains("1 columns") && error.contains("expects 2"), "{error}");
        assert!(read::<i64>("SELECT 1, 2").unwrap_err().to_string().contains("2 columns"));
        assert!(read::<i64>("SELECT 'a' AS b").unwrap_err().to_string().contains("column \"b\""));
    }
}
