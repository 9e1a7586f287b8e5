//! Converts a JSON value to its declared type.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde_json::Value as Json;

use super::time::{Duration, Timestamp};
use super::{List, Map, Text, Value};
use crate::EvaluationError;
use crate::types::{ListType, Order, Type, TypeKind};

/// What a value contains whose type is not declared.
static ANY: Type = Type::of(TypeKind::Dyn);
static ANY_LIST: ListType = ListType { element: Type::of(TypeKind::Dyn), order: Order::Listed };

impl<'a> Value<'a> {
    pub(crate) fn from_json(json: &'a Json, declared: &'a Type) -> Result<Self, EvaluationError> {
        Ok(match (&declared.kind, json) {
            (TypeKind::Dyn, json) => Self::untyped(json),
            (_, Json::Null) => Self::Null,
            (TypeKind::Bool, Json::Bool(value)) => Self::Bool(*value),
            (TypeKind::Int, Json::Number(number)) if number.is_i64() => Self::Int(number.as_i64().unwrap_or_default()),
            (TypeKind::Double, Json::Number(number)) => Self::Double(number.as_f64().unwrap_or_default()),
            (TypeKind::String, Json::String(text)) => Self::Text(Text::Json(text)),
            (TypeKind::List(list), Json::Array(items)) => Self::List(List::Json { items, list }),
            (TypeKind::Map(map), Json::Object(entries)) => Self::Map(Map::Json { entries, value: &map.value }),
            (TypeKind::Object(object), Json::Object(fields)) => Self::Map(Map::Object { fields, object }),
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

    fn from_text(kind: &TypeKind, text: &str) -> Option<Self> {
        match kind {
            TypeKind::Bytes => BASE64.decode(text).ok().map(|bytes| Self::Bytes(bytes.into())),
            TypeKind::Timestamp => Timestamp::from_field(text).map(Self::Timestamp),
            TypeKind::Duration => Duration::from_field(text).map(Self::Duration),
            _ => None,
        }
    }
}
