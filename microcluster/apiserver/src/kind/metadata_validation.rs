//! Validates object metadata: field types, unknown fields, names and labels.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use crate::wire::api_error::{ApiError, Result};
use crate::wire::name_syntax::{dns_name_fault, label_value_fault, path_segment_fault, qualified_name_fault, reject};
use crate::wire::object::{finalizers, items, map, metadata, text};
use crate::{Cause, FieldError};

/// The largest sum of all keys and values of the annotations, in bytes.
const ANNOTATIONS_MAX: usize = 256 << 10;
/// The longest part of a generated name that the client gives.
const GENERATED_MAX: usize = 58;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Type {
    Text,
    Number,
    Texts,
    TextMap,
    Maps,
}

const FIELDS: [(&str, Type); 15] = [
    ("name", Type::Text),
    ("generateName", Type::Text),
    ("namespace", Type::Text),
    ("selfLink", Type::Text),
    ("uid", Type::Text),
    ("resourceVersion", Type::Text),
    ("generation", Type::Number),
    ("creationTimestamp", Type::Text),
    ("deletionTimestamp", Type::Text),
    ("deletionGracePeriodSeconds", Type::Number),
    ("labels", Type::TextMap),
    ("annotations", Type::TextMap),
    ("ownerReferences", Type::Maps),
    ("finalizers", Type::Texts),
    ("managedFields", Type::Maps),
];

/// Checks the types of the metadata, drops empty fields, and returns the paths of unknown ones, which it drops too.
pub(crate) fn normalize(object: &mut Value) -> Result<Vec<String>> {
    match object.get("metadata") {
        None | Some(Value::Null | Value::Object(_)) => {}
        Some(_) => return Err(ApiError::bad_request("metadata must be an object")),
    }
    let fields = metadata(object);
    // An empty list of managers begins their record again.
    fields.retain(|name, value| !is_empty(value) || (name == "managedFields" && value.is_array()));
    // A label or an annotation without a value in YAML is an empty string.
    let entries = fields.values_mut().filter_map(Value::as_object_mut).flat_map(Map::values_mut);
    entries.filter(|entry| entry.is_null()).for_each(|entry| *entry = "".into());
    for (field, value) in fields.iter() {
        let known = FIELDS.iter().find(|(known, _)| known == field);
        if let Some((_, wanted)) = known
            && !has_type(value, *wanted)
        {
            return Err(ApiError::bad_request(format!("metadata.{field} has the wrong type: {value}")));
        }
    }
    let unknown: Vec<String> = fields.keys().filter(|field| !is_field(field)).cloned().collect();
    fields.retain(|field, _| is_field(field));
    fields.remove("selfLink");
    Ok(unknown.into_iter().map(|field| format!("metadata.{field}")).collect())
}

/// Whether the metadata of objects has a field of this name.
pub(crate) fn is_field(name: &str) -> bool {
    FIELDS.iter().any(|(known, _)| *known == name)
}

/// The fields with a value of a wrong type.
pub(crate) fn wrong_types(metadata: &Map<String, Value>) -> impl Iterator<Item = &'static str> {
    let wrong = |(field, wanted): (&'static str, Type)| {
        let value = metadata.get(field).filter(|value| !value.is_null())?;
        (!has_type(value, wanted)).then_some(field)
    };
    FIELDS.into_iter().filter_map(wrong)
}

/// What is wrong with metadata whose types are right. `has_free_names` says that a name needs not be one of a host.
pub(crate) fn check(object: &Value, has_free_names: bool) -> Vec<FieldError> {
    let (mut errors, name) = (Vec::new(), text(object, "/metadata/name"));
    let mut check_text = |field: &str, text: &str, fault: Option<&str>| {
        errors.extend(fault.map(|detail| reject(field, Cause::Invalid, &json!(text), detail)));
    };
    let fault = match name {
        "" => None,
        _ if !has_free_names => dns_name_fault(name),
        "." => Some("may not be '.'"),
        ".." => Some("may not be '..'"),
        _ => path_segment_fault(name),
    };
    check_text("metadata.name", name, fault);
    let entries = |field: &str| object["metadata"][field].as_object().into_iter().flatten();
    for (key, value) in entries("labels") {
        let value = value.as_str().unwrap_or_default();
        check_text("metadata.labels", key, qualified_name_fault(key).as_deref());
        check_text("metadata.labels", value, label_value_fault(value));
    }
    for (key, _) in entries("annotations") {
        check_text("metadata.annotations", key, qualified_name_fault(&key.to_lowercase()).as_deref());
    }
    let mut report = |field: &str, cause, detail: &str| errors.push(reject(field, cause, None, detail));
    if name.is_empty() {
        report("metadata.name", Cause::Required, "name or generateName is required");
    }
    if has_long_annotations(object) {
        report("metadata.annotations", Cause::TooLong, &format!("may not be more than {ANNOTATIONS_MAX} bytes"));
    }
    let owners = items(&object["metadata"]["ownerReferences"]);
    for (index, owner) in owners.iter().enumerate() {
        for field in ["apiVersion", "kind", "name", "uid"] {
            if owner[field].as_str().is_none_or(str::is_empty) {
                report(&format!("metadata.ownerReferences[{index}].{field}"), Cause::Required, "must not be empty");
            }
        }
    }
    if owners.iter().filter(|owner| owner["controller"] == true).count() > 1 {
        report("metadata.ownerReferences", Cause::Invalid, "Only one reference can have Controller set to true");
    }
    errors
}

