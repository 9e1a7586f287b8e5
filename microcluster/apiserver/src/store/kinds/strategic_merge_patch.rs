//! Strategic merge patches, which clients send for built-in kinds. Unlike merge patches, they can change individual
//! list elements.

use std::collections::{HashMap, HashSet};

use serde_json::{Map, Value, json};

use crate::wire::api_error::{ApiError, Result};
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
pub(crate) fn merge(of: Option<&Type>, target: &mut Value, patch: &Value) -> Result<()> {
    let Value::Object(patch) = patch else {
        *target = patch.clone();
        return Ok(());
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
                merge_field(of.and_then(|of| of.field(list)), target, list, None, Some(value))?;
            }
        } else if ![DIRECTIVE, KEPT].contains(&name.as_str()) {
            let order = patch.get(&format!("{ORDER}{name}"));
            merge_field(of.and_then(|of| of.field(name)), target, name, Some(value), order)?;
        }
    }
    Ok(())
}

fn merge_field(
    field: Option<&Field>,
    target: &mut Map<String, Value>,
    name: &str,
    patch: Option<&Value>,
    order: Option<&Value>,
) -> Result<()> {
    let inner = field.filter(|field| field.shape != Shape::Map).and_then(Field::object);
    match (patch, field.and_then(|field| field.merge_key)) {
        (Some(patch), _) if patch.is_null() || patch[DIRECTIVE] == "delete" => drop(target.remove(name)),
        (None | Some(Value::Array(_)), Some(key)) => {
            let list = target.entry(name).or_insert(Value::Null);
            let (present, patches) = (list.as_array_mut().map(std::mem::take), patch.map_or(&[][..], items));
            *list = KeyedList { name, of: inner, key }.merge(present, patches, order.map(items))?.into();
        }
        (Some(patch), _) if field.is_some_and(|field| field.is_replaced) => {
            drop(target.insert(name.into(), patch.clone()))
        }
        (Some(patch), _) => merge(inner, target.entry(name).or_insert(Value::Null), patch)?,
        (None, None) => {}
    }
    Ok(())
}

/// A list whose elements are patched individually. Several of them can have the same key.
struct KeyedList<'a> {
    name: &'a str,
    of: Option<&'a Type>,
    /// The field that identifies an element. Empty for strings.
    key: &'a str,
}

impl KeyedList<'_> {
    fn merge(&self, present: Option<Vec<Value>>, patches: &[Value], order: Option<&[Value]>) -> Result<Vec<Value>> {
        let with = |directive: &'static str| patches.iter().filter(move |patch| patch[DIRECTIVE] == directive);
        let changes = || patches.iter().filter(|patch| patch[DIRECTIVE].is_null());
        let present = present.filter(|_| with("replace").next().is_none());
        let (is_new, mut list) = (present.is_none(), present.unwrap_or_default());
        let Self { name, key, .. } = *self;
        if !is_new && !key.is_empty() && patches.iter().chain(&list).any(|item| item.get(key).is_none()) {
            return Err(ApiError::bad_request(format!(
                "an item of {name} does not contain declared merge key: {key}; add it, or use a merge patch"
            )));
        }
        let (old_count, mut seen) = (list.len(), HashSet::new());
        let deleted: HashSet<String> = with("delete").map(|patch| self.id(patch)).collect();
        let is_set = key.is_empty() && !patches.is_empty();
        list.retain(|item| !deleted.contains(&self.id(item)) && (!is_set || seen.insert(self.id(item))));

        let (kept_count, mut places) = (list.len(), self.places(&list));
        for patch in changes() {
            // A new list is stored as it was sent.
            let place = if is_new { list.len() } else { *places.entry(self.id(patch)).or_insert(list.len()) };
            list.resize(list.len().max(place + 1), Value::Null);
            merge(self.of, &mut list[place], patch)?;
        }
        if !is_new {
            list = self.arrange(list, &self.places(changes()), &places, kept_count);
        }
        // For an explicit order, Kubernetes counts as many new elements as old ones as the patch has deleted.
        Ok(order.into_iter().fold(list, |list, order| self.arrange(list, &self.places(order), &places, old_count)))
    }

    /// Sorts the elements that have ranks. The others stay before the old elements that they were before.
    fn arrange(&self, list: Vec<Value>, ranks: &Places, places: &Places, old_count: usize) -> Vec<Value> {
        let place = |item: &Value| places.get(&self.id(item)).filter(|place| **place < old_count);
        let (mut ranked, mut others): (Vec<_>, Vec<_>) =
            list.into_iter().partition(|item| ranks.contains_key(&self.id(item)));
        ranked.sort_by_cached_key(|item| ranks.get(&self.id(item)));
        others.sort_by_cached_key(|item| places.get(&self.id(item)));
        let (mut merged, mut others) = (Vec::new(), others.into_iter().peekable());
        for item in ranked {
            merged.extend(std::iter::from_fn(|| others.next_if(|other| place(other) < place(&item))));
            merged.push(item);
        }
        merged.extend(others);
        merged
    }

    fn places<'v>(&self, list: impl IntoIterator<Item = &'v Value>) -> Places {
        let mut places = Places::new();
        for (place, item) in list.into_iter().enumerate() {
            places.entry(self.id(item)).or_insert(place);
        }
        places
    }

    fn id(&self, item: &Value) -> String {
        if self.key.is_empty() { item.to_string() } else { item[self.key].to_string() }
    }
}

/// The index of the first element with each key.
type Places = HashMap<String, usize>;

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
        )
        .unwrap();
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
        merge(Type::find("v1", "Pod"), &mut pod, &json!({"spec": {"containers": [container]}})).unwrap();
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
        )
        .unwrap();
        assert_eq!(object, json!({"data": {"y": "2"}, "secrets": [{"name": "b"}], "other": [2]}));
    }
}
