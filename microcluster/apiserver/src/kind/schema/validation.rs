//! Validates the types and constraints of values.

use serde_json::{Map, Number, Value};

use super::node::{Bound, Limits, Node, SchemaType, Sizes, is_whole};
use super::old_values::{OldItems, is_unchanged};
use crate::wire::field_error::ERRORS_MAX;
use crate::wire::field_path::Path;
use crate::wire::name_syntax::{reject, supported_values};
use crate::{Cause, FieldError};

/// The field of an error about `allOf`, `anyOf`, `oneOf` or `not`. Kubernetes names the field only in the message.
pub(super) const NO_FIELD: &str = "<nil>";
/// The most values that an error lists.
const CHOICES_SHOWN_MAX: usize = 20;
/// The most characters of a rejected value that an error repeats.
const SENT_SHOWN_MAX: usize = 100;

/// Adds what is wrong with a value. What is still the same as the former value `old` is not wrong.
pub(super) fn check(node: &Node, value: &Value, old: Option<&Value>, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    let before = errors.len();
    if before >= ERRORS_MAX {
        return;
    }
    check_all(node, value, old, path, errors);
    if errors.len() > before && old.is_some_and(|old| is_unchanged(node, value, old)) {
        errors.truncate(before);
    }
}

fn check_all(node: &Node, value: &Value, old: Option<&Value>, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    if let Some(wanted) = rejected_type(node, value) {
        let found = SchemaType::name_of(value);
        let message = format!("Invalid value: {found:?}: {} in body must be of type {wanted}: {found:?}", path.shown());
        errors.push(path.error(Cause::TypeInvalid, message));
        return;
    }
    if let Some(limits) = &node.limits {
        check_limits(limits, value, path, errors);
    }
    match value {
        Value::Object(fields) => {
            for (name, value) in fields {
                if let Some(node) = node.field(name) {
                    // The stored object has the type of the request only by conversion.
                    let is_type = matches!(path, Path::Root) && (name == "apiVersion" || name == "kind");
                    let old = old.and_then(|old| old.get(name)).filter(|_| !is_type);
                    check(node, value, old, &Path::Field(path, name), errors);
                }
            }
        }
        Value::Array(items) => {
            if let Some(item_node) = &node.items {
                let previous = OldItems::new(&node.list, old);
                for (index, item) in items.iter().enumerate() {
                    check(item_node, item, previous.find(item), &Path::Index(path, index), errors);
                }
            }
        }
        _ => {}
    }
}

/// The type that the value should have, if it has another one.
fn rejected_type(node: &Node, value: &Value) -> Option<&'static str> {
    if node.nullable && value.is_null() {
        return None;
    }
    if node.int_or_string {
        return (!is_whole(value) && !value.is_string()).then_some("integer,string");
    }
    node.kind.filter(|kind| !kind.takes(value)).map(SchemaType::name)
}

fn check_limits(limits: &Limits, value: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    if let Some(choices) = limits.choices.as_ref().filter(|choices| !choices.has(value)) {
        let text = |choice: &Value| choice.as_str().map_or_else(|| choice.to_string(), Into::into);
        let mut detail = supported_values(choices.all.iter().take(CHOICES_SHOWN_MAX).map(text));
        if choices.all.len() > CHOICES_SHOWN_MAX {
            detail += &format!(", and {} more", choices.all.len() - CHOICES_SHOWN_MAX);
        }
        errors.push(reject(path, Cause::NotSupported, value, &detail));
    }
    let actual = match value {
        Value::String(text) => text_error(limits, text),
        Value::Number(number) => number_error(limits, number),
        Value::Array(items) => count_error(limits.items, items.len(), "items"),
        Value::Object(fields) => {
            check_required(limits, fields, path, errors);
            count_error(limits.properties, fields.len(), "properties")
        }
        Value::Null | Value::Bool(_) => None,
    };
    // The tests of operators compare these texts with those of Kubernetes.
    errors.extend(actual.map(|(cause, message)| match cause {
        Cause::TooLong | Cause::TooMany => path.error(cause, message),
        _ => path.error(cause, format!("Invalid value: {}: {path} in body {message}", shown_value(value))),
    }));
    check_alternatives(limits, value, path, errors);
}

/// The beginning of a value for a message, and the size in place of a list or a map.
fn shown_value(value: &Value) -> String {
    match value {
        Value::String(text) => Value::from(text.chars().take(SENT_SHOWN_MAX).collect::<String>()).to_string(),
        Value::Array(items) => items.len().to_string(),
        Value::Object(fields) => fields.len().to_string(),
        _ => value.to_string(),
    }
}

fn check_required(limits: &Limits, fields: &Map<String, Value>, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    let missing = limits.required.iter().filter(|name| !fields.contains_key(*name)).take(ERRORS_MAX);
    errors.extend(missing.map(|name| Path::Field(path, name).error(Cause::Required, "Required value")));
}

