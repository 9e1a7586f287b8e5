//! Parses a structural schema. Non-structural and unsupported keywords are rejected by name.

use std::collections::BTreeMap;

use serde_json::Value;

use super::keywords::{Level, LocatedSchema, Reader, SchemaPosition};
use super::node::{Additional, Definition, List, Node, SchemaType};
use super::{cel_rules, combinators, constraints, structural};
use crate::wire::field_path::Path;
use crate::wire::name_syntax::supported_values;
use crate::{Cause, FieldError};

/// The overhead of a value, in addition to its text.
const NODE_BYTES: usize = 32;

/// The root, and what is wrong with the schema.
pub(super) fn parse(schema: &Value) -> (Node, Vec<FieldError>) {
    let mut reader = Reader::default();
    let root = SchemaPosition { level: Level::Root, in_metadata: false, no_defaults: None, has_previous: true };
    let node = match reader.schema(schema, &Path::Root) {
        Some(source) => node(&mut reader, source, root),
        None => Node::default(),
    };
    (node, reader.errors)
}

fn node(reader: &mut Reader, source: LocatedSchema<'_>, place: SchemaPosition) -> Node {
    structural::reject_unsupported(reader, source, place);
    let mut node = Node {
        kind: kind(reader, source),
        int_or_string: reader.flag(source, "x-kubernetes-int-or-string"),
        nullable: reader.flag(source, "nullable"),
        keeps_unknown: reader.flag(source, "x-kubernetes-preserve-unknown-fields"),
        embedded: reader.flag(source, "x-kubernetes-embedded-resource"),
        default: source.keywords.get("default").filter(|value| !value.is_null()).cloned(),
        list: list(reader, source),
        atomic_map: reader.text(source, "x-kubernetes-map-type") == Some("atomic"),
        definitions: Definition::read_all(reader, source, place),
        ..Node::default()
    };
    node.default_bytes = node.default.as_ref().map_or(0, |default| NODE_BYTES + default.to_string().len());
    node.properties = properties(reader, source, place, &node);
    node.additional = additional(reader, source, place);
    if let Some(items) = source.keywords.get("items") {
        let path = Path::Field(source.path, "items");
        let has_previous = place.has_previous && matches!(node.list, List::Map(_));
        let place = SchemaPosition { level: Level::Item, has_previous, ..place };
        node.items = reader.schema(items, &path).map(|source| Box::new(self::node(reader, source, place)));
    }
    let mut limits = constraints::read(reader, source, node.kind);
    combinators::read(reader, source, &node, &mut limits);
    node.limits = constraints::used(limits);
    cel_rules::find_fields(reader, source, &mut node);
    structural::check(reader, source, place, &node);
    node.has_structure =
        node.embedded || !matches!(node.list, List::Atomic) || node.children().any(|child| child.has_structure);
    node
}

fn kind(reader: &mut Reader, source: LocatedSchema<'_>) -> Option<SchemaType> {
    let name = reader.text(source, "type")?;
    let kind = SchemaType::ALL.into_iter().find(|(known, _)| *known == name);
    if name == "null" {
        reader.report(source, "type", Cause::Forbidden, "type cannot be set to null, use nullable as an alternative");
    }
    if kind.is_none() {
        reader.report(source, "type", Cause::NotSupported, &supported_values(SchemaType::ALL.map(|(name, _)| name)));
    }
    kind.map(|(_, kind)| kind)
}

fn list(reader: &mut Reader, source: LocatedSchema<'_>) -> List {
    let keys = reader.texts(source, "x-kubernetes-list-map-keys");
    match reader.text(source, "x-kubernetes-list-type") {
        Some("set") => List::Set,
        Some("map") => List::Map(keys),
        None | Some("atomic") => List::Atomic,
        Some(_) => {
            let supported = &supported_values(["atomic", "set", "map"]);
            reader.report(source, "x-kubernetes-list-type", Cause::NotSupported, supported);
            List::Atomic
        }
    }
}

fn properties(
    reader: &mut Reader,
    source: LocatedSchema<'_>,
    place: SchemaPosition,
    node: &Node,
) -> BTreeMap<String, Node> {
    let mut properties = BTreeMap::new();
    let parent = Path::Field(source.path, "properties");
    let is_object = place.level == Level::Root || node.embedded;
    for (name, schema) in reader.object(source, "properties").into_iter().flatten() {
        let path = Path::Key(&parent, name);
        let metadata = is_object && ["apiVersion", "kind", "metadata"].contains(&name.as_str());
        let place = SchemaPosition {
            level: Level::Field,
            in_metadata: place.in_metadata || metadata,
            no_defaults: match (metadata, place.level) {
                (true, Level::Root) => Some("must not be set in top-level metadata"),
                _ => place.no_defaults,
            },
            has_previous: place.has_previous && !node.atomic_map,
        };
        if let Some(source) = reader.schema(schema, &path) {
            properties.insert(name.clone(), self::node(reader, source, place));
        }
    }
    properties
}

fn additional(reader: &mut Reader, source: LocatedSchema<'_>, place: SchemaPosition) -> Option<Additional> {
    let path = Path::Field(source.path, "additionalProperties");
    match source.keywords.get("additionalProperties")? {
        Value::Bool(true) => Some(Additional::Any),
        Value::Null | Value::Bool(false) => None,
        schema => {
            let no_defaults = place
                .in_metadata
                .then_some("must not be set inside additionalProperties applying to object metadata")
                .or(place.no_defaults);
            let place = SchemaPosition { level: Level::Field, no_defaults, ..place };
            let source = reader.schema(schema, &path)?;
            Some(Additional::Node(Box::new(node(reader, source, place))))
        }
    }
}
