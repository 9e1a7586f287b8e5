//! Looks up the old elements of a list by key. Elements of lists without keys have no old value.

use std::collections::BTreeMap;

use serde_json::Value;

use super::node::List;
use super::structure::key;

pub(super) struct FormerItems<'a> {
    keys: &'a [String],
    items: BTreeMap<String, &'a Value>,
}

impl<'a> FormerItems<'a> {
    /// `old` is the former list, if there was one.
    pub(super) fn new(list: &'a List, old: Option<&'a Value>) -> Self {
        let (List::Map(keys), Some(Value::Array(old))) = (list, old) else {
            return Self { keys: &[], items: BTreeMap::new() };
        };
        Self { keys, items: old.iter().filter_map(|item| Some((key(item, keys)?, item))).collect() }
    }

    pub(super) fn find(&self, item: &Value) -> Option<&'a Value> {
        if self.items.is_empty() { None } else { self.items.get(&key(item, self.keys)?).copied() }
    }
}
