//! Which columns of a list's `SELECT` its items show. A filter on any other would let a client test hidden values.

use std::cell::Cell;

use rusqlite::{Connection, Result, params_from_iter};
use serde::de::value::Error as ValueError;
use serde::de::{DeserializeOwned, Deserializer, Error as _, Visitor};
use serde::{Serialize, forward_to_deserialize_any};

use crate::db::{Value, from_row, identifier};

/// False if `T` is a struct that has no field for the column. A flattened struct does not list its fields.
pub(super) fn may_be_read<T: DeserializeOwned>(column: &str) -> bool {
    let fields = Cell::new(None);
    drop(T::deserialize(FieldProbe(&fields)));
    fields.get().is_none_or(|fields| fields.contains(&column))
}

/// Whether an item has a field for the column. A tuple or a single value shows all columns.
pub(super) fn shows(item: &impl Serialize, column: &str) -> bool {
    // The response may spell its fields differently.
    fn letters(name: &str) -> impl Iterator<Item = char> {
        name.chars().filter(|letter| !"_- ".contains(*letter)).map(|letter| letter.to_ascii_lowercase())
    }
    match serde_json::to_value(item) {
        Ok(serde_json::Value::Object(fields)) => fields.keys().any(|field| letters(field).eq(letters(column))),
        _ => true,
    }
}

/// Whether the items of the unfiltered `SELECT` omit a column that has values.
///
/// A field may also be omitted because it is empty or has its default, so this tries two values that are not empty.
pub(super) fn is_omitted<T: Serialize + DeserializeOwned>(
    connection: &Connection,
    select: &str,
    parameters: &[Value],
    column: &str,
) -> Result<bool> {
    let name = identifier(column);
    let sql = format!("SELECT * FROM ({select}\n) WHERE {name} NOT IN (0, '', '[]', '{{}}') GROUP BY {name} LIMIT 2");
    let mut statement = connection.prepare(&sql)?;
    let items: Vec<T> = statement.query_map(params_from_iter(parameters), from_row)?.collect::<Result<_>>()?;
    Ok(!items.is_empty() && !items.iter().any(|item| shows(item, column)))
}

/// A row that has no values, and notes the fields of the struct that reads it.
struct FieldProbe<'a>(&'a Cell<Option<&'static [&'static str]>>);

impl<'de> Deserializer<'de> for FieldProbe<'_> {
    type Error = ValueError;

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, ValueError> {
        Err(ValueError::custom("a probe has no values"))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, ValueError> {
        self.0.set(Some(fields));
        self.deserialize_any(visitor)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, ValueError> {
        visitor.visit_newtype_struct(self)
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf option unit unit_struct seq tuple
        tuple_struct map enum identifier ignored_any
    }
}
