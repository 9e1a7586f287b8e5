//! Checks that a schema is structural.

use std::collections::BTreeSet;

use serde_json::Value;

use super::node::{Additional, Kind, List, Node};
use super::parse::{Level, Place};
use super::source::{Reader, Source};
use crate::Cause;
use crate::wire::field_path::Path;

/// Keywords of JSON Schema and OpenAPI that definitions must not use.
const UNSUPPORTED: [&str; 7] =
    ["$ref", "additionalItems", "definitions", "dependencies", "id", "patternProperties", "discriminator"];

pub(super) fn refuse_unsupported(reader: &mut Reader, source: Source<'_>, place: Place) {
    for keyword in UNSUPPORTED {
        if source.keywords.get(keyword).is_some_and(|value| !value.is_null() && *value != "") {
            reader.refuse(source, keyword, Cause::Forbidden, "is not supported");
        }
    }
    if reader.flag(source, "uniqueItems") {
        let message = "is not supported: use 'x-kubernetes-list-type: set'";
        reader.refuse(source, "uniqueItems", Cause::Forbidden, message);
    }
    if let Some(reason) = place.no_defaults.filter(|_| source.keywords.contains_key("default")) {
        reader.refuse(source, "default", Cause::Forbidden, reason);
    }
    if source.keywords.get("x-kubernetes-preserve-unknown-fields") == Some(&Value::Bool(false)) {
        reader.refuse(source, "x-kubernetes-preserve-unknown-fields", Cause::Invalid, "must be true or unset");
    }
}

pub(super) fn check(reader: &mut Reader, source: Source<'_>, place: Place, node: &Node) {
    check_type(reader, source, place, node);
    check_fields(reader, source, place, node);
    check_list(reader, source, node);
    if place.level == Level::Root || node.embedded {
        check_metadata(reader, source, place, node);
    }
}

fn check_type(reader: &mut Reader, source: Source<'_>, place: Place, node: &Node) {
    let is_untyped = node.int_or_string || node.keeps_unknown;
    match node.kind {
        // A type that is unknown has its error already.
        None if source.keywords.get("type").is_some_and(|kind| *kind != "") => {}
        None if !is_untyped || node.embedded => reader.refuse(source, "type", Cause::Required, "is missing"),
        Some(kind) if kind != Kind::Object && (place.level == Level::Root || node.embedded) => {
            reader.refuse(source, "type", Cause::Invalid, "must be 'object' here");
        }
        _ => {}
    }
    if node.kind == Some(Kind::Array) && node.items.is_none() {
        reader.refuse(source, "items", Cause::Required, "is missing");
    }
    if place.level == Level::Root && node.nullable {
        reader.refuse(source, "nullable", Cause::Forbidden, "an object cannot be null");
    }
    if node.int_or_string && (node.keeps_unknown || node.embedded) {
        let message = "cannot be combined with fields: an integer or string has none";
        reader.refuse(source, "x-kubernetes-int-or-string", Cause::Invalid, message);
    }
}

fn check_fields(reader: &mut Reader, source: Source<'_>, place: Place, node: &Node) {
    if source.keywords.contains_key("additionalProperties") {
        let any = matches!(node.additional, Some(Additional::Any));
        if place.level == Level::Root || node.embedded {
            reader.refuse(source, "additionalProperties", Cause::Forbidden, "a resource cannot be a map");
        } else if !node.properties.is_empty() && !any {
            let message = "cannot be combined with 'properties': a value is either an object or a map";
            reader.refuse(source, "additionalProperties", Cause::Forbidden, message);
        }
    }
    if node.embedded && place.in_metadata {
        reader.refuse(source, "x-kubernetes-embedded-resource", Cause::Forbidden, "is not allowed in metadata");
    }
    if node.embedded && !node.keeps_unknown && node.properties.is_empty() {
        reader.refuse(source, "properties", Cause::Required, "is required, or the object can have no fields");
    }
    if let Some(map_type) = reader.text(source, "x-kubernetes-map-type") {
        if node.kind != Some(Kind::Object) {
            reader.refuse(source, "type", Cause::Invalid, "must be 'object' for 'x-kubernetes-map-type'");
        }
        if !["atomic", "granular"].contains(&map_type) {
            reader.refuse(source, "x-kubernetes-map-type", Cause::NotSupported, "must be atomic or granular");
        }
    }
}

