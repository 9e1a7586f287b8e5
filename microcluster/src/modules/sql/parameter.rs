//! Reads the parameters of an SQL request. Each becomes a value while the body is parsed, because a tree of JSON
//! objects needs a hundred times the memory of its text.

use std::fmt;

use serde::de::{Deserialize, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value as Json};

use crate::db::Value;
use crate::error::Error;

/// A valid value, or a description of the invalid one that the client sent.
pub(super) struct Parameter(Result<Value, &'static str>);

/// A JSON value that discards what no valid parameter contains: the elements of a list, and an object's fields beyond
/// the second.
struct Shallow(Json);

struct ShallowVisitor;

/// The values of a statement's parameters, or a 400 that names the first invalid one.
pub(super) fn values(parameters: Vec<Parameter>) -> Result<Vec<Value>, Error> {
    let value = |(index, Parameter(value)): (usize, Parameter)| {
        value.map_err(|what| {
            Error::bad_request(format!(
                "parameter ?{} is {what}; a parameter must be null, true, false, a number, a string, {{\"text\": …}} \
                 for any string, or {{\"blob\": …}} with hexadecimal digits",
                index + 1
            ))
        })
    };
    parameters.into_iter().enumerate().map(value).collect()
}

/// Rejects a string in the form that results use for blobs, because its sender may mean either.
impl From<Json> for Parameter {
    fn from(json: Json) -> Parameter {
        Parameter(match json {
            Json::Null => Ok(Value::Null),
            Json::Bool(flag) => Ok(Value::Integer(flag.into())),
            Json::String(text) => {
                let digits = text.strip_prefix("x'").and_then(|rest| rest.strip_suffix('\''));
                match digits.and_then(bytes) {
                    Some(_) => Err("a string of the form x'…', which could mean text or a blob"),
                    None => Ok(Value::Text(text)),
                }
            }
            Json::Number(number) => match (number.as_i64(), number.is_u64(), number.as_f64()) {
                (Some(integer), _, _) => Ok(Value::Integer(integer)),
                (None, true, _) => Err("an integer outside the signed 64-bit range"),
                (None, false, Some(real)) => Ok(Value::Real(real)),
                (None, false, None) => Err("a number that cannot be represented"),
            },
            Json::Array(_) => Err("a list"),
            Json::Object(fields) => {
                let mut fields = fields.into_iter();
                match (fields.next(), fields.next()) {
                    (Some((kind, Json::String(text))), None) if kind == "text" => Ok(Value::Text(text)),
                    (Some((kind, Json::String(digits))), None) if kind == "blob" => {
                        bytes(&digits.to_ascii_lowercase()).map(Value::Blob).ok_or("not a valid blob")
                    }
                    _ => Err("an unsupported object"),
                }
            }
        })
    }
}

/// Reads lower-case hexadecimal digits.
fn bytes(digits: &str) -> Option<Vec<u8>> {
    let digit = |digit: u8| match digit {
        b'0'..=b'9' => Some(digit - b'0'),
        b'a'..=b'f' => Some(digit - b'a' + 10),
        _ => None,
    };
    let pairs = digits.as_bytes().chunks(2);
    pairs.map(|pair| if let [high, low] = pair { Some((digit(*high)? << 4) | digit(*low)?) } else { None }).collect()
}

impl<'de> Deserialize<'de> for Parameter {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Parameter, D::Error> {
        Shallow::deserialize(deserializer).map(|Shallow(json)| json.into())
    }
}

impl<'de> Deserialize<'de> for Shallow {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Shallow, D::Error> {
        deserializer.deserialize_any(ShallowVisitor).map(Shallow)
    }
}

macro_rules! scalars {
    ($($method:ident $type:ty),*) => {$(
        fn $method<E>(self, value: $type) -> Result<Json, E> {
            Ok(value.into())
        }
    )*};
}

impl<'de> Visitor<'de> for ShallowVisitor {
    type Value = Json;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a parameter")
    }

    scalars!(visit_bool bool, visit_i64 i64, visit_u64 u64, visit_f64 f64, visit_str &str);

    fn visit_unit<E>(self) -> Result<Json, E> {
        Ok(Json::Null)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, elements: A) -> Result<Json, A::Error> {
        IgnoredAny.visit_seq(elements).map(|_| Json::Array(Vec::new()))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Json, A::Error> {
        let mut fields = Map::new();
        while let Some((name, Shallow(value))) = entries.next_entry()? {
            if fields.len() < 2 {
                fields.insert(name, if value.is_string() { value } else { Json::Null });
            }
        }
        Ok(fields.into())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The value of a statement's second parameter.
    fn value(json: &Json) -> Result<Value, Error> {
        Ok(values(serde_json::from_str(&format!("[0, {json}]")).unwrap())?.remove(1))
    }

    #[test]
    fn parameters_keep_their_exact_value_or_are_rejected() {
        let good = [
            (json!(null), Value::Null),
            (json!(true), Value::Integer(1)),
            (json!(i64::MAX), Value::Integer(i64::MAX)),
            (json!(1.5), Value::Real(1.5)),
            (json!("x"), Value::Text("x".into())),
            (json!("x'0'"), Value::Text("x'0'".into())),
            (json!("x'FF'"), Value::Text("x'FF'".into())),
            (json!({"text": "x'00ff'"}), Value::Text("x'00ff'".into())),
            (json!({"blob": "00Ff"}), Value::Blob(vec![0, 255])),
        ];
        for (json, expected) in good {
            assert_eq!(value(&json).unwrap(), expected);
        }
        for json in [
            json!("x'00ff'"),
            json!("x''"),
            json!(u64::MAX),
            json!([1]),
            json!({"a": 1}),
            json!({"text": {"text": ""}}),
            json!({"blob": "0"}),
            json!({"blob": "00", "text": ""}),
        ] {
            let error = value(&json).unwrap_err();
            assert_eq!(error.status(), 400);
            assert!(error.message().contains("?2"), "{error}");
        }
    }
}
