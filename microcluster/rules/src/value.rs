//! Runtime values. JSON input is not copied: fields and elements are read on demand.

mod compare;
mod list;
mod map;
pub(crate) mod network;
pub(crate) mod quantity;
pub(crate) mod time;
pub(crate) mod url;

use std::net::IpAddr;
use std::ops::Deref;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde_json::Value as Json;

use crate::EvaluationError;
use crate::functions::NamedFormat;
use crate::types::{ListType, Order, Type, TypeKind};
use network::Cidr;
use quantity::Quantity;
use time::{Duration, Timestamp};
use url::Url;

pub(crate) use compare::{contains, contains_all, equal, order};
pub(crate) use list::List;
pub(crate) use map::{Key, Map};

#[derive(Clone, Debug)]
pub(crate) enum Value<'a> {
    Null,
    Bool(bool),
    Int(i64),
    Uint(u64),
    Double(f64),
    Text(Text<'a>),
    Bytes(Arc<[u8]>),
    Timestamp(Timestamp),
    Duration(Duration),
    List(List<'a>),
    Map(Map<'a>),
    Optional(Option<Arc<Value<'a>>>),
    /// The result of `type(x)`: the name of a type.
    Type(&'static str),
    Url(Arc<Url>),
    Ip(IpAddr),
    Cidr(Cidr),
    Quantity(Quantity),
    Semver(Arc<semver::Version>),
    Format(&'static NamedFormat),
}

impl<'a> Value<'a> {
    pub(crate) fn text(text: impl Into<String>) -> Self {
        Self::Text(Text::from(text.into()))
    }

    pub(crate) fn list(values: Vec<Value<'a>>) -> Self {
        Self::List(List::Values { values: values.into(), order: &Order::Listed })
    }

    pub(crate) fn some(value: Value<'a>) -> Self {
        Self::Optional(Some(Arc::new(value)))
    }

    /// Does the value have this type? Looks at the value alone, not at what it contains.
    pub(crate) fn is(&self, kind: &TypeKind) -> bool {
        match (kind, self) {
            (TypeKind::Dyn | TypeKind::Free | TypeKind::Variable(_), _) => true,
            (TypeKind::Number, Self::Int(_) | Self::Uint(_) | Self::Double(_)) => true,
            (TypeKind::Object(_), Self::Map(_)) => true,
            (kind, value) => kind.name() == value.type_name(),
        }
    }

    pub(crate) fn type_name(&self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Bool(_) => "bool",
            Self::Int(_) => "int",
            Self::Uint(_) => "uint",
            Self::Double(_) => "double",
            Self::Text(_) => "string",
            Self::Bytes(_) => "bytes",
            Self::Timestamp(_) => "timestamp",
            Self::Duration(_) => "duration",
            Self::List(_) => "list",
            Self::Map(_) => "map",
            Self::Optional(_) => "optional",
            Self::Type(_) => "type",
            Self::Url(_) => "url",
            Self::Ip(_) => "ip",
            Self::Cidr(_) => "cidr",
            Self::Quantity(_) => "quantity",
            Self::Semver(_) => "semver",
            Self::Format(_) => "format",
        }
    }

    /// Bytes of a text, elements of a list, entries of a map; 0 for all other values.
    pub(crate) fn size(&self) -> u64 {
        let size = match self {
            Self::Text(text) => text.len(),
            Self::Bytes(bytes) => bytes.len(),
            Self::List(list) => list.len(),
            Self::Map(map) => map.len(),
            _ => 0,
        };
        size as u64
    }

    /// The same value without a tie to JSON. `None` for collections and other large values.
    pub(crate) fn owned(self) -> Option<Value<'static>> {
        Some(match self {
            Self::Null => Value::Null,
            Self::Bool(value) => Value::Bool(value),
            Self::Int(value) => Value::Int(value),
            Self::Uint(value) => Value::Uint(value),
            Self::Double(value) => Value::Double(value),
            Self::Text(text) => Value::text(&*text),
            Self::Bytes(bytes) => Value::Bytes(bytes),
            Self::Timestamp(time) => Value::Timestamp(time),
            Self::Duration(duration) => Value::Duration(duration),
            _ => return None,
        })
    }

    /// The result of a rule, as JSON. What JSON has no type for becomes a text.
    pub(crate) fn to_json(&self) -> Json {
        match self {
            Self::Null | Self::Optional(None) => Json::Null,
            Self::Bool(value) => Json::from(*value),
            Self::Int(value) => Json::from(*value),
            Self::Uint(value) => Json::from(*value),
            Self::Double(value) => Json::from(*value),
            Self::Text(text) => Json::from(&**text),
            Self::Bytes(bytes) => Json::from(BASE64.encode(bytes)),
            Self::Timestamp(time) => Json::from(time.to_string()),
            Self::Duration(duration) => Json::from(duration.to_string()),
            Self::List(list) => list.iter().map(|value| value.map_or(Json::Null, |value| value.to_json())).collect(),
            Self::Map(map) => {
                let json = |(key, value): (Key<'_>, Result<Value<'_>, _>)| {
                    (key.to_string(), value.map_or(Json::Null, |value| value.to_json()))
                };
                Json::Object(map.iter().map(json).collect())
            }
            Self::Optional(Some(value)) => value.to_json(),
            Self::Type(name) => Json::from(*name),
            Self::Url(url) => Json::from(url.to_string()),
            Self::Ip(ip) => Json::from(ip.to_string()),
            Self::Cidr(cidr) => Json::from(cidr.to_string()),
            Self::Quantity(quantity) => Json::from(quantity.to_string()),
            Self::Semver(version) => Json::from(version.to_string()),
            Self::Format(format) => Json::from(format.name),
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) enum Text<'a> {
    /// A part of the JSON value that the rule runs over.
    Json(&'a str),
    /// A text that the rule made.
    Made(Arc<str>),
}

impl Deref for Text<'_> {
    type Target = str;

    fn deref(&self) -> &str {
        match self {
            Self::Json(text) => text,
            Self::Made(text) => text,
        }
    }
}

impl From<String> for Text<'_> {
    fn from(text: String) -> Self {
        Self::Made(text.into())
    }
}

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
