//! Checks that a schema is structural.

use std::collections::BTreeSet;

use serde_json::Value;

use super::keywords::{Level, LocatedSchema, Reader, SchemaPosition};
use super::node::{Additional, List, Node, SchemaType};
use crate::Cause;
use crate::wire::field_path::Path;
use crate::wire::name_syntax::{reject, supported_values};

/// Keywords of JSON Schema and OpenAPI that definitions must not use.
const UNSUPPORTED: [&str; 7] =
    ["$ref", "additionalItems", "definitions", "dependencies", "id", "patternProperties", "discriminator"];
const EMBEDDED: &str = "x-kubernetes-embedded-resource";
const PRESERVE: &str = "x-kubernetes-preserve-unknown-fields";
const LIST_TYPE: &str = "x-kubernetes-list-type";
const KEYS: &str = "x-kubernetes-list-map-keys";
const MAP_TYPES: [&str; 2] = ["atomic", "granular"];

pub(super) fn reject_unsupported(reader: &mut Reader, source: LocatedSchema<'_>, place: SchemaPosition) {
    for keyword in UNSUPPORTED {
        if source.keywords.get(keyword).is_some_and(|value| !value.is_null() && *value != "") {
            reader.report(source, keyword, Cause::Forbidden, &format!("{keyword} is not supported"));
        }
    }
    if reader.flag(source, "uniqueItems") {
        let message = "uniqueItems cannot be set to true since the runtime complexity becomes quadratic";
        reader.report(source, "uniqueItems", Cause::Forbidden, message);
    }
    if let Some(reason) = place.no_defaults.filter(|_| source.keywords.contains_key("default")) {
        reader.report(source, "default", Cause::Forbidden, reason);
    }
    if source.keywords.get(PRESERVE) == Some(&Value::Bool(false)) {
        reader.report(source, PRESERVE, Cause::Invalid, "must be true or undefined");
    }
}

pub(super) fn check(reader: &mut Reader, source: LocatedSchema<'_>, place: SchemaPosition, node: &Node) {
    check_type(reader, source, place, node);
    check_fields(reader, source, place, node);
    check_list(reader, source, node);
    if place.level == Level::Root || node.embedded {
        check_metadata(reader, source, place, node);
    }
}

fn check_type(reader: &mut Reader, source: LocatedSchema<'_>, place: SchemaPosition, node: &Node) {
    let missing = match place.level {
        _ if node.embedded => "must be object if x-kubernetes-embedded-resource is true",
        Level::Root => "must not be empty at the root",
        Level::Field => "must not be empty for specified object fields",
        Level::Item => "must not be empty for specified array items",
    };
    let is_untyped = node.int_or_string || node.keeps_unknown;
    match node.kind {
        // A type that is unknown has its error already.
        None if source.keywords.get("type").is_some_and(|kind| *kind != "") => {}
        None if !is_untyped || node.embedded => reader.report(source, "type", Cause::Required, missing),
        None | Some(SchemaType::Object) => {}
        Some(_) if node.embedded => reader.report(source, "type", Cause::Invalid, missing),
        Some(_) if place.level == Level::Root => {
            reader.report(source, "type", Cause::Invalid, "must be object at the root");
        }
        Some(_) => {}
    }
    if node.kind == Some(SchemaType::Array) && node.items.is_none() {
        reader.report(source, "items", Cause::Required, "must be specified");
    }
    if place.level == Level::Root && node.nullable {
        reader.report(source, "nullable", Cause::Forbidden, "nullable cannot be true at the root");
    }
    if node.int_or_string && (node.keeps_unknown || node.embedded) {
        let keyword = if node.embedded { EMBEDDED } else { PRESERVE };
        reader.report(source, keyword, Cause::Invalid, "must be false if x-kubernetes-int-or-string is true");
    }
}

fn check_fields(reader: &mut Reader, source: LocatedSchema<'_>, place: SchemaPosition, node: &Node) {
    if source.keywords.contains_key("additionalProperties") {
        let any = matches!(node.additional, Some(Additional::Any));
        let mut report = |detail| reader.report(source, "additionalProperties", Cause::Forbidden, detail);
        if place.level == Level::Root {
            report("must not be used at the root");
        } else if node.embedded {
            report("must not be used if x-kubernetes-embedded-resource is set");
        } else if !node.properties.is_empty() && !any {
            report("additionalProperties and properties are mutual exclusive");
        }
    }
    if node.embedded && place.in_metadata {
        reader.report(source, EMBEDDED, Cause::Forbidden, "must not be used inside of resource meta");
    }
    if node.embedded && !node.keeps_unknown && node.properties.is_empty() {
        let detail = format!("must not be empty if {EMBEDDED} is true without {PRESERVE}");
        reader.report(source, "properties", Cause::Required, &detail);
    }
    if let Some(map_type) = reader.text(source, "x-kubernetes-map-type") {
        if node.kind != Some(SchemaType::Object) {
            reader.report(source, "type", Cause::Invalid, "must be object if x-kubernetes-map-type is specified");
        }
        if !MAP_TYPES.contains(&map_type) {
            reader.report(source, "x-kubernetes-map-type", Cause::NotSupported, &supported_values(MAP_TYPES));
        }
    }
}

