//! `allOf`, `anyOf`, `oneOf` and `not`, which constrain values but never declare fields.

use serde_json::{Value, json};

use super::constraints;
use super::keywords::{LocatedSchema, Reader};
use super::node::{Limits, Node};
use crate::Cause;
use crate::wire::field_path::Path;
use crate::wire::name_syntax::reject;

/// Keywords that belong to the schema around the alternatives, with Kubernetes' word for their absence.
const OUTSIDE: [(&str, &str); 13] = [
    ("additionalProperties", "undefined"),
    ("default", "undefined"),
    ("description", "empty"),
    ("nullable", "false"),
    ("title", "empty"),
    ("type", "empty"),
    ("x-kubernetes-embedded-resource", "false"),
    ("x-kubernetes-int-or-string", "false"),
    ("x-kubernetes-list-map-keys", "empty"),
    ("x-kubernetes-list-type", "undefined"),
    ("x-kubernetes-map-type", "undefined"),
    ("x-kubernetes-preserve-unknown-fields", "false"),
    ("x-kubernetes-validations", "empty"),
];

/// Adds the alternatives of a schema to its limits. `outer` is the node that they restrict.
pub(super) fn read(reader: &mut Reader, source: LocatedSchema<'_>, outer: &Node, limits: &mut Limits) {
    limits.all_of = list(reader, source, "allOf", outer);
    limits.any_of = list(reader, source, "anyOf", outer);
    limits.one_of = list(reader, source, "oneOf", outer);
    if let Some(not) = source.keywords.get("not").filter(|value| !value.is_null()) {
        let path = Path::Field(source.path, "not");
        limits.not = reader.schema(not, &path).map(|source| node(reader, source, outer));
    }
}

fn list(reader: &mut Reader, source: LocatedSchema<'_>, keyword: &str, outer: &Node) -> Vec<Node> {
    let alternatives = reader.array(source, keyword);
    // Published definitions say this again for `x-kubernetes-int-or-string`, which says it already.
    if keyword == "anyOf" && outer.int_or_string && is_int_or_string(alternatives) {
        return Vec::new();
    }
    let parent = Path::Field(source.path, keyword);
    let mut nodes = Vec::with_capacity(alternatives.len());
    for (index, alternative) in alternatives.iter().enumerate() {
        let path = Path::Index(&parent, index);
        let source = reader.schema(alternative, &path);
        nodes.extend(source.map(|source| node(reader, source, outer)));
    }
    nodes
}

fn is_int_or_string(alternatives: &[Value]) -> bool {
    *alternatives == [json!({"type": "integer"}), json!({"type": "string"})]
}

/// An alternative, or a part of it. What it says about fields that the outer node does not have is without effect,
/// because values lose these fields before.
fn node(reader: &mut Reader, source: LocatedSchema<'_>, outer: &Node) -> Node {
    for (keyword, absent) in OUTSIDE {
        let empty = [Value::Null, json!(""), json!(false), json!([])];
        if source.keywords.get(keyword).is_some_and(|value| !empty.contains(value)) {
            reader.report(source, keyword, Cause::Forbidden, &format!("must be {absent} to be structural"));
        }
    }
    let unknown = Node::default();
    let mut merged = Node::default();
    let properties = Path::Field(source.path, "properties");
    for (name, schema) in reader.object(source, "properties").into_iter().flatten() {
        let path = Path::Key(&properties, name);
        if name == "metadata" {
            reader.errors.push(reject(path, Cause::Forbidden, None, "must not be specified in a nested context"));
        }
        if let Some(source) = reader.schema(schema, &path) {
            let outer = outer.properties.get(name).unwrap_or(&unknown);
            merged.properties.insert(name.clone(), node(reader, source, outer));
        }
    }
    if let Some(items) = source.keywords.get("items").filter(|value| !value.is_null()) {
        let path = Path::Field(source.path, "items");
        let source = reader.schema(items, &path);
        merged.items = source.map(|source| Box::new(node(reader, source, outer.items.as_deref().unwrap_or(&unknown))));
    }
    let mut limits = constraints::read(reader, source, outer.kind);
    read(reader, source, outer, &mut limits);
    merged.limits = constraints::used(limits);
    merged
}
