//! JSON Merge Patch (RFC 7396) and JSON Patch (RFC 6902).
//!
//! Like Kubernetes, and unlike the RFC, an operation may replace a missing field, and a missing field equals `null`.
//! Clients rely on both.

use serde_json::Value;

use crate::wire::nesting_limit::{DEPTH_MAX, TOO_DEEP, is_within};
use crate::wire::object::as_map;

/// The largest number of operations in a patch.
pub(crate) const OPERATIONS_MAX: usize = 10_000;
/// The largest sum of what the `copy` operations of a patch add, in bytes of JSON. Without a limit a short patch could
/// double a value again and again.
const COPIED_MAX: usize = 3 << 20;
/// The most work of all operations of a patch: values that they look at, and list elements that make space for others.
const WORK_MAX: usize = 10_000_000;
/// The number of moved list elements that cost as much as visiting one value.
const MOVED_TOGETHER: usize = 16;

/// Why a patch cannot be applied.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("operation {index} of the patch, {name:?} on {path:?}: {reason}")]
pub(crate) struct PatchError {
    /// Counted from 0.
    index: usize,
    name: String,
    path: String,
    reason: &'static str,
}

impl PatchError {
    /// Whether an operation `test` has stopped the patch.
    pub fn is_of_test(&self) -> bool {
        self.name == "test"
    }
}

/// Sets the fields of the patch, and removes those that are `null` in it.
pub(crate) fn merge(target: &mut Value, patch: &Value) {
    let Value::Object(patch) = patch else {
        // Unlike the RFC, Kubernetes also drops the `null` fields of list items.
        *target = patch.as_array().map_or_else(|| patch.clone(), |items| vec![Value::Null; items.len()].into());
        let items = target.as_array_mut().into_iter().flatten().zip(patch.as_array().into_iter().flatten());
        items.for_each(|(item, patch)| merge(item, patch));
        return;
    };
    let target = as_map(target);
    for (field, value) in patch {
        match value {
            Value::Null => drop(target.remove(field)),
            value => merge(target.entry(field).or_insert(Value::Null), value),
        }
    }
}

/// Applies the operations in their order. After an error the target may be changed in part.
pub(crate) fn apply(target: &mut Value, operations: &[Value]) -> Result<(), PatchError> {
    let (mut copied, mut work_left) = (0, WORK_MAX);
    for (index, operation) in operations.iter().enumerate() {
        let text = |field: &str| operation[field].as_str().unwrap_or_default();
        let (name, path) = (text("op"), text("path"));
        let done = match name {
            "add" => add(target, path, operation["value"].clone(), &mut work_left),
            "replace" => replace(target, path, operation["value"].clone(), &mut work_left),
            "remove" => remove(target, path, &mut work_left).map(drop),
            "move" => {
                remove(target, text("from"), &mut work_left).and_then(|value| add(target, path, value, &mut work_left))
            }
            "copy" => match target.pointer(text("from")).cloned() {
                None => Err("the path in from does not exist"),
                Some(value) => {
                    copied += value.to_string().len();
                    match copied > COPIED_MAX {
                        true => Err("the copies are too large"),
                        false => add(target, path, value, &mut work_left),
                    }
                }
            },
            "test" => test(target, path, &operation["value"]),
            _ => Err("the operation is unknown"),
        };
        done.map_err(|reason| PatchError { index, name: name.into(), path: path.into(), reason })?;
    }
    Ok(())
}

/// Checks a value before it gets its place, because several operations could nest values without an end.
fn check(path: &str, value: &Value, work_left: &mut usize) -> Result<(), &'static str> {
    let levels_left = DEPTH_MAX.checked_sub(path.matches('/').count()).ok_or(TOO_DEEP)?;
    match is_within(value, levels_left, work_left) {
        true => Ok(()),
        false if *work_left == 0 => Err(TOO_MUCH),
        false => Err(TOO_DEEP),
    }
}

const TOO_MUCH: &str = "the patch is too expensive to apply; replace the whole list or object instead";

/// Notes that the elements of a list from an index on move by one place.
fn shift(list: &[Value], index: usize, work_left: &mut usize) -> Result<(), &'static str> {
    *work_left = work_left.checked_sub((list.len() - index) / MOVED_TOGETHER).ok_or(TOO_MUCH)?;
    Ok(())
}

fn add(target: &mut Value, path: &str, value: Value, work_left: &mut usize) -> Result<(), &'static str> {
    check(path, &value, work_left)?;
    match parent(target, path)? {
        (Value::Object(map), key) => drop(map.insert(key, value)),
        (Value::Array(list), key) if key == "-" => list.push(value),
        (Value::Array(list), key) => {
            let index = index(&key).filter(|index| *index <= list.len()).ok_or("the index is out of range")?;
            shift(list, index, work_left)?;
            list.insert(index, value);
        }
        _ => return Err("the parent is neither a map nor a list"),
    }
    Ok(())
}

fn replace(target: &mut Value, path: &str, value: Value, work_left: &mut usize) -> Result<(), &'static str> {
    check(path, &value, work_left)?;
    if path.is_empty() {
        *target = value;
        return Ok(());
    }
    match parent(target, path)? {
        (Value::Object(map), key) => drop(map.insert(key, value)),
        (Value::Array(list), key) => {
            *index(&key).and_then(|index| list.get_mut(index)).ok_or("the list has no such item")? = value;
        }
        _ => return Err("the parent is neither a map nor a list"),
    }
    Ok(())
}

