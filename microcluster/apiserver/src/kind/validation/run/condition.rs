//! Evaluates the keywords other than CEL rules, and words the errors in the style of Kubernetes.

use std::collections::HashSet;

use microcluster_rules::formats::quantity_nanos;
use serde_json::Value;

use crate::kind::validation::{Condition, Relation, Test};
use crate::wire::field_path::Path;
use crate::wire::name_syntax::{reject, supported_values};
use crate::wire::object::items;
use crate::{Cause, FieldError};

const NANOS: i128 = 1_000_000_000;

/// Whether a value meets a condition. A condition for another JSON type holds.
pub(super) fn holds(condition: &Condition, value: &Value, old: &Value) -> bool {
    match condition {
        Condition::Required => !value.is_null() && value != "",
        Condition::Forbidden => value.is_null(),
        Condition::Enum(choices) => choices.contains(value),
        Condition::Pattern(pattern) => value.as_str().is_none_or(|text| pattern.is_match(text)),
        Condition::Format(is_valid) => value.as_str().is_none_or(is_valid),
        Condition::Bound { relation, limit, is_quantity } => {
            let quantity = value.as_str().filter(|_| *is_quantity).and_then(quantity_nanos);
            let limit = i128::from(*limit) * NANOS;
            quantity.or(value.as_i64().map(|number| i128::from(number) * NANOS)).is_none_or(|nanos| match relation {
                Relation::AtLeast => nanos >= limit,
                Relation::Above => nanos > limit,
                Relation::AtMost => nanos <= limit,
            })
        }
        Condition::MaxSize(size) => value.as_str().map_or(items(value).len(), str::len) <= *size,
        Condition::Choice { fields, is_required } => {
            let count = fields.iter().filter(|field| value.get(field).is_some()).count();
            count == 1 || (count == 0 && !is_required)
        }
        Condition::Immutable(paths) => is_same_except(value, old, &paths.iter().map(Vec::as_slice).collect::<Vec<_>>()),
        // The caller evaluates these.
        Condition::Unique(_) | Condition::Rule(_) => true,
    }
}

/// The index of each item that repeats an earlier one, and the value of its first field.
pub(super) fn repeated<'a>(list: &'a [Value], fields: &[String]) -> Vec<(usize, &'a Value)> {
    let first = |item: &'a Value| fields.first().map_or(item, |field| &item[field]);
    let key = |item: &'a Value| (first(item), fields.iter().skip(1).map(|field| &item[field]).collect::<Vec<_>>());
    let mut seen = HashSet::new();
    let keyed = list.iter().enumerate().filter(|(_, item)| list.len() > 1 && !first(item).is_null());
    keyed.filter(|(_, item)| !seen.insert(key(item))).map(|(index, item)| (index, first(item))).collect()
}

/// Compares two values, except at the paths. On the way to a path, a missing object equals an empty one.
fn is_same_except(new: &Value, old: &Value, paths: &[&[String]]) -> bool {
    if new == old || paths.iter().any(|path| path.is_empty()) {
        return true;
    }
    let below = |name: &str| -> Vec<&[String]> {
        paths
            .iter()
            .filter_map(|path| path.split_first())
            .filter(|(step, _)| *step == name)
            .map(|(_, rest)| rest)
            .collect()
    };
    match (new, old) {
        _ if paths.is_empty() => false,
        (Value::Array(new), Value::Array(old)) => {
            new.len() == old.len() && new.iter().zip(old).all(|(new, old)| is_same_except(new, old, &below("*")))
        }
        (Value::Object(_) | Value::Null, Value::Object(_) | Value::Null) => {
            let mut names = [new, old].into_iter().filter_map(Value::as_object).flat_map(|fields| fields.keys());
            names.all(|name| is_same_except(&new[name], &old[name], &below(name)))
        }
        _ => false,
    }
}

pub(super) fn error(test: &Test, value: &Value, path: &Path<'_>) -> FieldError {
    let (cause, detail) = standard_error(&test.condition, value);
    let is_scalar = value.is_string() || value.is_number() || value.is_boolean();
    reject(path, test.cause.unwrap_or(cause), is_scalar.then_some(value), test.message.as_ref().unwrap_or(&detail))
}

fn standard_error(condition: &Condition, value: &Value) -> (Cause, String) {
    match condition {
        Condition::Required => (Cause::Required, String::new()),
        Condition::Forbidden => (Cause::Forbidden, String::new()),
        Condition::Unique(_) => (Cause::Duplicate, String::new()),
        Condition::Pattern(_) | Condition::Format(_) | Condition::Rule(_) => (Cause::Invalid, String::new()),
        Condition::Immutable(_) => (Cause::Invalid, "field is immutable".into()),
        Condition::Enum(choices) => (Cause::NotSupported, supported_values(choices.iter().cloned())),
        Condition::Bound { relation, limit, .. } => {
            let relation = match relation {
                Relation::AtLeast => "greater than or equal to",
                Relation::Above => "greater than",
                Relation::AtMost => "less than or equal to",
            };
            (Cause::Invalid, format!("must be {relation} {limit}"))
        }
        Condition::MaxSize(size) if value.is_string() => (Cause::TooLong, format!("may not be more than {size} bytes")),
        Condition::MaxSize(size) => (Cause::TooMany, format!("must have at most {size} items")),
        Condition::Choice { fields, .. } => {
            let set: Vec<&str> = fields.iter().map(String::as_str).filter(|field| value.get(field).is_some()).collect();
            match set.is_empty() {
                true => (Cause::Required, format!("must specify one of {}", fields.join(", "))),
                false => (Cause::Forbidden, format!("may specify only one of {}", set.join(", "))),
            }
        }
    }
}
