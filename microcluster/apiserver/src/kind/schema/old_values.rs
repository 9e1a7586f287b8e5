//! Looks up the old elements of a list by key. Elements of lists without keys have no old value.

use std::collections::BTreeMap;

use serde_json::Value;

use super::list_types::key;
use super::node::{List, Node};

pub(super) struct OldItems<'a> {
    keys: &'a [String],
    items: BTreeMap<String, &'a Value>,
}

/// Whether a value equals its former one. The order of a list with keys does not count.
pub(super) fn is_unchanged(node: &Node, new: &Value, old: &Value) -> bool {
    match (new, old, node.items.as_deref()) {
        _ if !node.has_structure => new == old,
        (Value::Object(new), Value::Object(old), _) => {
            let is_same = |(name, new): (&String, &Value)| {
                old.get(name)
                    .is_some_and(|old| node.field(name).map_or(new == old, |node| is_unchanged(node, new, old)))
            };
            new.len() == old.len() && new.iter().all(is_same)
        }
        (Value::Array(items), Value::Array(before), Some(item_node)) if matches!(node.list, List::Map(_)) => {
            // Each former item counts once.
            let OldItems { keys, items: mut left } = OldItems::new(&node.list, Some(old));
            let is_same = |item: &Value| {
                key(item, keys).and_then(|key| left.remove(&key)).is_some_and(|old| is_unchanged(item_node, item, old))
            };
            items == before || (items.len() == before.len() && items.iter().all(is_same))
        }
        _ => new == old,
    }
}

impl<'a> OldItems<'a> {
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
