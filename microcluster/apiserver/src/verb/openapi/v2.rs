//! The OpenAPI v2 document, which covers all kinds. Older tools read list and map schemas from it.

use std::collections::HashSet;
use std::io::{self, BufWriter, Write};

use microcluster::axum::body::Bytes;
use serde_json::{Value, json};

use super::{info, metadata_schemas, paths_of, schemas_of};
use crate::verb::kind_snapshot::Catalog;
use crate::wire::object::as_map;
use crate::wire::protobuf::write_openapi;
use crate::wire::response::compressed;

/// What version 2 does not have. It restricts values alone.
const DROPPED: [&str; 5] = ["anyOf", "not", "nullable", "oneOf", "x-kubernetes-validations"];

/// How the document is written.
#[derive(Clone, Copy)]
pub(crate) enum Format {
    Json,
    Protobuf,
}

/// The document, compressed with gzip. It is written kind by kind: as one value, thousands of kinds take gigabytes.
pub(crate) fn version_2(kinds: &Catalog, format: Format) -> Bytes {
    let served = || {
        let versions = kinds.iter().flat_map(|kind| kind.versions.iter().map(move |version| (kind, version)));
        versions.filter(|(_, version)| version.is_served)
    };
    let paths = served().flat_map(|(kind, version)| paths_of(kind, version)).map(|(path, mut item)| {
        as_map(&mut item).values_mut().for_each(translate_operation);
        (path, item)
    });
    let schemas = metadata_schemas().into_iter().chain(served().flat_map(|(kind, version)| schemas_of(kind, version)));
    // A kind can have the name of another one's lists.
    let mut names = HashSet::new();
    let definitions = schemas.filter(|(name, _)| names.insert(name.clone())).map(|(name, mut schema)| {
        translate_definition(&mut schema);
        (name, schema)
    });
    compressed(|out| match format {
        Format::Json => write_json(paths, definitions, out),
        Format::Protobuf => write_openapi(&json!({"swagger": "2.0", "info": info()}), paths, definitions, out),
    })
}