/// The metadata of all objects is known: a schema can only restrict the name.
fn check_metadata(reader: &mut Reader, source: LocatedSchema<'_>, place: SchemaPosition, node: &Node) {
    let properties = Path::Field(source.path, "properties");
    for (name, wanted) in
        [("apiVersion", SchemaType::String), ("kind", SchemaType::String), ("metadata", SchemaType::Object)]
    {
        let path = Path::Key(&properties, name);
        if let Some((_, source)) = property(node, source, name, &path).filter(|(node, _)| node.kind != Some(wanted)) {
            reader.report(source, "type", Cause::Invalid, &format!("must be {}", wanted.name()));
        }
    }

    let Some(metadata) = node.properties.get("metadata").filter(|_| place.level == Level::Root) else { return };
    let only_names = metadata.properties.keys().all(|name| name == "name" || name == "generateName");
    if !only_names || metadata.additional.is_some() || metadata.keeps_unknown || !metadata.definitions.is_empty() {
        let path = Path::Key(&properties, "metadata");
        let detail = "must not specify anything other than name and generateName, but metadata is implicitly specified";
        reader.errors.push(reject(path, Cause::Forbidden, None, detail));
    }
}

fn check_list(reader: &mut Reader, source: LocatedSchema<'_>, node: &Node) {
    let has_keys = source.keywords.get(KEYS).is_some_and(|keys| *keys != Value::Array(Vec::new()));
    let list_type = source.keywords.get(LIST_TYPE);
    if list_type.is_some() && node.kind != Some(SchemaType::Array) {
        reader.report(source, "type", Cause::Invalid, "must be array if x-kubernetes-list-type is specified");
    }
    if has_keys && !matches!(node.list, List::Map(_)) {
        let cause = if list_type.is_some() { Cause::Invalid } else { Cause::Required };
        reader.report(source, LIST_TYPE, cause, "must be map if x-kubernetes-list-map-keys is non-empty");
    }
    let (Some(items), Some(Value::Object(keywords))) = (&node.items, source.keywords.get("items")) else { return };
    let path = Path::Field(source.path, "items");
    let item = LocatedSchema { keywords, path: &path };
    if !matches!(node.list, List::Atomic) && items.nullable {
        let list_type = list_type.and_then(Value::as_str).unwrap_or_default();
        let detail = format!("cannot be nullable when {LIST_TYPE} is {list_type}");
        reader.report(item, "nullable", Cause::Forbidden, &detail);
    }
    match &node.list {
        List::Atomic => {}
        List::Set => {
            let detail = "must be atomic as item of a list with x-kubernetes-list-type=set";
            if !matches!(items.list, List::Atomic) {
                reader.report(item, LIST_TYPE, Cause::Invalid, detail);
            }
            if items.kind == Some(SchemaType::Object) && !items.atomic_map {
                reader.report(item, "x-kubernetes-map-type", Cause::Invalid, detail);
            }
        }
        List::Map(keys) => check_keys(reader, source, item, items, keys),
    }
}

/// The keys of a list tell its elements apart, so that each element must have them.
fn check_keys(reader: &mut Reader, source: LocatedSchema<'_>, item: LocatedSchema<'_>, items: &Node, keys: &[String]) {
    const IN_MAP: &str = "if parent array's x-kubernetes-list-type is map";
    const IS_KEY: &str = "this property is in x-kubernetes-list-map-keys, so it";
    if keys.is_empty() {
        return reader.report(source, KEYS, Cause::Required, "must not be empty if x-kubernetes-list-type is map");
    }
    if items.kind != Some(SchemaType::Object) {
        return reader.report(item, "type", Cause::Invalid, &format!("must be object {IN_MAP}"));
    }
    if keys.iter().collect::<BTreeSet<_>>().len() < keys.len() {
        reader.report(source, KEYS, Cause::Invalid, "must not contain duplicate entries");
    }
    let required: BTreeSet<&String> = items.limits.iter().flat_map(|limits| &limits.required).collect();
    let properties = Path::Field(item.path, "properties");
    for key in keys {
        let path = Path::Key(&properties, key);
        let Some((node, source)) = property(items, item, key, &path) else {
            reader.report(source, KEYS, Cause::Invalid, "entries must all be names of item properties");
            continue;
        };
        if matches!(node.kind, Some(SchemaType::Array | SchemaType::Object)) {
            reader.report(source, "type", Cause::Invalid, &format!("must be a scalar type {IN_MAP}"));
        }
        if node.default.is_none() && !required.contains(key) {
            let detail = format!("{IS_KEY} must have a default or be a required property");
            reader.report(source, "default", Cause::Required, &detail);
        }
        if node.nullable {
            reader.report(source, "nullable", Cause::Forbidden, &format!("{IS_KEY} cannot be nullable"));
        }
    }
}

/// The node and the keywords of a property.
fn property<'s>(
    node: &'s Node,
    source: LocatedSchema<'s>,
    name: &str,
    path: &'s Path<'s>,
) -> Option<(&'s Node, LocatedSchema<'s>)> {
    let keywords = source.keywords.get("properties")?.get(name)?.as_object()?;
    Some((node.properties.get(name)?, LocatedSchema { keywords, path }))
}
