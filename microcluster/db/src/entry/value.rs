//! An owned SQLite value.

use crate::support::internal_handle::{AsInternal, Internal};
use rusqlite::types::ValueRef;
use serde::{Deserialize, Serialize};

/// The memory of a value without its text or bytes.
const VALUE_BYTES: usize = size_of::<Value>();

/// A value in one of SQLite's five storage classes.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Value {
    /// `NULL`.
    Null,
    /// A signed 64-bit integer.
    Integer(i64),
    /// A 64-bit floating-point number.
    Real(f64),
    /// A UTF-8 string.
    Text(String),
    /// A byte string.
    Blob(#[serde(with = "blob")] Vec<u8>),
}

/// postcard encodes bytes like a sequence, but copies them in bulk. Text formats keep the released form, a sequence.
mod blob {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub fn serialize<S: Serializer>(bytes: &[u8], to: S) -> Result<S::Ok, S::Error> {
        if to.is_human_readable() { bytes.serialize(to) } else { to.serialize_bytes(bytes) }
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<u8>, D::Error> {
        if from.is_human_readable() { Vec::deserialize(from) } else { serde_bytes::deserialize(from) }
    }
}

impl From<i64> for Value {
    fn from(value: i64) -> Self {
        Value::Integer(value)
    }
}

impl From<f64> for Value {
    fn from(value: f64) -> Self {
        Value::Real(value)
    }
}

impl From<bool> for Value {
    fn from(value: bool) -> Self {
        Value::Integer(value.into())
    }
}

impl From<&str> for Value {
    fn from(value: &str) -> Self {
        Value::Text(value.to_owned())
    }
}

impl From<String> for Value {
    fn from(value: String) -> Self {
        Value::Text(value)
    }
}

impl From<&String> for Value {
    fn from(value: &String) -> Self {
        Value::Text(value.clone())
    }
}

impl From<&[u8]> for Value {
    fn from(value: &[u8]) -> Self {
        Value::Blob(value.to_vec())
    }
}

impl From<Vec<u8>> for Value {
    fn from(value: Vec<u8>) -> Self {
        Value::Blob(value)
    }
}

impl<T: Into<Value>> From<Option<T>> for Value {
    fn from(value: Option<T>) -> Self {
        value.map_or(Value::Null, Into::into)
    }
}

impl From<ValueRef<'_>> for Value {
    fn from(value: ValueRef<'_>) -> Self {
        match value {
            ValueRef::Null => Value::Null,
            ValueRef::Integer(value) => Value::Integer(value),
            ValueRef::Real(value) => Value::Real(value),
            // SQLite can store any bytes as text. Bytes that are not UTF-8 become replacement characters.
            ValueRef::Text(value) => Value::Text(match std::str::from_utf8(value) {
                Ok(text) => text.to_owned(),
                Err(_) => String::from_utf8_lossy(value).into_owned(),
            }),
            ValueRef::Blob(value) => Value::Blob(value.to_vec()),
        }
    }
}

impl Value {
    pub(crate) fn borrowed(&self) -> ValueRef<'_> {
        match self {
            Value::Null => ValueRef::Null,
            Value::Integer(value) => ValueRef::Integer(*value),
            Value::Real(value) => ValueRef::Real(*value),
            Value::Text(value) => ValueRef::Text(value.as_bytes()),
            Value::Blob(value) => ValueRef::Blob(value),
        }
    }

    pub(crate) fn size_of(value: ValueRef<'_>) -> usize {
        match value {
            ValueRef::Null | ValueRef::Integer(_) | ValueRef::Real(_) => VALUE_BYTES,
            ValueRef::Text(bytes) | ValueRef::Blob(bytes) => VALUE_BYTES + bytes.len(),
        }
    }
}

impl AsInternal for Value {}

/// Measures a value.
impl Internal<Value> {
    /// The bytes that it counts for in size limits.
    pub fn size(&self) -> usize {
        Value::size_of(self.borrowed())
    }
}