/// The metadata of all objects is known: a schema can only restrict the name.
fn check_metadata(reader: &mut Reader, source: Source<'_>, place: Place, node: &Node) {
    let properties = Path::Field(source.path, "properties");
    let mut check_kind = |name: &str, wanted: Kind| {
        if node.properties.get(name).is_some_and(|node| node.kind != Some(wanted)) {
            let path = Path::Key(&properties, name);
            reader
                .errors
                .push(Path::Field(&path, "type").error(Cause::Invalid, format!("must be '{}'", wanted.name())));
        }
    };
    check_kind("apiVersion", Kind::String);
    check_kind("kind", Kind::String);
    check_kind("metadata", Kind::Object);

    let Some(metadata) = node.properties.get("metadata").filter(|_| place.level == Level::Root) else { return };
    let only_names = metadata.properties.keys().all(|name| name == "name" || name == "generateName");
    if !only_names || metadata.additional.is_some() || metadata.keeps_unknown || !metadata.definitions.is_empty() {
        let path = Path::Key(&properties, "metadata");
        reader.errors.push(path.error(Cause::Forbidden, "can only restrict 'name' and 'generateName'"));
    }
}

fn check_list(reader: &mut Reader, source: Source<'_>, node: &Node) {
    let has_keys =
        source.keywords.get("x-kubernetes-list-map-keys").is_some_and(|keys| *keys != Value::Array(Vec::new()));
    if source.keywords.contains_key("x-kubernetes-list-type") && node.kind != Some(Kind::Array) {
        reader.refuse(source, "type", Cause::Invalid, "must be 'array' for 'x-kubernetes-list-type'");
    }
    if has_keys && !matches!(node.list, List::Map(_)) {
        reader.refuse(source, "x-kubernetes-list-type", Cause::Invalid, "must be 'map' for a list with keys");
    }
    let Some(items) = &node.items else { return };
    let path = Path::Field(source.path, "items");
    let item = Source { path: &path, ..source };
    if !matches!(node.list, List::Atomic) && items.nullable {
        reader.refuse(item, "nullable", Cause::Forbidden, "elements of a set or of a list with keys cannot be null");
    }
    match &node.list {
        List::Atomic => {}
        List::Set => {
            if !matches!(items.list, List::Atomic) {
                reader.refuse(item, "x-kubernetes-list-type", Cause::Invalid, "must be 'atomic' for elements of a set");
            }
            if items.kind == Some(Kind::Object) && !items.atomic_map {
                reader.refuse(item, "x-kubernetes-map-type", Cause::Invalid, "must be 'atomic' for elements of a set");
            }
        }
        List::Map(keys) => check_keys(reader, source, item, items, keys),
    }
}

/// The keys of a list tell its elements apart, so that each element must have them.
fn check_keys(reader: &mut Reader, source: Source<'_>, item: Source<'_>, items: &Node, keys: &[String]) {
    const KEYS: &str = "x-kubernetes-list-map-keys";
    if keys.is_empty() {
        return reader.refuse(source, KEYS, Cause::Required, "is required for a list of type 'map'");
    }
    if items.kind != Some(Kind::Object) {
        return reader.refuse(item, "type", Cause::Invalid, "must be 'object' for elements with keys");
    }
    if keys.iter().collect::<BTreeSet<_>>().len() < keys.len() {
        reader.refuse(source, KEYS, Cause::Invalid, "contains a duplicate key");
    }
    let required: BTreeSet<&String> = items.limits.iter().flat_map(|limits| &limits.required).collect();
    let properties = Path::Field(item.path, "properties");
    for key in keys {
        let Some(node) = items.properties.get(key) else {
            reader.refuse(source, KEYS, Cause::Invalid, format!("the elements have no field '{key}'"));
            continue;
        };
        let path = Path::Key(&properties, key);
        let source = Source { path: &path, ..source };
        if matches!(node.kind, Some(Kind::Array | Kind::Object)) {
            reader.refuse(source, "type", Cause::Invalid, "a key must be a scalar");
        }
        if node.default.is_none() && !required.contains(key) {
            reader.refuse(source, "default", Cause::Required, "a key must be required or have a default");
        }
        if node.nullable {
            reader.refuse(source, "nullable", Cause::Forbidden, "a key cannot be null");
        }
    }
}
