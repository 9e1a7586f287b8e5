//! Deserializes a query string as axum's `Query` does, and also collects repeated keys and skips `target`.
//!
//! `serde_html_form` would change what existing handlers see: it reads `?id=` as no number instead of rejecting it, and
//! rejects a repeated key in a map.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Arc;

use http::request::Parts;
use microcluster_client::internal::QueryString;
use parking_lot::Mutex;
use serde::de::value::{Error as ValueError, MapDeserializer, SeqDeserializer};
use serde::de::{DeserializeOwned, Deserializer, Error as _, IntoDeserializer, Visitor};
use serde::forward_to_deserialize_any;

use crate::api::RequestContext;
use crate::error::Error;

/// The parameter that selects the member.
pub(super) const TARGET: &str = "target";

pub(super) fn parse<T: DeserializeOwned>(parts: &Parts) -> Result<T, Error> {
    let pairs = pairs(parts);
    let read = |skips_target| serde_path_to_error::deserialize(&mut Pairs::new(&pairs, skips_target));
    // A map, an enum or a flattened struct does not list its keys, so only an attempt shows whether it takes `target`.
    let parsed = read(false).or_else(|error| if targets_this_member(parts, &pairs) { read(true) } else { Err(error) });
    let parsed = parsed.map_err(|error| Error::bad_request(format!("Failed to deserialize query string: {error}")))?;
    let is_strict = RequestContext::of(&parts.extensions).is_ok_and(|context| context.has_strict_query);
    match is_strict.then(|| first_skipped::<T>(&pairs)).flatten() {
        None => Ok(parsed),
        Some(name) => Err(Error::bad_request(format!(
            "unknown query parameter {name:?}; a deletion does not ignore it, so correct its spelling or omit it; a \
             handler that reads it itself needs `reads_query()`"
        ))),
    }
}

/// A map or a flattened struct receives every parameter, and so skips none.
fn first_skipped<T: DeserializeOwned>(pairs: &[(String, String)]) -> Option<String> {
    let mut first = None;
    let note = |name: serde_ignored::Path<'_>| _ = first.get_or_insert_with(|| name.to_string());
    drop(serde_ignored::deserialize::<_, _, T>(&mut Pairs::new(pairs, true), note));
    first
}

/// Rejects a target that the route does not follow, if `T` does not read it and no other extractor is left to do so.
pub(super) fn check_ignored_target<T: DeserializeOwned>(parts: &mut Parts, extractor: &str) -> Result<(), Error> {
    let ignored = RequestContext::of(&parts.extensions).ok().and_then(|context| context.ignored_target.clone());
    let Some(ignored) = ignored else { return Ok(()) };
    if has_field::<T>(&pairs(parts), TARGET) {
        if let Some(context) = parts.extensions.get_mut::<RequestContext>() {
            context.ignored_target = None;
        }
    } else if extractor == ignored.last_query {
        return Err(Error::bad_request(ignored.rejection.clone()));
    }
    Ok(())
}

fn pairs(parts: &Parts) -> Vec<(String, String)> {
    QueryString::of(&parts.uri).pairs().map(|(name, value)| (name.into(), value.into())).collect()
}

/// The types of a request's `Query` extractors. `List` shares this, so that the order of the extractors is irrelevant.
#[derive(Clone, Debug, Default)]
pub(super) struct QueryTypes(Arc<Mutex<Vec<HasField>>>);

// So that `List` is unwind safe. No application code runs while the list is being changed.
impl UnwindSafe for QueryTypes {}
impl RefUnwindSafe for QueryTypes {}

type HasField = fn(&[(String, String)], &str) -> bool;

impl QueryTypes {
    pub fn of(parts: &mut Parts) -> &QueryTypes {
        parts.extensions.get_or_insert_default::<QueryTypes>()
    }

    pub fn add<T: DeserializeOwned>(&self) {
        self.0.lock().push(has_field::<T>);
    }

    /// Whether one of the types reads the parameter `name` of this query, which they have all accepted.
    pub fn read(&self, pairs: &[(String, String)], name: &str) -> bool {
        self.0.lock().iter().any(|has_field| has_field(pairs, name))
    }
}

