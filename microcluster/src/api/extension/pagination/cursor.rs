//! The position in a list, as a query parameter.

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use microcluster_client::path_segment;

use crate::db::Value;
use crate::error::{Error, Result};

pub(super) const AFTER: &str = "after";
/// No ordinary column has this name.
pub(super) const AFTER_KEY: &str = "after-key";

/// The key of the last row that the client has seen.
#[derive(Clone, Debug)]
pub(super) enum Cursor {
    /// `after`: one value without its type.
    Text(String),
    /// `after-key`: for each column, a letter for the type and the bytes in Base64. Dots separate the columns.
    Typed(Vec<Value>),
}

impl Cursor {
    /// Parses the value of `after-key`.
    pub fn decode(text: &str) -> Result<Cursor> {
        text.split('.').map(decode).collect::<Option<_>>().map(Cursor::Typed).ok_or_else(invalid)
    }

    /// `name=value`
    pub fn parameter(&self) -> String {
        match self {
            Cursor::Text(text) => format!("{AFTER}={}", path_segment(text)),
            Cursor::Typed(key) => format!("{AFTER_KEY}={}", key.iter().map(encode).collect::<Vec<_>>().join(".")),
        }
    }
}

pub(super) fn invalid() -> Error {
    Error::bad_request("the cursor does not fit the key of this list; start at the first page and follow `next`")
}

fn encode(value: &Value) -> String {
    let (kind, bytes): (char, &[u8]) = match value {
        Value::Null => ('n', &[]),
        Value::Integer(number) => ('i', &number.to_be_bytes()),
        Value::Real(number) => ('r', &number.to_be_bytes()),
        Value::Text(text) => ('t', text.as_bytes()),
        Value::Blob(bytes) => ('b', bytes),
    };
    format!("{kind}{}", BASE64.encode(bytes))
}

fn decode(text: &str) -> Option<Value> {
    let (kind, bytes) = text.split_at_checked(1)?;
    let bytes = BASE64.decode(bytes).ok()?;
    match kind {
        "n" => bytes.is_empty().then_some(Value::Null),
        "i" => bytes.try_into().ok().map(i64::from_be_bytes).map(Value::Integer),
        "r" => bytes.try_into().ok().map(f64::from_be_bytes).map(Value::Real),
        "t" => String::from_utf8(bytes).ok().map(Value::Text),
        "b" => Some(Value::Blob(bytes)),
        _ => None,
    }
}
