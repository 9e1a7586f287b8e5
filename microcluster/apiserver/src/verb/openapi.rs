//! OpenAPI documents, used by `kubectl explain` and by clients that detect server features.

mod v2;

use std::sync::Arc;

use serde_json::{Map, Value, json};
use sha2::{Digest as _, Sha256};

use crate::kind::crd::{Kind, KindVersion, Write};
use crate::verb::kind_snapshot::Catalog;
use crate::wire::object::as_map;

pub(crate) use v2::{Format, version_2};

const OBJECT_META: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta";
/// Rejections that tell a client what is wrong with its request. `default` stands for all others.
const REJECTIONS: [(&str, &str); 5] = [
    ("400", "The request is malformed"),
    ("404", "The object does not exist"),
    ("409", "The object was modified concurrently, or already exists"),
    ("422", "The object or a parameter is invalid"),
    ("default", "The request was rejected or failed"),
];

/// The list of all documents. Each has a hash that changes with the definitions in it, so that clients can keep the
/// document.
pub(crate) fn index(kinds: &Catalog) -> Value {
    let mut paths = Map::new();
    for group in kinds.groups() {
        let hash = hash(kinds.of_group(group));
        for version in kinds.versions(group) {
            let path = if group.is_empty() { format!("api/{version}") } else { format!("apis/{group}/{version}") };
            let url = format!("/openapi/v3/{path}?hash={hash}");
            paths.insert(path, json!({"serverRelativeURL": url}));
        }
    }
    json!({"paths": paths})
}

/// Changes with the definitions, and with the release, which has the other kinds.
fn hash(kinds: &[Arc<Kind>]) -> String {
    let mut hash = Sha256::new_with_prefix(env!("CARGO_PKG_VERSION"));
    kinds.iter().for_each(|kind| hash.update(format!("/{} {}", kind.resource, kind.defined_at)));
    hash.finalize().iter().take(16).map(|byte| format!("{byte:02X}")).collect()
}

/// The document of a group in one version; `None` if it has no kinds.
pub(crate) fn document(kinds: &Catalog, group: &str, version: &str) -> Option<Value> {
    let (mut paths, mut schemas) = (Map::new(), Map::new());
    for (kind, served) in kinds.served(group, version) {
        paths.extend(paths_of(kind, served));
        schemas.extend(schemas_of(kind, served));
    }
    if schemas.is_empty() {
        return None;
    }
    schemas.extend(metadata_schemas());
    Some(json!({
        "openapi": "3.0.0",
        "info": info(),
        "paths": paths,
        "components": {"schemas": schemas},
    }))
}

fn info() -> Value {
    json!({"title": "microcluster", "version": env!("CARGO_PKG_VERSION")})
}

/// The schemas that those of all kinds refer to.
fn metadata_schemas() -> Map<String, Value> {
    // A test reads it.
    serde_json::from_str(include_str!("openapi/metadata.json")).unwrap_or_default()
}

/// The schemas of a kind and of its lists, by their names.
fn schemas_of(kind: &Kind, version: &KindVersion) -> [(String, Value); 2] {
    let name = schema_name(kind, &version.name);
    [(format!("{name}List"), list_schema(kind, &version.name, &name)), (name, schema(kind, version))]
}

fn paths_of(kind: &Kind, version: &KindVersion) -> Map<String, Value> {
    let mut paths = Map::new();
    let (group, name, plural) = (&kind.group, &version.name, &kind.names.plural);
    let root = if group.is_empty() { format!("/api/{name}") } else { format!("/apis/{group}/{name}") };
    let scope = if kind.is_namespaced { "/namespaces/{namespace}" } else { "" };
    let list = format!("{root}{scope}/{plural}");
    let object = format!("{list}/{{name}}");
    let mut add = |path: String, methods: &[(&str, &str)]| {
        let is_possible = |method: &str| match method {
            "get" => true,
            "post" => kind.takes(Write::Create),
            "delete" => kind.takes(Write::Delete),
            _ => kind.takes(Write::Update),
        };
        let possible = methods.iter().filter(|(method, _)| is_possible(method));
        let mut operations: Map<String, Value> =
            possible.map(|(method, action)| ((*method).to_owned(), operation(kind, version, method, action))).collect();
        let named = ["namespace", "name"].into_iter().filter(|name| path.contains(&format!("{{{name}}}")));
        let parameter = |name| json!({"name": name, "in": "path", "required": true, "schema": {"type": "string"}});
        let parameters: Vec<Value> = named.map(parameter).collect();
        if !parameters.is_empty() {
            operations.insert("parameters".into(), parameters.into());
        }
        paths.insert(path, operations.into());
    };
    if kind.is_namespaced {
        add(format!("{root}/{plural}"), &[("get", "list")]);
    }
    add(list, &[("get", "list"), ("post", "post"), ("delete", "deletecollection")]);
    let all = [("get", "get"), ("put", "put"), ("patch", "patch"), ("delete", "delete")];
    for part in [version.has_status.then_some("status"), version.scale.as_ref().map(|_| "scale")].into_iter().flatten()
    {
        add(format!("{object}/{part}"), &all[..3]);
    }
    add(object, &all);
    paths
}