/// The first thing that is wrong with a text.
fn text_error(limits: &Limits, text: &str) -> Option<(Cause, String)> {
    let length = limits.length;
    if length.least.is_some() || length.most.is_some() {
        let characters = i64::try_from(text.chars().count()).unwrap_or(i64::MAX);
        if let Some(most) = length.most.filter(|most| characters > *most) {
            return Some((Cause::TooLong, format!("Too long: may not be more than {most} byte{}", plural(most))));
        }
        if let Some(least) = length.least.filter(|least| characters < *least) {
            return Some((Cause::Invalid, format!("should be at least {least} chars long")));
        }
    }
    if let Some((pattern, compiled)) = &limits.pattern
        && !compiled.is_match(text)
    {
        return Some((Cause::Invalid, format!("should match '{pattern}'")));
    }
    let format = limits.format.as_ref()?;
    let invalid = format.is_valid.is_some_and(|is_valid| !is_valid(text));
    invalid.then(|| (Cause::TypeInvalid, format!("must be of type {}: {}", format.name, shown_value(&text.into()))))
}

/// The first thing that is wrong with a number.
fn number_error(limits: &Limits, number: &Number) -> Option<(Cause, String)> {
    let value = number.as_f64()?;
    let is_int32 = limits.format.as_ref().is_some_and(|format| format.name == "int32");
    if is_int32 && !(f64::from(i32::MIN)..=f64::from(i32::MAX)).contains(&value) {
        return Some((Cause::Invalid, "must fit into 32 bits".into()));
    }
    let beyond = |bound: Bound, beyond: bool| beyond || bound.exclusive && value == bound.value;
    if let Some(bound) = limits.maximum.filter(|bound| beyond(*bound, value > bound.value)) {
        let (text, limit) = (if bound.exclusive { "less than" } else { "less than or equal to" }, bound.value);
        return Some((Cause::Invalid, format!("should be {text} {limit}")));
    }
    if let Some(bound) = limits.minimum.filter(|bound| beyond(*bound, value < bound.value)) {
        let (text, limit) = (if bound.exclusive { "greater than" } else { "greater than or equal to" }, bound.value);
        return Some((Cause::Invalid, format!("should be {text} {limit}")));
    }
    let factor = limits.multiple_of?;
    let quotient = value / factor;
    let is_multiple = (quotient - quotient.round()).abs() < 1e-9;
    (!is_multiple).then(|| (Cause::Invalid, format!("should be a multiple of {factor}")))
}

fn count_error(sizes: Sizes, size: usize, unit: &str) -> Option<(Cause, String)> {
    let size = i64::try_from(size).unwrap_or(i64::MAX);
    if let Some(most) = sizes.most.filter(|most| size > *most) {
        return Some((Cause::TooMany, format!("Too many: {size}: must have at most {most} item{}", plural(most))));
    }
    let least = sizes.least.filter(|least| size < *least)?;
    Some((Cause::Invalid, format!("should have at least {least} {unit}")))
}

fn plural(count: i64) -> &'static str {
    if count == 1 { "" } else { "s" }
}

fn check_alternatives(limits: &Limits, value: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    let summary = |fault: &str| {
        FieldError::new(NO_FIELD, Cause::Invalid, format!("Invalid value: \"\": {:?} {fault}", path.shown()))
    };
    let mut valid = 0;
    for node in &limits.all_of {
        let before = errors.len();
        check(node, value, None, path, errors);
        valid += usize::from(errors.len() == before);
    }
    if valid < limits.all_of.len() {
        let none = if valid == 0 { ". None validated" } else { "" };
        errors.push(summary(&format!("must validate all the schemas (allOf){none}")));
    }
    let (_, nearest) = compare(&limits.any_of, value, path);
    if !nearest.is_empty() {
        errors.push(summary("must validate at least one schema (anyOf)"));
        errors.extend(nearest);
    }
    let (valid, nearest) = compare(&limits.one_of, value, path);
    if valid > 1 || !nearest.is_empty() {
        let found = if valid == 0 { "none valid".into() } else { format!("{valid} valid alternatives") };
        errors.push(summary(&format!("must validate one and only one schema (oneOf). Found {found}")));
        errors.extend(nearest);
    }
    if compare(limits.not.as_slice(), value, path).0 > 0 {
        errors.push(summary("must not validate the schema (not)"));
    }
}

/// How many alternatives the value fits, and if it fits none, what the nearest one asks for.
fn compare(alternatives: &[Node], value: &Value, path: &Path<'_>) -> (usize, Vec<FieldError>) {
    let mut valid = 0;
    let mut nearest: Option<Vec<FieldError>> = None;
    // An alternative whose fields are all there is nearer than one without some of them.
    let distance = |errors: &[FieldError]| (errors.iter().any(|error| error.cause == Cause::Required), errors.len());
    for node in alternatives {
        let mut errors = Vec::new();
        check(node, value, None, path, &mut errors);
        valid += usize::from(errors.is_empty());
        if nearest.as_ref().is_none_or(|nearest| distance(&errors) < distance(nearest)) {
            nearest = Some(errors);
        }
    }
    (valid, nearest.unwrap_or_default())
}