fn write_json(
    paths: impl Iterator<Item = (String, Value)>,
    definitions: impl Iterator<Item = (String, Value)>,
    out: &mut dyn Write,
) -> io::Result<()> {
    let mut out = BufWriter::new(out);
    write!(out, r#"{{"swagger":"2.0","info":{},"paths":"#, info())?;
    serde::Serializer::collect_map(&mut serde_json::Serializer::new(&mut out), paths)?;
    write!(out, r#","definitions":"#)?;
    serde::Serializer::collect_map(&mut serde_json::Serializer::new(&mut out), definitions)?;
    writeln!(out, "}}")?;
    out.flush()
}

/// An operation, or the list of parameters of a path.
fn translate_operation(operation: &mut Value) {
    if let Value::Array(parameters) = operation {
        return parameters.iter_mut().for_each(translate_parameter);
    }
    let operation = as_map(operation);
    let mut parameters = match operation.remove("parameters") {
        Some(Value::Array(parameters)) => parameters,
        _ => Vec::new(),
    };
    parameters.iter_mut().for_each(translate_parameter);
    if let Some(Value::Object(content)) = operation.remove("requestBody").map(|mut body| body["content"].take()) {
        operation.insert("consumes".into(), content.keys().cloned().collect());
        let mut schema = content.into_values().next().map(|mut first| first["schema"].take()).unwrap_or_default();
        translate(&mut schema);
        parameters.push(json!({"name": "body", "in": "body", "required": true, "schema": schema}));
    }
    operation.insert("parameters".into(), parameters.into());
    for response in as_map(operation.entry("responses").or_insert(Value::Null)).values_mut() {
        if let Some(mut content) = as_map(response).remove("content") {
            let mut schema = content["application/json"]["schema"].take();
            translate(&mut schema);
            response["schema"] = schema;
        }
    }
}

fn translate_parameter(parameter: &mut Value) {
    let schema = as_map(parameter).remove("schema");
    parameter["type"] = schema.map_or(Value::Null, |schema| schema["type"].clone());
}

/// Of a kind that keeps unknown fields, readers learn only that its objects are objects.
fn translate_definition(schema: &mut Value) {
    if schema["x-kubernetes-preserve-unknown-fields"] == true {
        let kept = ["type", "x-kubernetes-group-version-kind", "x-kubernetes-selectable-fields"];
        as_map(schema).retain(|keyword, _| kept.contains(&keyword.as_str()));
    }
    translate(schema);
}

fn translate(schema: &mut Value) {
    let Value::Object(schema) = schema else { return };
    let is_nullable = schema.get("nullable") == Some(&Value::Bool(true));
    let keeps_unknown = schema.get("x-kubernetes-preserve-unknown-fields") == Some(&Value::Bool(true));
    DROPPED.iter().for_each(|keyword| drop(schema.remove(*keyword)));
    // A reference with a description stands in a list of its own.
    if let Some(Value::Array(all)) = schema.remove("allOf")
        && let Some(reference) = all.into_iter().find_map(|one| one.get("$ref").cloned())
    {
        schema.insert("$ref".into(), reference);
    }
    if let Some(Value::String(reference)) = schema.get_mut("$ref") {
        *reference = reference.replace("#/components/schemas/", "#/definitions/");
    }
    // Readers of version 2 reject fields of a value that may be missing or may have others.
    if is_nullable || keeps_unknown {
        ["items", "properties", "type"].iter().for_each(|keyword| drop(schema.remove(*keyword)));
    }
    if let Some(Value::Object(properties)) = schema.get_mut("properties") {
        let is_nullable = |schema: &Value| schema["nullable"] == true;
        let optional: Vec<String> =
            properties.iter().filter(|(_, schema)| is_nullable(schema)).map(|(name, _)| name.clone()).collect();
        properties.values_mut().for_each(translate);
        if let Some(Value::Array(required)) = schema.get_mut("required") {
            required.retain(|name| !optional.iter().any(|optional| name == optional));
        }
    }
    for keyword in ["items", "additionalProperties"] {
        schema.get_mut(keyword).into_iter().for_each(translate);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_kinds_are_in_one_document() {
        let compressed = version_2(&Catalog::common(), Format::Json);
        let document: Value = serde_json::from_reader(flate2::read::GzDecoder::new(&*compressed)).unwrap();
        let definitions = document["definitions"].as_object().unwrap();
        let text = document.to_string();
        let references = text.split("\"#/definitions/").skip(1).map(|rest| rest.split('"').next().unwrap());
        for reference in references {
            assert!(definitions.contains_key(reference), "{reference}");
        }
        assert!(!text.contains("#/components"));
        let map = &definitions["v1.ConfigMap"];
        assert_eq!(
            map["x-kubernetes-group-version-kind"],
            json!([{"group": "", "version": "v1", "kind": "ConfigMap"}])
        );
        let metadata = &map["properties"]["metadata"]["$ref"];
        assert_eq!(metadata, "#/definitions/io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta");
        let patch = &document["paths"]["/api/v1/namespaces/{namespace}/configmaps/{name}"]["patch"]["parameters"];
        assert!(patch.as_array().unwrap().iter().any(|parameter| parameter["name"] == "dryRun"));
    }

    #[test]
    fn values_that_older_readers_reject_lose_their_fields() {
        let mut schema = json!({
            "type": "object", "required": ["a", "b"],
            "properties": {
                "a": {"type": "array", "nullable": true, "items": {"type": "string"}},
                "b": {"type": "object", "x-kubernetes-preserve-unknown-fields": true, "properties": {"c": {}}},
                "d": {"x-kubernetes-int-or-string": true, "anyOf": [{"type": "integer"}, {"type": "string"}]},
            },
        });
        translate(&mut schema);
        let fields = json!({
            "a": {}, "b": {"x-kubernetes-preserve-unknown-fields": true}, "d": {"x-kubernetes-int-or-string": true},
        });
        assert_eq!(schema, json!({"type": "object", "required": ["b"], "properties": fields}));
        let mut kind = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true, "properties": {"a": {}}});
        translate_definition(&mut kind);
        assert_eq!(kind, json!({"type": "object"}));
    }
}
