//! Builds the schema of a built-in kind from the type table and the keywords in `fields.yaml`.

use std::sync::LazyLock;

use serde_json::{Value, json};

use crate::wire::object::{as_map, map};
use crate::wire::patch::merge;
use crate::wire::request::parse_yaml;
use crate::wire::types::{Field, Shape, Type, ValueType};

const KEEPS_UNKNOWN: &str = "x-kubernetes-preserve-unknown-fields";
const QUANTITY: &str = r"^[+-]?([0-9]+\.?[0-9]*|\.[0-9]+)([numkMGTPE]|[KMGTPE]i|[eE][+-]?[0-9]{1,4})?$";

/// By apiVersion, type and field. A test reads the file.
static KEYWORDS: LazyLock<Value> =
    LazyLock::new(|| parse_yaml(include_bytes!("fields.yaml")).map(|document| document.value).unwrap_or_default());

/// The value of `openAPIV3Schema` for a kind of this type.
pub(super) fn type_schema(kind: &Type) -> Value {
    let mut schema = object(kind);
    // All objects have the same metadata, with rules of its own.
    map(&mut schema, "properties").remove("metadata");
    schema
}

fn object(of: &Type) -> Value {
    let mut schema = json!({"type": "object", "properties": {}});
    if of.is_atomic {
        schema["x-kubernetes-map-type"] = "atomic".into();
    }
    add_fields(of, &mut schema);
    schema
}

fn add_fields(of: &Type, schema: &mut Value) {
    let keywords = &KEYWORDS[of.api_version][of.name];
    let required = keywords["$"]["required"].as_array().map(Vec::as_slice).unwrap_or_default();
    // Members compare definitions by a digest of their fields, so these must not get further ones.
    let has_zeros = of.api_version != "apiextensions.k8s.io/v1";
    for field in &of.fields {
        if let (Shape::Inline, Some(inner)) = (field.shape, field.object()) {
            add_fields(inner, schema);
            continue;
        }
        let added = &keywords[field.name];
        // Such a value can be of a type that contains itself.
        let mut property = if added[KEEPS_UNKNOWN] == true { json!({"type": "object"}) } else { property(field) };
        if has_zeros && !required.iter().any(|name| name == field.name) {
            as_map(&mut property).extend(shown_zero(field).map(|zero| ("default".into(), zero)));
        }
        add(&mut property, added);
        map(schema, "properties").insert(field.name.into(), property);
    }
    add(schema, &keywords["$"]);
}

fn add(schema: &mut Value, keywords: &Value) {
    if keywords.is_object() {
        merge(schema, keywords);
    }
}

/// What Kubernetes shows for a field without a value. Clients in Python and Java fail without it.
fn shown_zero(field: &Field) -> Option<Value> {
    match field.value {
        _ if field.shape != Shape::Plain => None,
        ValueType::Object(_) => Some(json!({})),
        _ => field.zero().filter(|_| field.is_always),
    }
}

fn property(field: &Field) -> Value {
    let mut schema = match field.shape {
        Shape::List => json!({"type": "array", "items": value(field)}),
        Shape::Map => json!({"type": "object", "additionalProperties": value(field)}),
        Shape::Plain | Shape::Optional | Shape::Inline => value(field),
    };
    if field.is_atomic && schema["type"] == "object" {
        schema["x-kubernetes-map-type"] = "atomic".into();
    }
    if field.is_set {
        schema["x-kubernetes-list-type"] = "set".into();
    }
    if let Some(keys) = field.keys {
        schema["x-kubernetes-list-type"] = "map".into();
        schema["x-kubernetes-list-map-keys"] = keys.split(',').collect();
    }
    // kubectl makes its patches by these two.
    let strategies = [
        field.merge_key.map(|_| "merge"),
        field.retains_keys.then_some("retainKeys"),
        field.is_replaced.then_some("replace"),
    ];
    let strategies: Vec<&str> = strategies.into_iter().flatten().collect();
    if !strategies.is_empty() {
        schema["x-kubernetes-patch-strategy"] = strategies.join(",").into();
    }
    if let Some(key) = field.merge_key.filter(|key| !key.is_empty()) {
        schema["x-kubernetes-patch-merge-key"] = key.into();
    }
    schema
}

fn value(field: &Field) -> Value {
    match field.value {
        ValueType::Text => json!({"type": "string"}),
        // Secrets and config maps take base64 in lines too, and check it themselves.
        ValueType::Bytes if field.shape == Shape::Map => json!({"type": "string"}),
        ValueType::Bytes => json!({"type": "string", "format": "byte"}),
        ValueType::Int32 => json!({"type": "integer", "format": "int32"}),
        ValueType::Int64 => json!({"type": "integer", "format": "int64"}),
        ValueType::Real => json!({"type": "number"}),
        ValueType::Flag => json!({"type": "boolean"}),
        ValueType::Time | ValueType::MicroTime => json!({"type": "string", "format": "date-time"}),
        ValueType::Quantity => json!({"x-kubernetes-int-or-string": true, "pattern": QUANTITY}),
        ValueType::IntOrText => json!({"x-kubernetes-int-or-string": true, "format": "int32"}),
        ValueType::Texts => json!({"type": "array", "items": {"type": "string"}}),
        _ => field.object().map_or_else(|| json!({KEEPS_UNKNOWN: true}), object),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keywords_are_for_fields_that_the_table_has() {
        let groups = parse_yaml(include_bytes!("fields.yaml")).unwrap().value;
        for (api_version, types) in groups.as_object().unwrap() {
            for (name, keywords) in types.as_object().unwrap() {
                let of = Type::find(api_version, name).unwrap_or_else(|| panic!("{api_version} has no {name}"));
                let required = keywords["$"]["required"].as_array().into_iter().flatten().filter_map(Value::as_str);
                let fields = keywords.as_object().unwrap().keys().map(String::as_str).filter(|field| *field != "$");
                for field in fields.chain(required) {
                    assert!(of.field(field).is_some(), "{name} has no field {field}");
                }
            }
        }
    }
}
