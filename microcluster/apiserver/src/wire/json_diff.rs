//! Applies the changes made to a typed value to the JSON that it was parsed from.

use serde_json::Value;

use crate::wire::object::as_map;

/// Makes the changes between `before` and `after` in `target`. A list counts as one value.
pub(crate) fn transfer(before: &Value, after: &Value, target: &mut Value) {
    if before == after {
        return;
    }
    let (Value::Object(old), Value::Object(new)) = (before, after) else {
        *target = without_nulls(after);
        return;
    };
    let target = as_map(target);
    for field in old.keys().filter(|field| !new.contains_key(*field)) {
        target.remove(field);
    }
    for (field, value) in new {
        let was = old.get(field).unwrap_or(&Value::Null);
        match value {
            _ if was == value => {}
            Value::Null => drop(target.remove(field)),
            value => transfer(was, value, target.entry(field).or_insert(Value::Null)),
        }
    }
}

/// Types write missing values as `null`, which schemas reject.
pub(crate) fn without_nulls(value: &Value) -> Value {
    match value {
        Value::Object(fields) => {
            let present = fields.iter().filter(|(_, value)| !value.is_null());
            Value::Object(present.map(|(name, value)| (name.clone(), without_nulls(value))).collect())
        }
        Value::Array(items) => items.iter().map(without_nulls).collect(),
        other => other.clone(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn fields_that_the_type_does_not_have_stay() {
        let before = json!({"zone": "a", "disks": null, "tags": [1], "in": {"x": 1, "y": 2}});
        let after = json!({"zone": "a", "disks": 2, "tags": [1, {"t": null}], "in": {"x": 1, "y": null}});
        let mut target = json!({"zone": "a", "other": 5, "tags": [1], "in": {"x": 1, "y": 2, "z": 3}});
        transfer(&before, &after, &mut target);
        let expected = json!({"zone": "a", "disks": 2, "other": 5, "tags": [1, {}], "in": {"x": 1, "z": 3}});
        assert_eq!(target, expected);
    }

    #[test]
    fn a_value_that_did_not_change_stays_as_it_was_written() {
        let mut target = json!({"a": 1});
        transfer(&json!({"a": 1, "b": null}), &json!({"a": 1, "b": null}), &mut target);
        assert_eq!(target, json!({"a": 1}));
    }
}
