//! Merges an applied value into the current one, and removes fields that the manager no longer sends.

use std::collections::{HashMap, HashSet, VecDeque};

use serde_json::{Map, Value};

use super::field_set::Fields;
use super::path_element::{element_name, field_name};
use crate::kind::schema::{Parts, Shape};
use crate::wire::field_path::Path;

/// Sets the fields of the applied value. All others stay.
pub(crate) fn merge(shape: Shape<'_>, present: &mut Value, applied: &Value) {
    match (shape.parts(present), present, applied) {
        (Parts::Fields, Value::Object(present), Value::Object(applied)) => {
            for (name, value) in applied {
                match present.get_mut(name) {
                    Some(present) => merge(shape.field(name), present, value),
                    None => drop(present.insert(name.clone(), value.clone())),
                }
            }
        }
        (parts @ (Parts::Elements | Parts::Keyed(_)), Value::Array(present), Value::Array(applied)) => {
            *present = merge_lists(shape.element(), parts, std::mem::take(present), applied);
        }
        // `null` names no part, so all of them stay.
        (Parts::Fields, Value::Object(present), Value::Null) if !present.is_empty() => {}
        (Parts::Elements | Parts::Keyed(_), Value::Array(present), Value::Null) if !present.is_empty() => {}
        (_, present, applied) => *present = applied.clone(),
    }
}

/// The path of the first list or map in the applied value that a merge replaces as a whole. With `present`, only one
/// that differs from a present value counts.
pub(crate) fn first_atomic(
    shape: Shape<'_>,
    applied: &Value,
    present: Option<&Value>,
    path: &Path<'_>,
) -> Option<String> {
    match (shape.parts(applied), applied) {
        (Parts::Single, Value::Array(_) | Value::Object(_)) => {
            present.is_none_or(|present| !present.is_null() && present != applied).then(|| path.shown())
        }
        (_, Value::Object(fields)) => fields.iter().find_map(|(name, value)| {
            first_atomic(shape.field(name), value, present.map(|present| &present[name]), &Path::Field(path, name))
        }),
        (parts, Value::Array(list)) => {
            let (shape, elements) = (shape.element(), present.and_then(Value::as_array).into_iter().flatten());
            let named: HashMap<_, _> = elements.map(|element| (element_name(parts, shape, element), element)).collect();
            list.iter().enumerate().find_map(|(index, value)| {
                let element = named.get(&element_name(parts, shape, value)).copied().unwrap_or(&Value::Null);
                first_atomic(shape, value, present.map(|_| element), &Path::Index(path, index))
            })
        }
        _ => None,
    }
}

/// The applied elements in their order. Elements that only the present list has stay behind the same neighbours.
fn merge_lists(shape: Shape<'_>, parts: Parts<'_>, present: Vec<Value>, applied: &[Value]) -> Vec<Value> {
    let name = |value: &Value| element_name(parts, shape, value);
    let present_names: Vec<Option<String>> = present.iter().map(name).collect();
    let applied_names: Vec<Option<String>> = applied.iter().map(name).collect();
    let mut places: HashMap<&String, Vec<usize>> = HashMap::new();
    for (place, name) in present_names.iter().enumerate() {
        name.iter().for_each(|name| places.entry(name).or_default().push(place));
    }
    let is_applied: HashSet<&String> = applied_names.iter().flatten().collect();
    let mut shared: VecDeque<&Vec<usize>> =
        applied_names.iter().flatten().filter_map(|name| places.get(name)).collect();

    let mut present: Vec<Option<Value>> = present.into_iter().map(Some).collect();
    let is_other = |place: usize| present_names[place].as_ref().is_none_or(|name| !is_applied.contains(name));
    let mut merged = Vec::with_capacity(present.len().max(applied.len()));
    let mut next = 0;
    for (value, name) in applied.iter().zip(&applied_names) {
        let end = shared.front().and_then(|places| places.get(places.partition_point(|place| *place < next)));
        let end = end.copied().unwrap_or(present.len());
        while next < end {
            merged.extend(present[next].take_if(|_| is_other(next)));
            next += 1;
        }
        let own = name.as_ref().and_then(|name| places.get(name));
        if own.is_some() {
            shared.pop_front();
        }
        // Elements that share the key are replaced together.
        match own.filter(|own| own.len() == 1).and_then(|own| present[own[0]].take()) {
            Some(mut element) => {
                merge(shape, &mut element, value);
                merged.push(element);
            }
            None => merged.push(value.clone()),
        }
    }
    merged.extend((next..present.len()).filter(|place| is_other(*place)).filter_map(|place| present[place].take()));
    merged
}

/// Makes a value `null` that is so in the configuration, once none of its parts is left.
pub(super) fn keep_nulls(merged: &mut Value, applied: &Value) {
    let (Value::Object(merged), Value::Object(applied)) = (merged, applied) else { return };
    for (name, applied) in applied {
        let Some(value) = merged.get_mut(name) else { continue };
        let is_empty = value.as_object().is_some_and(Map::is_empty) || value.as_array().is_some_and(Vec::is_empty);
        if applied.is_null() && is_empty {
            *value = Value::Null;
        } else {
            keep_nulls(value, applied);
        }
    }
}

/// Removes the parts of a value that are in `previous` and not in `kept`.
pub(super) fn remove(shape: Shape<'_>, value: &mut Value, previous: &Fields, kept: &Fields) {
    let parts = shape.parts(value);
    // The owner of a part owns the fields of the schema around it too, but neither keys of a map nor elements.
    let stays = |shape: Shape<'_>, value: &mut Value, name: &str, is_field: bool| {
        let owned = |fields: &Fields| fields.part(name).is_some_and(|fields| fields.is_member || is_field);
        if owned(previous) && !owned(kept) {
            return false;
        }
        if let Some(previous) = previous.part(name) {
            remove(shape, value, previous, kept.part(name).unwrap_or(&Fields::default()));
        }
        true
    };
    match value {
        Value::Object(map) if parts == Parts::Fields => {
            map.retain(|name, value| stays(shape.field(name), value, &field_name(name), shape.has_field(name)));
        }
        Value::Array(list) if parts != Parts::Single => list.retain_mut(|value| {
            let shape = shape.element();
            element_name(parts, shape, value).is_none_or(|name| stays(shape, value, &name, false))
        }),
        _ => {}
    }
}