/// Checks the names of the finalizers that `old` does not have.
pub(crate) fn check_finalizers(new: &Value, old: Option<&Value>) -> Vec<FieldError> {
    let known: BTreeSet<&str> = old.into_iter().flat_map(finalizers).collect();
    let error = |name| Some(reject("metadata.finalizers", Cause::Invalid, &json!(name), &qualified_name_fault(name)?));
    finalizers(new).into_iter().filter(|name| !known.contains(name)).filter_map(error).collect()
}

pub(crate) fn has_long_annotations(object: &Value) -> bool {
    let annotations = object["metadata"]["annotations"].as_object().into_iter().flatten();
    annotations.map(|(key, value)| key.len() + value.as_str().map_or(0, str::len)).sum::<usize>() > ANNOTATIONS_MAX
}

/// Drops owners that the object names twice, and warns of them.
pub(crate) fn unite_owners(object: &mut Value) -> Option<String> {
    let owners = object.get_mut("metadata")?.get_mut("ownerReferences")?.as_array_mut()?;
    let (mut united, mut repeated) = (Vec::new(), Vec::new());
    for owner in std::mem::take(owners) {
        match united.contains(&owner) {
            true => repeated.push(text(&owner, "/uid").to_owned()),
            false => united.push(owner),
        }
    }
    *owners = united;
    let uids = repeated.join(", ");
    (!repeated.is_empty()).then(|| format!("metadata.ownerReferences contains duplicate entries: {uids}; one is kept"))
}

/// Warnings about values that work, but will make trouble.
pub(crate) fn warnings(object: &Value) -> Vec<String> {
    let is_odd = |name: &&str| !name.contains('/') && !["orphan", "foregroundDeletion"].contains(name);
    let odd = finalizers(object).into_iter().filter(is_odd);
    odd.map(|name| format!("metadata.finalizers: {name:?} has no domain, so it can conflict with others")).collect()
}

/// Replaces `generateName` by a name that is probably free.
pub(crate) fn generate_name(object: &mut Value) {
    let metadata = map(object, "metadata");
    let (name, prefix) = (metadata.get("name"), metadata.get("generateName").and_then(Value::as_str));
    let (None, Some(prefix)) = (name, prefix) else { return };
    // Without vowels and digits that look like them, so that no words appear.
    const CHARACTERS: &[u8] = b"bcdfghjklmnpqrstvwxz2456789";
    let random = rand::random::<[u8; 5]>().map(|byte| char::from(CHARACTERS[usize::from(byte) % CHARACTERS.len()]));
    let prefix: String = prefix.chars().take(GENERATED_MAX).collect();
    let name = prefix + &random.iter().collect::<String>();
    metadata.insert("name".into(), name.into());
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::String(text) => text.is_empty(),
        Value::Array(list) => list.is_empty(),
        Value::Object(map) => map.is_empty(),
        _ => false,
    }
}

fn has_type(value: &Value, wanted: Type) -> bool {
    let is_text_map = |map: &Map<String, Value>| map.values().all(Value::is_string);
    match wanted {
        Type::Text => value.is_string(),
        Type::Number => value.is_i64(),
        Type::Texts => value.as_array().is_some_and(|list| list.iter().all(Value::is_string)),
        Type::TextMap => value.as_object().is_some_and(is_text_map),
        Type::Maps => value.as_array().is_some_and(|list| list.iter().all(Value::is_object)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_and_empty_fields_are_dropped() {
        let mut object = json!({"metadata": {"name": "a", "nick": "b", "labels": {}, "uid": null}});
        assert_eq!(normalize(&mut object).unwrap(), ["metadata.nick"]);
        assert_eq!(object, json!({"metadata": {"name": "a"}}));
        assert!(normalize(&mut json!({"metadata": {"labels": {"a": 1}}})).is_err());
    }

    #[test]
    fn equal_owners_are_one() {
        let owner = |uid: &str, name: &str| json!({"uid": uid, "name": name});
        let owners = json!([owner("1", "a"), owner("1", "b"), owner("1", "a")]);
        let mut object = json!({"metadata": {"ownerReferences": owners}});
        assert!(unite_owners(&mut object).unwrap().contains(": 1;"));
        assert_eq!(object["metadata"]["ownerReferences"], json!([owner("1", "a"), owner("1", "b")]));
        assert_eq!(unite_owners(&mut object), None);
    }

    #[test]
    fn only_kinds_with_free_names_have_names_that_are_no_host_names() {
        let is_right = |name: &str, is_free| check(&json!({"metadata": {"name": name}}), is_free).is_empty();
        assert_eq!(
            [is_right("testNode1", false), is_right("testNode1", true), is_right("a/b", true)],
            [false, true, false]
        );
    }

    #[test]
    fn only_new_finalizers_need_valid_names() {
        let with = |names: &[&str]| json!({"metadata": {"finalizers": names}});
        let (old, new) = (with(&["a/b/c"]), with(&["a/b/c", "a.example/b", "a b"]));
        assert_eq!([check_finalizers(&new, None).len(), check_finalizers(&new, Some(&old)).len()], [2, 1]);
    }

    #[test]
    fn a_generated_name_begins_with_its_prefix() {
        let mut object = json!({"metadata": {"generateName": "a-"}});
        generate_name(&mut object);
        assert_eq!((text(&object, "/metadata/name").len(), check(&object, false)), (7, vec![]), "{object}");
    }
}