/// An operation. Clients look for the parameter `fieldValidation` in that of PATCH, and for the types of patches.
fn operation(kind: &Kind, version: &KindVersion, method: &str, action: &str) -> Value {
    let names: &[&str] = match action {
        "get" => &["resourceVersion"],
        "list" => &["continue", "fieldSelector", "labelSelector", "limit", "resourceVersion", "resourceVersionMatch"],
        "delete" => &["dryRun", "propagationPolicy"],
        "deletecollection" => &["dryRun", "fieldSelector", "labelSelector", "propagationPolicy"],
        "patch" => &["dryRun", "fieldManager", "fieldValidation", "force"],
        _ => &["dryRun", "fieldManager", "fieldValidation"],
    };
    let parameter = |name: &&str| {
        let value_type = if *name == "limit" { "integer" } else { "string" };
        json!({"name": name, "in": "query", "schema": {"type": value_type}})
    };
    let content = |schema: Value| json!({"application/json": {"schema": schema}});
    let reference =
        |suffix: &str| json!({"$ref": format!("#/components/schemas/{}{suffix}", schema_name(kind, &version.name))});
    let response = match action {
        "list" => reference("List"),
        // The object or the objects, or only that it is done.
        "delete" | "deletecollection" => json!({"type": "object"}),
        _ => reference(""),
    };
    let mut responses = Map::new();
    let done = if method == "post" { ("201", "Created") } else { ("200", "OK") };
    responses.insert(done.0.into(), json!({"description": done.1, "content": content(response.clone())}));
    if action == "patch" || action == "put" {
        responses.insert("201".into(), json!({"description": "Created", "content": content(response)}));
    }
    responses.extend(REJECTIONS.map(|(status, description)| (status.to_owned(), json!({"description": description}))));
    let mut operation = json!({
        "parameters": names.iter().map(parameter).collect::<Vec<_>>(),
        "responses": responses,
        "x-kubernetes-action": action,
        "x-kubernetes-group-version-kind": group_version_kind(kind, &version.name),
    });
    match method {
        "post" | "put" => operation["requestBody"] = json!({"required": true, "content": content(reference(""))}),
        "patch" => {
            let types = ["application/json-patch+json", "application/merge-patch+json", "application/apply-patch+yaml"];
            let strategic = kind.is_builtin().then_some("application/strategic-merge-patch+json");
            let patch = |name: &str| {
                let object = json!({"type": "object"});
                let schema =
                    if name.contains("json-patch") { json!({"type": "array", "items": object}) } else { object };
                (name.to_owned(), json!({"schema": schema}))
            };
            let content: Map<String, Value> = types.into_iter().chain(strategic).map(patch).collect();
            operation["requestBody"] = json!({"required": true, "content": content});
        }
        _ => {}
    }
    operation
}

fn list_schema(kind: &Kind, version: &str, item: &str) -> Value {
    let text = json!({"type": "string"});
    let items = json!({"type": "array", "items": {"$ref": format!("#/components/schemas/{item}")}});
    json!({
        "type": "object",
        "description": format!("A list of {} objects", kind.names.kind),
        "required": ["items"],
        "properties": {"apiVersion": text, "kind": text, "metadata": {"type": "object"}, "items": items},
        "x-kubernetes-group-version-kind": [{"group": kind.group, "version": version, "kind": kind.names.list}],
    })
}

