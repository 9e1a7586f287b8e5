//! Validates object metadata: field types, unknown fields, names and labels.

use serde_json::{Map, Value};

use crate::wire::failure::{Failure, Result};
use crate::wire::object::{map, metadata, text};
use crate::wire::validation::{is_dns_name, is_label_value, is_qualified_name};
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
        Some(_) => return Err(Failure::bad_request("metadata must be an object")),
    }
    let fields = metadata(object);
    // An empty list of managers begins their record anew.
    fields.retain(|name, value| !is_empty(value) || (name == "managedFields" && value.is_array()));
    for (field, value) in fields.iter() {
        let known = FIELDS.iter().find(|(known, _)| known == field);
        if let Some((_, wanted)) = known
            && !has_type(value, *wanted)
        {
            return Err(Failure::bad_request(format!("metadata.{field} has the wrong type: {value}")));
        }
    }
    let is_known = |field: &String| is_field(field);
    let unknown: Vec<String> = fields.keys().filter(|field| !is_known(field)).cloned().collect();
    fields.retain(|field, _| is_known(field));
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
    let mut errors = Vec::new();
    let mut refuse = |field: String, cause: Cause, message: &str| {
        errors.push(FieldError { field: format!("metadata.{field}"), cause, message: message.into() });
    };
    let name = text(object, "/metadata/name");
    let (is_right, message) = if has_free_names {
        (!name.contains(['/', '%']) && ![".", ".."].contains(&name), "cannot have / and %, or be . or ..")
    } else {
        (is_dns_name(name), "must be a DNS name: at most 253 lowercase letters, digits, hyphens and dots")
    };
    if name.is_empty() {
        refuse("name".into(), Cause::Required, "an object needs a name or a generateName");
    } else if !is_right {
        refuse("name".into(), Cause::Invalid, message);
    }
    let texts = |field: &str| {
        let map = object["metadata"][field].as_object().into_iter().flatten();
        map.map(|(key, value)| (key.as_str(), value.as_str().unwrap_or_default()))
    };
    for (key, value) in texts("labels") {
        if !is_qualified_name(key) || !is_label_value(value) {
            let message =
                format!("{key:?}: {value:?} is not a valid label: use at most 63 letters, digits, -, _ and .");
            refuse("labels".into(), Cause::Invalid, &message);
        }
    }
    for (key, _) in texts("annotations").filter(|(key, _)| !is_qualified_name(&key.to_lowercase())) {
        refuse("annotations".into(), Cause::Invalid, &format!("{key:?} is not a valid annotation key"));
    }
    if has_long_annotations(object) {
        let message = format!("the total size of the annotations exceeds {ANNOTATIONS_MAX} bytes");
        refuse("annotations".into(), Cause::TooLong, &message);
    }
    let owners = object["metadata"]["ownerReferences"].as_array().map(Vec::as_slice).unwrap_or_default();
    for (index, owner) in owners.iter().enumerate() {
        for field in ["apiVersion", "kind", "name", "uid"] {
            if text(owner, &format!("/{field}")).is_empty() {
                refuse(
                    format!("ownerReferences[{index}].{field}"),
                    Cause::Required,
                    "is required in an owner reference",
                );
            }
        }
    }
    if owners.iter().filter(|owner| owner["controller"] == true).count() > 1 {
        refuse("ownerReferences".into(), Cause::Invalid, "only one owner can have controller: true");
    }
    errors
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
    let finalizers = object["metadata"]["finalizers"].as_array().into_iter().flatten().filter_map(Value::as_str);
    let odd = finalizers.filter(|name| !name.contains('/') && !["orphan", "foregroundDeletion"].contains(name));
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
#[allow(clippy::unwrap_used)]
mod tests {
    use serde_json::json;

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
    fn a_generated_name_begins_with_its_prefix() {
        let mut object = json!({"metadata": {"generateName": "a-"}});
        generate_name(&mut object);
        assert_eq!((text(&object, "/metadata/name").len(), check(&object, false)), (7, vec![]), "{object}");
    }
}
