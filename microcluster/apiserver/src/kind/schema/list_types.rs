//! Checks that sets and map lists have no duplicates, and that embedded resources are complete.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use super::node::{List, Node};
use crate::kind::metadata_validation::{self, wrong_types};
use crate::wire::field_error::ERRORS_MAX;
use crate::wire::field_path::Path;
use crate::wire::name_syntax::{DNS_1035_LABEL, DNS_LABEL, MIXED_CASE, is_dns_label, path_segment_fault, reject};
use crate::wire::object::{name, text};
use crate::{Cause, FieldError};

/// What is wrong with an object, unless its former state was wrong in such a way too: then a request may change other
/// parts.
pub(super) fn new_errors(root: &Node, new: &Value, old: Option<&Value>) -> Vec<FieldError> {
    let (mut errors, mut previous) = (Vec::new(), Vec::new());
    check(root, new, &Path::Root, &mut errors);
    if let Some(old) = old.filter(|_| !errors.is_empty()) {
        check(root, old, &Path::Root, &mut previous);
    }
    if previous.is_empty() { errors } else { Vec::new() }
}

pub(super) fn check(node: &Node, value: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    if !node.has_structure || errors.len() >= ERRORS_MAX {
        return;
    }
    match value {
        Value::Object(fields) => {
            if node.embedded {
                check_embedded(fields, path, errors);
            }
            for (name, value) in fields {
                match (node.properties.get(name), node.field(name)) {
                    (Some(node), _) => check(node, value, &Path::Field(path, name), errors),
                    (None, Some(node)) => check(node, value, &Path::Key(path, name), errors),
                    (None, None) => {}
                }
            }
        }
        Value::Array(items) => {
            match &node.list {
                List::Atomic => {}
                List::Set => check_duplicates(items, None, path, errors),
                List::Map(keys) => check_duplicates(items, Some(keys), path, errors),
            }
            if let Some(node) = &node.items {
                for (index, item) in items.iter().enumerate() {
                    check(node, item, &Path::Index(path, index), errors);
                }
            }
        }
        _ => {}
    }
}

/// The values that tell an element apart, as one text. `None` for an element that is no object: its type is wrong.
pub(super) fn key(item: &Value, keys: &[String]) -> Option<String> {
    let fields = item.as_object()?;
    let values = keys.iter().map(|key| fields.get(key).map_or("-".into(), Value::to_string));
    Some(values.collect::<Vec<_>>().join(","))
}

/// Reports the second of several equal elements. `keys` are the fields that count, or `None` for the whole element.
fn check_duplicates(items: &[Value], keys: Option<&[String]>, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    if items.len() < 2 {
        return;
    }
    let mut known = BTreeMap::new();
    for (index, item) in items.iter().enumerate() {
        let Some(key) = keys.map_or_else(|| Some(item.to_string()), |keys| key(item, keys)) else { continue };
        let count = known.entry(key).and_modify(|count| *count += 1).or_insert(1);
        if *count == 2 {
            let of_keys = |keys: &[String]| keys.iter().map(|key| (key.clone(), item[key].clone())).collect();
            let shown: Value = keys.map_or_else(|| item.clone(), of_keys);
            errors.push(reject(Path::Index(path, index), Cause::Duplicate, &shown, ""));
        }
    }
}

/// An object within an object has a type and a valid name.
fn check_embedded(fields: &Map<String, Value>, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    for name in ["apiVersion", "kind"] {
        let value = fields.get(name);
        let (cause, detail) = match value.map_or(Some(""), Value::as_str) {
            None => (Cause::TypeInvalid, "must be a string".into()),
            Some("") => (Cause::Required, String::new()),
            Some(kind) if name == "kind" && !kind.bytes().all(|next| next.is_ascii_alphanumeric() || next == b'-') => {
                (Cause::Invalid, format!("{MIXED_CASE}{DNS_1035_LABEL}"))
            }
            Some(text) if text.matches('/').count() > 1 => {
                (Cause::Invalid, format!("unexpected GroupVersion string: {text:.100}"))
            }
            Some(_) => continue,
        };
        errors.push(reject(Path::Field(path, name), cause, value, &detail));
    }
    if let Some(metadata) = fields.get("metadata") {
        check_metadata(metadata, &Path::Field(path, "metadata"), errors);
    }
}

/// The metadata of an embedded resource needs no name, and its name only has to fit into a URL.
pub(super) fn check_metadata(value: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    let Value::Object(fields) = value else {
        return errors.push(path.error(Cause::TypeInvalid, "must be of type object"));
    };
    let before = errors.len();
    errors.extend(
        wrong_types(fields).map(|name| Path::Field(path, name).error(Cause::TypeInvalid, "has the wrong type")),
    );
    if errors.len() > before {
        return;
    }
    let mut object = json!({"metadata": value});
    if name(&object).is_empty() {
        object["metadata"]["name"] = "unnamed".into();
    }
    let faults = metadata_validation::check(&object, true)
        .into_iter()
        .chain(metadata_validation::check_finalizers(&object, None));
    errors.extend(faults.map(|error| {
        let field = error.field.strip_prefix("metadata.").unwrap_or(&error.field);
        Path::Field(path, field).error(error.cause, error.message.as_str())
    }));
    let (namespace, generation) = (text(value, "/namespace"), value["generation"].as_i64().unwrap_or_default());
    let faults = [
        ("generateName", path_segment_fault(text(value, "/generateName"))),
        ("generation", (generation < 0).then_some("must be greater than or equal to 0")),
        ("namespace", (!namespace.is_empty() && !is_dns_label(namespace)).then_some(DNS_LABEL)),
    ];
    for (field, fault) in faults {
        errors.extend(fault.map(|detail| reject(Path::Field(path, field), Cause::Invalid, &value[field], detail)));
    }
}
