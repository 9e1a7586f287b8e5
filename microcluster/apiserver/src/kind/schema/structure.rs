//! Checks that sets and map lists have no duplicates, and that embedded resources are complete.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use super::node::{List, Node};
use crate::kind::metadata::{self, wrong_types};
use crate::wire::field_error::ERRORS_MAX;
use crate::wire::field_path::Path;
use crate::wire::object::{items, name, text};
use crate::wire::validation::{is_dns_label, is_qualified_name};
use crate::{Cause, FieldError};

/// What is wrong with an object, unless its former state was wrong in such a way too: then a request may change other
/// parts.
pub(super) fn new_errors(root: &Node, new: &Value, old: Option<&Value>) -> Vec<FieldError> {
    let (mut errors, mut former) = (Vec::new(), Vec::new());
    check(root, new, &Path::Root, &mut errors);
    if let Some(old) = old.filter(|_| !errors.is_empty()) {
        check(root, old, &Path::Root, &mut former);
    }
    if former.is_empty() { errors } else { Vec::new() }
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
            let message = format!("Duplicate value: {:.200}", shown.to_string());
            errors.push(Path::Index(path, index).error(Cause::Duplicate, message));
        }
    }
}

/// An object within an object has a type and a valid name.
fn check_embedded(fields: &Map<String, Value>, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    for name in ["apiVersion", "kind"] {
        let path = Path::Field(path, name);
        match fields.get(name) {
            Some(Value::String(text)) if !text.is_empty() => {
                let is_kind = text.bytes().all(|next| next.is_ascii_alphanumeric() || next == b'-');
                if name == "kind" && !is_kind {
                    errors.push(path.error(Cause::Invalid, "must consist of letters, digits and '-'"));
                } else if text.matches('/').count() > 1 {
                    errors.push(path.error(Cause::Invalid, "must be VERSION or GROUP/VERSION"));
                }
            }
            None | Some(Value::String(_)) => errors.push(path.error(Cause::Required, "is missing")),
            Some(_) => errors.push(path.error(Cause::TypeInvalid, "must be of type string")),
        }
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
    errors.extend(metadata::check(&object, true).into_iter().map(|error| {
        let field = error.field.strip_prefix("metadata.").unwrap_or(&error.field);
        Path::Field(path, field).error(error.cause, error.message.as_str())
    }));
    let namespace = text(value, "/namespace");
    let is_finalizer = |name: &Value| name.as_str().is_some_and(is_qualified_name);
    let faults = [
        ("finalizers", items(&value["finalizers"]).iter().all(is_finalizer), "must be qualified names"),
        ("generateName", !text(value, "/generateName").contains(['/', '%']), "may not contain '/' or '%'"),
        ("generation", value["generation"].as_i64().unwrap_or_default() >= 0, "must not be negative"),
        ("namespace", namespace.is_empty() || is_dns_label(namespace), "must be a lowercase RFC 1123 label"),
    ];
    for (field, _, message) in faults.into_iter().filter(|(_, is_valid, _)| !is_valid) {
        errors.push(Path::Field(path, field).error(Cause::Invalid, message));
    }
}