/// A flattened struct does not list its fields. But every struct rejects a repeated field, and ignores other keys.
fn has_field<T: DeserializeOwned>(pairs: &[(String, String)], name: &str) -> bool {
    let accepts =
        |repeated, skips_target| T::deserialize(&mut Pairs { repeated, ..Pairs::new(pairs, skips_target) }).is_ok();
    let repeated = pairs.iter().find(|(key, _)| key == name);
    [false, true].into_iter().any(|skips_target| accepts(None, skips_target) && !accepts(repeated, skips_target))
}

fn targets_this_member(parts: &Parts, pairs: &[(String, String)]) -> bool {
    let name = RequestContext::of(&parts.extensions).ok().and_then(|context| context.state.name());
    name.is_some_and(|name| pairs.iter().any(|(key, value)| key == TARGET && value == name.as_str()))
}

struct Pairs<'a> {
    in_order: &'a [(String, String)],
    by_key: BTreeMap<&'a str, Values<'a>>,
    skips_target: bool,
    /// A pair that is passed once more, at the end.
    repeated: Option<&'a (String, String)>,
}

/// All values of one key.
#[derive(Default)]
struct Values<'a> {
    texts: Vec<&'a str>,
    is_collected: Cell<bool>,
}

impl<'a> Pairs<'a> {
    fn new(in_order: &'a [(String, String)], skips_target: bool) -> Self {
        let mut by_key = BTreeMap::<_, Values<'_>>::new();
        for (key, value) in in_order {
            by_key.entry(key.as_str()).or_default().texts.push(value);
        }
        Pairs { in_order, by_key, skips_target, repeated: None }
    }

    /// Each pair, except the repetitions of a key that a sequence has collected.
    fn entries(&self) -> impl Iterator<Item = (Text<'_>, Text<'_>)> {
        let entries = self.in_order.iter().filter_map(|(key, value)| {
            let values = &self.by_key[key.as_str()];
            let is_skipped = values.is_collected.get() || self.skips_target && key == TARGET;
            (!is_skipped).then_some((Text(key, None), Text(value, Some(values))))
        });
        entries.chain(self.repeated.map(|(key, value)| (Text(key, None), Text(value, None))))
    }
}

impl<'de> Deserializer<'de> for &'de mut Pairs<'_> {
    type Error = ValueError;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ValueError> {
        visitor.visit_map(MapDeserializer::new(self.entries()))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, ValueError> {
        self.skips_target = !fields.contains(&TARGET);
        self.deserialize_any(visitor)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ValueError> {
        visitor.visit_seq(MapDeserializer::new(self.entries()))
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ValueError> {
        MapDeserializer::new(self.entries()).end().and_then(|()| visitor.visit_unit())
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf option unit_struct newtype_struct
        tuple tuple_struct map enum identifier ignored_any
    }
}

/// A key, an item of a sequence, or a value with the other values of its key.
struct Text<'a>(&'a str, Option<&'a Values<'a>>);

impl<'de> IntoDeserializer<'de> for Text<'de> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

macro_rules! parsed {
    ($($method:ident $visit:ident,)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ValueError> {
            visitor.$visit(self.0.parse().map_err(ValueError::custom)?)
        }
    )*};
}

impl<'de> Deserializer<'de> for Text<'de> {
    type Error = ValueError;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ValueError> {
        visitor.visit_borrowed_str(self.0)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ValueError> {
        let Some(values) = self.1 else { return self.deserialize_any(visitor) };
        values.is_collected.set(true);
        SeqDeserializer::new(values.texts.iter().map(|text| Text(text, None))).deserialize_any(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ValueError> {
        visitor.visit_some(self)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, ValueError> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, ValueError> {
        visitor.visit_enum(self.0.into_deserializer())
    }

    parsed! {
        deserialize_bool visit_bool, deserialize_f32 visit_f32, deserialize_f64 visit_f64,
        deserialize_i8 visit_i8, deserialize_i16 visit_i16, deserialize_i32 visit_i32, deserialize_i64 visit_i64,
        deserialize_u8 visit_u8, deserialize_u16 visit_u16, deserialize_u32 visit_u32, deserialize_u64 visit_u64,
    }

    forward_to_deserialize_any! {
        char str string bytes byte_buf unit unit_struct tuple tuple_struct map struct identifier ignored_any
    }
}
