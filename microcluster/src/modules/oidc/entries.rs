//! The lists and maps of the issuers file.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fmt;

use microcluster_client::Name;
use serde::de::{self, IntoDeserializer, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::Value;

use crate::yaml::Untyped;

/// A list, or a single value without brackets.
#[derive(Debug, Default)]
pub(super) struct Several<T>(pub Vec<T>);

/// The entries of a map, with all those of a repeated key.
#[derive(Debug)]
pub(super) struct Entries<T>(pub Vec<(String, T)>);

/// For `deserialize_with`: a map to groups of the cluster. A repeated key gets those that all of its entries name.
pub(super) fn common_groups<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<BTreeMap<String, Several<Name>>, D::Error> {
    let entries = Option::<Entries<Several<Name>>>::deserialize(deserializer)?;
    let mut map = BTreeMap::new();
    for (key, groups) in entries.into_iter().flat_map(|entries| entries.0) {
        match map.entry(key) {
            Entry::Vacant(entry) => {
                entry.insert(groups);
            }
            Entry::Occupied(mut entry) => entry.get_mut().0.retain(|group| groups.0.contains(group)),
        }
    }
    Ok(map)
}

/// For `deserialize_with`: a map from claims to their values.
pub(super) fn claims<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Entries<Value>>, D::Error> {
    let entries = Option::<Entries<Untyped>>::deserialize(deserializer)?;
    Ok(entries.map(|entries| Entries(entries.0.into_iter().map(|(claim, value)| (claim, value.0)).collect())))
}

// By hand, because an untagged enum would hide why a value is wrong.
impl<'de, T: Deserialize<'de>> Deserialize<'de> for Several<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Several<T>, D::Error> {
        deserializer.deserialize_any(Several(Vec::new()))
    }
}

impl<'de, T: Deserialize<'de>> Visitor<'de> for Several<T> {
    type Value = Several<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string or a list of strings; a number needs quotes")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Several<T>, E> {
        Ok(Several(vec![T::deserialize(text.to_owned().into_deserializer())?]))
    }

    fn visit_seq<A: de::SeqAccess<'de>>(self, list: A) -> Result<Several<T>, A::Error> {
        Vec::deserialize(de::value::SeqAccessDeserializer::new(list)).map(Several)
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Entries<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Entries<T>, D::Error> {
        deserializer.deserialize_map(Entries(Vec::new()))
    }
}

impl<'de, T: Deserialize<'de>> Visitor<'de> for Entries<T> {
    type Value = Entries<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a map")
    }

    fn visit_map<A: de::MapAccess<'de>>(mut self, mut map: A) -> Result<Entries<T>, A::Error> {
        while let Some(entry) = map.next_entry()? {
            self.0.push(entry);
        }
        Ok(self)
    }
}
