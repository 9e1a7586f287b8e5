//! Converts a JSON value to its declared type.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde_json::Value as Json;

use super::time::{Duration, Timestamp};
use super::{List, Map, Text, Value};
use crate::EvaluationError;
use crate::types::{Kind, ListType, Order, Type};

/// What a value contains whose type is not declared.
static ANY: Type = Type::of(Kind::Dyn);
static ANY_LIST: ListType = ListType { element: Type::of(Kind::Dyn), order: Order::Listed };

impl<'a> Value<'a> {
    pub(crate) fn from_json(json: &'a Json, declared: &'a Type) -> Result<Self, EvaluationError> {
        Ok(match (&declared.kind, json) {
            (Kind::Dyn, json) => Self::untyped(json),
            (_, Json::Null) => Self::Null,
            (Kind::Bool, Json::Bool(value)) => Self::Bool(*value),
            (Kind::Int, Json::Number(number)) if number.is_i64() => Self::Int(number.as_i64().unwrap_or_default()),
            (Kind::Double, Json::Number(number)) => Self::Double(number.as_f64().unwrap_or_default()),
            (Kind::String, Json::String(text)) => Self::Text(Text::Json(text)),
            (Kind::List(list), Json::Array(items)) => Self::List(List::Json { items, list }),
            (Kind::Map(map), Json::Object(entries)) => Self::Map(Map::Json { entries, value: &map.value }),
            (Kind::Object(object), Json::Object(fields)) => Self::Map(Map::Object { fields, object }),
            (kind, Json::String(text)) => Self::from_text(kind, text).ok_or(EvaluationError::WrongType(kind.name()))?,
            (kind, _) => return Err(EvaluationError::WrongType(kind.name())),
        })
    }

    fn untyped(json: &'a Json) -> Self {
        match json {
            Json::Null => Self::Null,
            Json::Bool(value) => Self::Bool(*value),
            Json::Number(number) => {
                let whole = number.as_i64().map(Self::Int).or_else(|| number.as_u64().map(Self::Uint));
                whole.unwrap_or_else(|| Self::Double(number.as_f64().unwrap_or_default()))
            }
            Json::String(text) => Self::Text(Text::Json(text)),
            Json::Array(items) => Self::List(List::Json { items, list: &ANY_LIST }),
            Json::Object(entries) => Self::Map(Map::Json { entries, value: &ANY }),
        }
    }

    fn from_text(kind: &Kind, text: &str) -> Option<Self> {
        match kind {
            Kind::Bytes => BASE64.decode(text).ok().map(|bytes| Self::Bytes(bytes.into())),
            Kind::Timestamp => Timestamp::from_field(text).map(Self::Timestamp),
            Kind::Duration => Duration::from_field(text).map(Self::Duration),
            _ => None,
        }
    }
}
