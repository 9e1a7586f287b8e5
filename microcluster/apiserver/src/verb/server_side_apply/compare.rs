//! Computes the field set of an object, and the fields in which two objects differ.

use std::collections::{HashMap, HashSet};

use serde_json::{Map, Value};

use super::field_set::Fields;
use super::path_element::{element_name, field_name, readable};
use crate::kind::schema::{Parts, Shape};

/// How an object differs from its former state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Difference {
    /// The fields that are new or have another value.
    pub set: Fields,
    /// The fields that the object has lost.
    pub removed: Fields,
}

impl Difference {
    pub fn is_empty(&self) -> bool {
        self.set.is_empty() && self.removed.is_empty()
    }

    fn insert(&mut self, part: impl FnOnce() -> String, below: Difference) {
        match (below.set.is_empty(), below.removed.is_empty()) {
            (true, true) => {}
            (false, true) => self.set.insert(part(), below.set),
            (true, false) => self.removed.insert(part(), below.removed),
            (false, false) => {
                let part = part();
                self.set.insert(part.clone(), below.set);
                self.removed.insert(part, below.removed);
            }
        }
    }
}

/// The fields that a manager names by applying this value.
pub(super) fn named(shape: Shape<'_>, value: &Value) -> Fields {
    let mut fields = Fields::default();
    match (shape.parts(value), value) {
        (Parts::Fields, Value::Object(map)) => {
            for (name, value) in map {
                let mut below = named(shape.field(name), value);
                // A field of the schema has no owner itself if its parts have owners, but the key of a map has.
                below.is_member |= !shape.has_field(name) || value.as_object().is_some_and(Map::is_empty);
                fields.insert(field_name(name), below);
            }
        }
        (parts @ (Parts::Elements | Parts::Keyed(_)), Value::Array(list)) => {
            for element in list {
                let shape = shape.element();
                let Some(name) = element_name(parts, shape, element) else { continue };
                let mut below = named(shape, element);
                below.is_member = true;
                fields.insert(name, below);
            }
        }
        _ => fields.is_member = true,
    }
    fields
}

/// Describes the first list element whose key is missing or repeated. No manager could own it.
pub(crate) fn ambiguous_element(shape: Shape<'_>, value: &Value) -> Option<String> {
    if let Value::Object(fields) = value {
        let mut fields = fields.iter();
        return fields
            .find_map(|(name, value)| Some(format!(".{name}{}", ambiguous_element(shape.field(name), value)?)));
    }
    let (parts, mut seen) = (shape.parts(value), HashSet::new());
    value.as_array()?.iter().enumerate().find_map(|(index, element)| {
        match (element_name(parts, shape.element(), element), parts) {
            (None, Parts::Keyed(keys)) => Some(format!("[{index}]: has no {}", keys.join(" or "))),
            (Some(name), _) if !seen.insert(name.clone()) => {
                Some(format!(": duplicate entries for key {}", readable(&name)))
            }
            _ => ambiguous_element(shape.element(), element).map(|fault| format!("[{index}]{fault}")),
        }
    })
}

/// The difference between two states of a value, of which one can be missing.
pub(super) fn compare(shape: Shape<'_>, old: Option<&Value>, new: Option<&Value>) -> Difference {
    let mut difference = Difference::default();
    difference.set.is_member = new.is_some_and(|new| old.is_none_or(|old| is_replaced(shape, old, new)));
    difference.removed.is_member = new.is_none();
    let is_single = |value: Option<&Value>| value.is_none_or(|value| shape.parts(value) == Parts::Single);
    if is_single(old) && is_single(new) {
        return difference;
    }

    let (old_fields, new_fields) = (fields(shape, old), fields(shape, new));
    for (name, new) in new_fields.into_iter().flatten() {
        let old = old_fields.and_then(|fields| fields.get(name));
        difference.insert(|| field_name(name), compare(shape.field(name), old, Some(new)));
    }
    for (name, old) in old_fields.into_iter().flatten() {
        if !new_fields.is_some_and(|fields| fields.contains_key(name)) {
            difference.insert(|| field_name(name), compare(shape.field(name), Some(old), None));
        }
    }

    if new.is_some_and(Value::is_array) && old == new {
        return difference;
    }
    let mut by_name: HashMap<String, [Vec<&Value>; 2]> = HashMap::new();
    for (side, list) in [old, new].into_iter().enumerate() {
        elements(shape, list).for_each(|(name, element)| by_name.entry(name).or_default()[side].push(element));
    }
    for (name, [old, new]) in by_name.into_iter().filter(|(_, [old, new])| old != new) {
        // Built-in kinds allow a key several times. Such elements are one value without parts.
        let mut below = match [&old, &new].map(|all| all.first().copied().filter(|_| all.len() == 1)) {
            [None, None] => Difference::default(),
            [old, new] => compare(shape.element(), old, new),
        };
        below.set.is_member |= new.len() > 1;
        below.removed.is_member |= old.len() > 1 && new.len() < 2;
        difference.insert(|| name, below);
    }
    difference
}

/// Whether the value is another one, apart from differences of its parts.
fn is_replaced(shape: Shape<'_>, old: &Value, new: &Value) -> bool {
    let is_single = |value: &Value| !value.is_null() && shape.parts(value) == Parts::Single;
    let is_empty = |value: &Value| match value {
        Value::Null => true,
        Value::Array(list) => list.is_empty(),
        Value::Object(map) => map.is_empty(),
        _ => false,
    };
    (is_single(old) || is_single(new) || (is_empty(old) && is_empty(new))) && old != new
}

fn fields<'v>(shape: Shape<'_>, value: Option<&'v Value>) -> Option<&'v Map<String, Value>> {
    value.filter(|value| shape.parts(value) == Parts::Fields)?.as_object()
}

/// The elements of a list that can be distinguished, with their names.
fn elements<'v>(shape: Shape<'_>, value: Option<&'v Value>) -> impl Iterator<Item = (String, &'v Value)> {
    let parts = value.map_or(Parts::Single, |value| shape.parts(value));
    let list = value.and_then(Value::as_array).filter(|_| parts != Parts::Single);
    list.into_iter().flatten().filter_map(move |value| Some((element_name(parts, shape.element(), value)?, value)))
}