/// The schema of a kind with the fields that all objects have.
fn schema(kind: &Kind, version: &KindVersion) -> Value {
    let mut schema = version.schema.source();
    drop_empty_properties(&mut schema);
    let properties = as_map(as_map(&mut schema).entry("properties").or_insert(Value::Null));
    let texts = [
        ("apiVersion", "APIVersion defines the API group and version of this representation"),
        ("kind", "The name of the kind"),
    ];
    for (field, description) in texts {
        properties.insert(field.into(), json!({"type": "string", "description": description}));
    }
    let reference = json!({"$ref": format!("#/components/schemas/{OBJECT_META}")});
    let description = "Standard object's metadata: name, labels and the fields that the server sets";
    properties.insert("metadata".into(), json!({"description": description, "allOf": [reference], "default": {}}));
    schema["x-kubernetes-group-version-kind"] = json!([group_version_kind(kind, &version.name)]);
    if !version.selectable.is_empty() {
        let fields = version.selectable.iter().map(|field| json!({"fieldPath": field.name}));
        schema["x-kubernetes-selectable-fields"] = fields.collect();
    }
    schema
}

/// Clients compare the schemas with those of Kubernetes, which leaves out an empty map of fields.
fn drop_empty_properties(schema: &mut Value) {
    let Value::Object(keywords) = schema else { return };
    if keywords.get("properties") == Some(&json!({})) {
        keywords.remove("properties");
    }
    if let Some(Value::Object(properties)) = keywords.get_mut("properties") {
        properties.values_mut().for_each(drop_empty_properties);
    }
    for keyword in ["items", "additionalProperties"] {
        keywords.get_mut(keyword).into_iter().for_each(drop_empty_properties);
    }
}

fn group_version_kind(kind: &Kind, version: &str) -> Value {
    json!({"group": kind.group, "version": version, "kind": kind.names.kind})
}

/// The group backwards, the version and the kind, as other documents name schemas.
fn schema_name(kind: &Kind, version: &str) -> String {
    let mut parts: Vec<&str> = kind.group.split('.').rev().filter(|part| !part.is_empty()).collect();
    parts.extend([version, &kind.names.kind]);
    parts.join(".")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kind::crd::Builtin;

    #[test]
    fn a_document_has_the_schemas_that_it_refers_to() {
        let document = document(&Catalog::common(), "apiextensions.k8s.io", "v1").unwrap();
        let schemas = document["components"]["schemas"].as_object().unwrap();
        let text = document.to_string();
        let references = text.split("#/components/schemas/").skip(1).map(|rest| rest.split('"').next().unwrap());
        for reference in references {
            assert!(schemas.contains_key(reference), "{reference}");
        }
    }

    /// Generators of requests leave out a route with an undeclared part.
    #[test]
    fn every_part_of_a_path_is_declared() {
        for group in ["", "rbac.authorization.k8s.io", "apiextensions.k8s.io"] {
            let document = document(&Catalog::common(), group, "v1").unwrap();
            for (path, item) in document["paths"].as_object().unwrap() {
                let declared = item["parameters"].as_array().into_iter().flatten();
                let names: Vec<&str> = declared.map(|parameter| parameter["name"].as_str().unwrap()).collect();
                let used: Vec<&str> = path.split('{').skip(1).filter_map(|rest| rest.split('}').next()).collect();
                assert_eq!(names, used, "{path}");
                for (method, operation) in item.as_object().unwrap().iter().filter(|(name, _)| *name != "parameters") {
                    for status in ["400", "404", "422"] {
                        assert!(operation["responses"][status].is_object(), "{method} {path}: {status}");
                    }
                }
            }
        }
    }

    #[test]
    fn a_schema_names_the_fields_of_selectors() {
        let document = document(&Catalog::common(), "", "v1").unwrap();
        let fields = &document["components"]["schemas"]["v1.Event"]["x-kubernetes-selectable-fields"];
        assert!(fields.as_array().unwrap().contains(&json!({"fieldPath": "involvedObject.name"})), "{fields}");
        let mut schema = json!({"properties": {"a": {"items": {"type": "object", "properties": {}}}}});
        drop_empty_properties(&mut schema);
        assert_eq!(schema, json!({"properties": {"a": {"items": {"type": "object"}}}}));
    }

    #[test]
    fn the_hash_changes_with_the_definitions_of_the_group() {
        let changed = |kinds: &[Arc<Kind>]| index(&Catalog::new(kinds.to_vec()))["paths"].clone();
        let (all, without) = (changed(Builtin::Common.kinds()), changed(&Builtin::Common.kinds()[4..]));
        assert_ne!(all["apis/rbac.authorization.k8s.io/v1"], without["apis/rbac.authorization.k8s.io/v1"]);
        assert_eq!(all["api/v1"], without["api/v1"]);
    }
}