fn remove(target: &mut Value, path: &str, work_left: &mut usize) -> Result<Value, &'static str> {
    match parent(target, path)? {
        (Value::Object(map), key) => map.remove(&key).ok_or("there is no such field"),
        (Value::Array(list), key) => {
            let index = index(&key).filter(|index| *index < list.len()).ok_or("the list has no such item")?;
            shift(list, index, work_left)?;
            Ok(list.remove(index))
        }
        _ => Err("the parent is neither a map nor a list"),
    }
}

fn test(target: &mut Value, path: &str, expected: &Value) -> Result<(), &'static str> {
    let is_equal = match target.pointer(path) {
        Some(actual) => actual == expected,
        None => expected.is_null() && matches!(parent(target, path), Ok((Value::Object(_), _))),
    };
    if is_equal { Ok(()) } else { Err("the value does not match") }
}

/// The value that has the last segment of the path, and that segment.
fn parent<'a>(target: &'a mut Value, path: &str) -> Result<(&'a mut Value, String), &'static str> {
    let (parent, key) = path.rsplit_once('/').ok_or("the path must start with a slash")?;
    let parent = target.pointer_mut(parent).ok_or("the parent of the path does not exist")?;
    Ok((parent, key.replace("~1", "/").replace("~0", "~")))
}

/// An index without a sign and leading zeros.
fn index(key: &str) -> Option<usize> {
    let is_plain = key == "0" || !key.starts_with(['0', '+']);
    key.parse().ok().filter(|_| is_plain)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_merge_patch_sets_and_removes_fields() {
        let mut target = json!({"a": {"b": 1, "c": [1]}, "d": "x"});
        merge(&mut target, &json!({"a": {"b": null, "c": [2], "e": {"f": null, "g": 1}}, "d": {"h": 1}}));
        assert_eq!(target, json!({"a": {"c": [2], "e": {"g": 1}}, "d": {"h": 1}}));
    }

    #[test]
    fn operations_change_maps_and_lists() {
        let mut target = json!({"m": {"a/b": 1}, "l": [1, 2]});
        let operations = json!([
            {"op": "test", "path": "/m/none", "value": null},
            {"op": "move", "from": "/m/a~1b", "path": "/m/c"},
            {"op": "copy", "from": "/m/c", "path": "/l/0"},
            {"op": "add", "path": "/l/-", "value": 3},
            {"op": "remove", "path": "/l/1"},
            {"op": "replace", "path": "/new", "value": true},
        ]);
        apply(&mut target, operations.as_array().unwrap()).unwrap();
        assert_eq!(target, json!({"m": {"c": 1}, "l": [1, 2, 3], "new": true}));
    }

    #[test]
    fn an_error_names_its_operation() {
        for operation in [
            json!({"op": "remove", "path": "/none"}),
            json!({"op": "add", "path": "/l/5", "value": 1}),
            json!({"op": "add", "path": "/none/x", "value": 1}),
            json!({"op": "add", "path": "l", "value": 1}),
            json!({"op": "test", "path": "/l/0", "value": null}),
            json!({"op": "increase", "path": "/l"}),
            json!(5),
        ] {
            let error = apply(&mut json!({"l": []}), std::slice::from_ref(&operation)).unwrap_err();
            assert!(error.to_string().starts_with("operation 0 "), "{operation}: {error}");
        }
    }

    #[test]
    fn copies_have_a_limit() {
        let mut target = json!({"l": ["x".repeat(1000)]});
        let double = json!({"op": "copy", "from": "/l", "path": "/l/-"});
        assert!(apply(&mut target, &vec![double; 40]).is_err());
    }

    #[test]
    fn operations_nest_values_up_to_a_limit() {
        let path = |levels: usize| format!("/x{}", "/a".repeat(levels));
        // Each copy doubles the depth.
        let copies: Vec<Value> =
            (0..14).map(|power| json!({"op": "copy", "from": "/x", "path": path(1 << power)})).collect();
        let mut target = json!({"x": {"a": {}}});
        let rejected = apply(&mut target, &copies).unwrap_err();
        assert!(rejected.to_string().contains(TOO_DEEP), "{rejected}");
        // Each move adds one level, with a short path.
        let mut target: Value = (0..300).map(|number| (format!("m{number}"), json!({}))).collect();
        let moves: Vec<Value> = (1..300)
            .map(|number| json!({"op": "move", "from": format!("/m{}", number - 1), "path": format!("/m{number}/x")}))
            .collect();
        assert!(apply(&mut target, &moves).unwrap_err().to_string().contains(TOO_DEEP));
    }

    #[test]
    fn operations_have_a_limit_on_their_work() {
        let mut target = json!({"l": vec![1; 400_000], "m": {}});
        let insert = json!({"op": "add", "path": "/l/0", "value": 0});
        assert!(apply(&mut target, &vec![insert.clone(); 100]).is_ok());
        assert!(apply(&mut target, &vec![insert; 9_990]).unwrap_err().to_string().contains(TOO_MUCH));
        let there = json!({"op": "move", "from": "/l", "path": "/m/l"});
        let back = json!({"op": "move", "from": "/m/l", "path": "/l"});
        let moves: Vec<Value> = [there, back].iter().cycle().take(2_000).cloned().collect();
        assert!(apply(&mut target, &moves).unwrap_err().to_string().contains(TOO_MUCH));
    }
}
