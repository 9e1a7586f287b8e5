//! Parses JSON, and records duplicate fields.

use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};

use crate::wire::api_error::{ApiError, Result};
use crate::wire::field_path::Path;
use crate::wire::nesting_limit::{DEPTH_MAX, TOO_DEEP};

/// The most fields that appear twice and are noted.
pub(super) const REPEATED_MAX: usize = 100;

/// A value as it was sent.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Document {
    pub value: Value,
    /// A message for each field that appears twice. The last one counts.
    pub repeated: Vec<String>,
    /// The size of the body.
    pub bytes: usize,
}

pub(crate) fn parse_json(bytes: &[u8]) -> Result<Document> {
    let mut deserializer = serde_json::Deserializer::from_slice(bytes);
    let document = parse(&mut deserializer).and_then(|document| deserializer.end().map(|()| document));
    let document = document.map(|document| Document { bytes: bytes.len(), ..document });
    document.map_err(|e| ApiError::bad_request(format!("cannot parse the body as JSON: {e}")))
}

fn parse<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Document, D::Error> {
    let mut repeated = Vec::new();
    let value = Node { path: Path::Root, levels_left: DEPTH_MAX, repeated: &mut repeated }.deserialize(deserializer)?;
    Ok(Document { value, repeated, bytes: 0 })
}

/// A value at a path.
struct Node<'a> {
    path: Path<'a>,
    /// How many lists and maps can be within each other here.
    levels_left: usize,
    repeated: &'a mut Vec<String>,
}

impl<'de> DeserializeSeed<'de> for Node<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Node<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(Value::Bool(value))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_str<E>(self, value: &str) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        let levels_left = self.levels_left.checked_sub(1).ok_or_else(|| A::Error::custom(TOO_DEEP))?;
        let mut list = Vec::new();
        loop {
            let path = Path::Index(&self.path, list.len());
            match items.next_element_seed(Node { path, levels_left, repeated: self.repeated })? {
                Some(item) => list.push(item),
                None => return Ok(list.into()),
            }
        }
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Value, A::Error> {
        let levels_left = self.levels_left.checked_sub(1).ok_or_else(|| A::Error::custom(TOO_DEEP))?;
        let mut map = Map::new();
        while let Some(key) = fields.next_key::<String>()? {
            let path = Path::Field(&self.path, &key);
            let value = fields.next_value_seed(Node { path, levels_left, repeated: self.repeated })?;
            if map.contains_key(&key) && self.repeated.len() < REPEATED_MAX {
                self.repeated.push(format!("duplicate field \"{}\"", path.shown()));
            }
            map.insert(key, value);
        }
        Ok(map.into())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::wire::request::parse_yaml;

    #[test]
    fn the_last_of_two_equal_fields_counts() {
        let document = parse_json(br#"{"a": [{"b": 1, "b": 2.5}], "a.b": null}"#).unwrap();
        assert_eq!(document.value, json!({"a": [{"b": 2.5}], "a.b": null}));
        assert_eq!(document.repeated, [r#"duplicate field "a[0].b""#]);
    }

    #[test]
    fn other_texts_are_rejected() {
        for text in ["", "{", "{} {}", "[1,]"] {
            assert!(parse_json(text.as_bytes()).is_err(), "{text}");
        }
        assert!(parse_yaml(b"a: [").is_err());
    }

    #[test]
    fn one_depth_counts_for_all_texts() {
        let nested = |levels: usize| format!("{}1{}", r#"{"a":["#.repeat(levels / 2), "]}".repeat(levels / 2));
        let blocks = |levels: usize| (0..levels).map(|level| format!("{}a:\n", " ".repeat(level))).collect::<String>();
        assert!(parse_json(nested(DEPTH_MAX).as_bytes()).is_ok() && parse_yaml(nested(DEPTH_MAX).as_bytes()).is_ok());
        assert!(parse_yaml(blocks(DEPTH_MAX).as_bytes()).is_ok());
        let deeper = nested(DEPTH_MAX + 2);
        assert!(parse_json(deeper.as_bytes()).unwrap_err().to_string().contains(TOO_DEEP));
        assert!(parse_yaml(deeper.as_bytes()).is_err());
        assert!(parse_yaml(blocks(DEPTH_MAX + 1).as_bytes()).is_err());
    }

    /// Bodies whose time or memory once grew with the square of their size. Each would take minutes.
    #[test]
    fn large_bodies_take_no_longer_than_others() {
        let brackets = 3 << 20;
        for opening in ["[", "{a: ", "[{", "- ", "? "] {
            let text = opening.repeat(brackets / opening.len());
            assert!(parse_yaml(text.as_bytes()).is_err(), "{opening}");
            assert!(parse_json(text.as_bytes()).is_err(), "{opening}");
        }
        let fields: Vec<String> = (0..100_000).map(|number| format!(r#""{number}":1,"x":1"#)).collect();
        let below_a_long_name = format!(r#"{{"{}":{{{}}}}}"#, "n".repeat(1 << 20), fields.join(","));
        let read = parse_json(below_a_long_name.as_bytes()).unwrap();
        assert_eq!(read.repeated.len(), REPEATED_MAX);
        // Each alias doubles what it stands for.
        let doubled = |number: usize| format!("a{number}: &a{number} [*a{0}, *a{0}]\n", number - 1);
        let bomb = format!("a0: &a0 [x]\n{}", (1..60).map(doubled).collect::<String>());
        assert!(parse_yaml(bomb.as_bytes()).is_err());
        let long_copies = format!("[&a {}{}]", "x".repeat(1 << 20), ", *a".repeat(10_000));
        assert!(parse_yaml(long_copies.as_bytes()).is_err());
    }
}
