//! Strategic merge patches, which clients send for built-in kinds. Unlike merge patches, they can change individual
//! list elements.

use std::collections::{HashMap, HashSet};

use serde_json::{Map, Value, json};

use crate::wire::object::{as_map, items};
use crate::wire::types::{Field, Shape, Type};

/// What to do with the value, instead of merging it.
const DIRECTIVE: &str = "$patch";
/// The fields that a map keeps.
const KEPT: &str = "$retainKeys";
/// Before the name of a list: elements to remove.
const REMOVED: &str = "$deleteFromPrimitiveList/";
/// Before the name of a list: its order.
const ORDER: &str = "$setElementOrder/";

/// Applies a patch to a value of this type. Without a type, all lists are replaced.
pub(crate) fn merge(of: Option<&Type>, target: &mut Value, patch: &Value) {
    let Value::Object(patch) = patch else {
        *target = patch.clone();
        return;
    };
    if patch.get(DIRECTIVE) == Some(&json!("replace")) {
        *target = json!({});
    }
    let target = as_map(target);
    if let Some(Value::Array(kept)) = patch.get(KEPT) {
        let kept: HashSet<&str> = kept.iter().filter_map(Value::as_str).collect();
        target.retain(|field, _| kept.contains(field.as_str()));
    }
    for (name, value) in patch {
        if let Some(list) = name.strip_prefix(REMOVED) {
            if let (Some(Value::Array(list)), Value::Array(removed)) = (target.get_mut(list), value) {
                let removed: HashSet<String> = removed.iter().map(Value::to_string).collect();
                list.retain(|item| !removed.contains(&item.to_string()));
            }
        } else if let Some(list) = name.strip_prefix(ORDER) {
            // A patch can change the order alone.
            if !patch.contains_key(list) && target.contains_key(list) {
                merge_field(of.and_then(|of| of.field(list)), target, list, None, Some(value));
            }
        } else if ![DIRECTIVE, KEPT].contains(&name.as_str()) {
            let order = patch.get(&format!("{ORDER}{name}"));
            merge_field(of.and_then(|of| of.field(name)), target, name, Some(value), order);
        }
    }
}

fn merge_field(
    field: Option<&Field>,
    target: &mut Map<String, Value>,
    name: &str,
    patch: Option<&Value>,
    order: Option<&Value>,
) {
    let inner = field.filter(|field| field.shape != Shape::Map).and_then(Field::object);
    match (patch, field.and_then(|field| field.merge_key)) {
        (Some(patch), _) if patch.is_null() || patch[DIRECTIVE] == "delete" => drop(target.remove(name)),
        (None | Some(Value::Array(_)), Some(key)) => {
            let list = target.entry(name).or_insert(Value::Null);
            let (present, patches) = (list.as_array_mut().map(std::mem::take), patch.map_or(&[][..], items));
            *list = merge_list(inner, key, present.unwrap_or_default(), patches, order.map_or(patches, items)).into();
        }
        (Some(patch), _) => merge(inner, target.entry(name).or_insert(Value::Null), patch),
        (None, None) => {}
    }
}

/// `key` is the field that tells the elements apart. Texts have none.
fn merge_list(of: Option<&Type>, key: &str, mut present: Vec<Value>, patches: &[Value], order: &[Value]) -> Vec<Value> {
    let name = |item: &Value| if key.is_empty() { item.to_string() } else { item[key].to_string() };
    let with = |directive: &'static str| patches.iter().filter(move |patch| patch[DIRECTIVE] == directive);
    let deleted: HashSet<String> = with("delete").map(name).collect();
    let is_replaced = with("replace").next().is_some();
    present.retain(|item| !is_replaced && !deleted.contains(&name(item)));

    // By their names, because lists can be long.
    let places_in = |list: &[Value]| -> HashMap<String, usize> {
        list.iter().enumerate().rev().map(|(place, item)| (name(item), place)).collect()
    };
    let (present_count, mut places) = (present.len(), places_in(&present));
    for patch in patches.iter().filter(|patch| patch[DIRECTIVE].is_null()) {
        let place = *places.entry(name(patch)).or_insert(present.len());
        present.resize(present.len().max(place + 1), Value::Null);
        merge(of, &mut present[place], patch);
    }

    // The elements that the order names follow it. The others stay before the elements that they were before.
    let ranks = places_in(order);
    let (mut ordered, others): (Vec<_>, Vec<_>) =
        present.into_iter().enumerate().partition(|(_, item)| ranks.contains_key(&name(item)));
    ordered.sort_by_cached_key(|(_, item)| ranks.get(&name(item)));
    let (mut merged, mut others) = (Vec::new(), others.into_iter().peekable());
    for (place, item) in ordered {
        while let Some((_, other)) = others.next_if(|(other, _)| place < present_count && *other < place) {
            merged.push(other);
        }
        merged.push(item);
    }
    merged.extend(others.map(|(_, other)| other));
    merged
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn elements_of_lists_are_merged() {
        let owner = |uid: &str, kind: &str| json!({"uid": uid, "kind": kind});
        let mut object = json!({
            "metadata": {"finalizers": ["a", "b"], "ownerReferences": [owner("1", "A"), owner("2", "B")]},
            "data": {"x": "1", "y": "2"},
        });
        merge(
            Type::find("v1", "ServiceAccount"),
            &mut object,
            &json!({
                "metadata": {
                    "$setElementOrder/finalizers": ["c", "b"],
                    "$deleteFromPrimitiveList/finalizers": ["a"],
                    "finalizers": ["c", "b"],
                    "ownerReferences": [{"$patch": "delete", "uid": "1"}, owner("2", "C"), owner("3", "D")],
                },
                "data": {"x": null, "z": "3"},
            }),
        );
        let expected = json!({
            "metadata": {"finalizers": ["c", "b"], "ownerReferences": [owner("2", "C"), owner("3", "D")]},
            "data": {"y": "2", "z": "3"},
        });
        assert_eq!(object, expected);
    }

    #[test]
    fn lists_within_elements_are_merged_in_the_order_of_the_patch() {
        let variable = |name: &str| json!({"name": name, "value": "1"});
        let mut pod = json!({"spec": {"containers": [
            {"name": "injected"}, {"name": "a", "args": ["x"], "env": [variable("A"), variable("B")]},
        ]}});
        let order = json!([{"name": "B"}, {"name": "C"}, {"name": "A"}]);
        let container = json!({"name": "a", "args": ["y"], "$setElementOrder/env": order, "env": [variable("C")]});
        merge(Type::find("v1", "Pod"), &mut pod, &json!({"spec": {"containers": [container]}}));
        let expected = json!([
            {"name": "injected"}, {"name": "a", "args": ["y"], "env": [variable("B"), variable("C"), variable("A")]},
        ]);
        assert_eq!(pod["spec"]["containers"], expected);
    }

    #[test]
    fn directives_replace_and_delete() {
        let mut object = json!({"data": {"x": "1"}, "source": {"host": "a"}, "secrets": [{"name": "a"}], "other": [1]});
        merge(
            Type::find("v1", "ServiceAccount"),
            &mut object,
            &json!({
                "data": {"$patch": "replace", "y": "2"},
                "source": {"$patch": "delete"},
                "secrets": [{"$patch": "replace"}, {"name": "b"}],
                "other": [2],
            }),
        );
        assert_eq!(object, json!({"data": {"y": "2"}, "secrets": [{"name": "b"}], "other": [2]}));
    }
}
