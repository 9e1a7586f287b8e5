//! Finds the fields of a row that a query would not read back as they were stored.
//!
//! A column does not say whether its text is JSON or its integer a `bool`, so the field's type has to ask for that.
//! `Serialize` cannot show whether it does: a struct and a variant of an untagged enum make the same calls.

use std::collections::BTreeMap;
use std::fmt::Display;

use serde::de::{self, DeserializeOwned, DeserializeSeed, IntoDeserializer, MapAccess, Visitor};
use serde::{Serialize, forward_to_deserialize_any};

use super::deserialize::from_values;
use super::serialize::{Field, to_fields};

/// The names of the `fields` of a `T` that it would read as another value, or not at all.
pub(super) fn changed_fields<T: Serialize + DeserializeOwned>(fields: &BTreeMap<String, Field>) -> Vec<String> {
    let asks_for_type = |name| matches!(T::deserialize(OneColumn(Some(name))), Err(Asked::ForType));
    let doubtful = fields.iter().filter(|(name, field)| field.is_encoded && !asks_for_type(name.as_str()));
    let mut changed: Vec<String> = doubtful.map(|(name, _)| name.clone()).collect();
    if changed.is_empty() {
        return changed;
    }
    // A custom `Deserialize` can accept any value and still decode it.
    let (names, values): (Vec<_>, Vec<_>) = fields.iter().map(|(name, it)| (name.clone(), it.value.clone())).unzip();
    if let Some(read) = from_values::<T>(&names, &values).ok().and_then(|row| to_fields(&row).ok()) {
        changed.retain(|name| !read.get(name).is_some_and(|field| field.is_encoded));
    }
    changed
}

/// What a field has asked of its column. It is an error, so that the probe stops there and decodes nothing.
#[derive(Debug, thiserror::Error)]
enum Asked {
    #[error("the field asks for a type")]
    ForType,
    #[error("the field does not ask for a type")]
    Otherwise,
}

impl de::Error for Asked {
    fn custom<T: Display>(_: T) -> Self {
        Asked::Otherwise
    }
}

/// A row with only the column of this name.
struct OneColumn<'a>(Option<&'a str>);

impl<'de> de::Deserializer<'de> for OneColumn<'_> {
    type Error = Asked;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Asked> {
        visitor.visit_map(self)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Asked> {
        visitor.visit_newtype_struct(self)
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf option unit unit_struct seq
        tuple tuple_struct map struct enum identifier ignored_any
    }
}

impl<'de> MapAccess<'de> for OneColumn<'_> {
    type Error = Asked;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, Asked> {
        self.0.take().map(|name| seed.deserialize(name.into_deserializer())).transpose()
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Asked> {
        seed.deserialize(Probe)
    }
}

/// The value of that column.
struct Probe;

macro_rules! typed {
    ($($method:ident($($argument:ty),*))*) => {$(
        fn $method<V: Visitor<'de>>(self, $(_: $argument,)* _: V) -> Result<V::Value, Asked> {
            Err(Asked::ForType)
        }
    )*};
}

impl<'de> de::Deserializer<'de> for Probe {
    type Error = Asked;

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Asked> {
        Err(Asked::Otherwise)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Asked> {
        visitor.visit_some(self)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Asked> {
        visitor.visit_newtype_struct(self)
    }

    // A field that is never read cannot be read wrongly.
    typed! {
        deserialize_bool() deserialize_seq() deserialize_map() deserialize_tuple(usize) deserialize_ignored_any()
        deserialize_tuple_struct(&'static str, usize) deserialize_struct(&'static str, &'static [&'static str])
    }

    forward_to_deserialize_any! {
        i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf unit unit_struct enum identifier
    }
}
