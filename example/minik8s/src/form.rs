//! Converts between stored objects and the JSON of the routes.

use std::sync::LazyLock;

use kube::api::DynamicObject;
use schemars::schema_for;
use serde::Deserialize as _;
use serde_json::{Value, json};

use crate::kinds::{Kind, Metadata, schema};
use crate::response::{Failure, Result};

/// The fields that all kinds have in common.
static HEAD: LazyLock<Value> = LazyLock::new(|| json!({"properties": {"kind": {}, "metadata": schema_for!(Metadata)}}));

/// The body of a request about an object.
pub(crate) struct Body {
    pub metadata: Metadata,
    pub content: Value,
}

impl Body {
    /// Parses a request body. The kind is optional and may be lowercase.
    pub fn parse<K: Kind>(text: &[u8]) -> Result<Body> {
        let content = parse(text)?;
        let mut head = json!({"metadata": {}});
        merge(&HEAD, &mut head, &content);
        let metadata = Metadata::deserialize(&head["metadata"]);
        let metadata = metadata.map_err(|error| Failure::bad_request(format!("metadata: {error}")))?;
        match head["kind"].as_str() {
            Some(kind) if !kind.eq_ignore_ascii_case(&K::kind(&())) => {
                Err(Failure::bad_request(format!("the body has the kind {kind:?}, and the path {:?}", K::kind(&()))))
            }
            _ => Ok(Body { metadata, content }),
        }
    }

    /// Merges the body into an object. Fields that the body omits are unchanged.
    pub fn write_to<K: Kind>(&self, object: &mut DynamicObject) {
        merge(schema::<K>(), &mut object.data, &self.content);
        let Metadata { labels, annotations, .. } = &self.metadata;
        if !labels.is_empty() {
            object.metadata.labels = Some(labels.clone());
        }
        if !annotations.is_empty() {
            object.metadata.annotations = Some(annotations.clone());
        }
    }
}

/// A new object, to which a body adds. All fields have defaults, so clients may leave out the spec.
pub(crate) fn empty<K: Kind>() -> Value {
    let required = schema::<K>()["required"].as_array().into_iter().flatten();
    required.filter_map(Value::as_str).map(|name| (name, json!({}))).collect()
}

/// The fields of a status that a body says something about.
pub(crate) fn parse_status<K: Kind>(text: &[u8]) -> Result<Value> {
    let mut status = json!({});
    merge(&schema::<K>()["properties"]["status"], &mut status, &parse(text)?);
    Ok(status)
}

/// The object with all its fields, and of the metadata those that clients know.
pub(crate) fn show<K: Kind>(object: &K) -> Value {
    let mut shown = json!(object);
    let metadata = object.meta().clone();
    shown["apiVersion"] = "v1".into();
    shown["metadata"] = json!(Metadata {
        uuid: metadata.uid.unwrap_or_default(),
        name: metadata.name.unwrap_or_default(),
        namespace: metadata.namespace.unwrap_or_default(),
        labels: metadata.labels.unwrap_or_default(),
        annotations: metadata.annotations.unwrap_or_default(),
    });
    shown
}

fn parse(text: &[u8]) -> Result<Value> {
    match serde_json::from_slice(text) {
        Ok(object @ Value::Object(_)) => Ok(object),
        Ok(_) => Err(Failure::bad_request("the body must be a JSON object")),
        Err(error) => Err(Failure::bad_request(format!("the body is not valid JSON: {error}"))),
    }
}

/// Writes the fields of `given` into `current`, spelled as the schema has them. Clients send every field that they
/// know, so null and an empty text say nothing. Lists, and maps whose keys are free, are replaced as a whole.
fn merge(schema: &Value, current: &mut Value, given: &Value) {
    match (schema["properties"].as_object(), schema["items"].get("properties"), given) {
        (Some(properties), _, Value::Object(given)) => {
            if !current.is_object() {
                *current = json!({});
            }
            for (name, value) in given.iter().filter(|(_, value)| !value.is_null() && *value != "") {
                let property = properties.iter().find(|(property, _)| property.eq_ignore_ascii_case(name));
                if let Some((property, schema)) = property {
                    merge(schema, &mut current[property], value);
                }
            }
        }
        (_, Some(_), Value::Array(given)) => {
            let item = |given: &Value| {
                let mut item = Value::Null;
                merge(&schema["items"], &mut item, given);
                item
            };
            *current = given.iter().map(item).collect();
        }
        _ => *current = given.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kinds::{Pod, Service};

    #[test]
    fn a_body_changes_what_it_names_in_any_spelling() {
        let mut pod = json!({"spec": {"nodeName": "n1", "nodeSelector": {"a": "1"}, "containers": [{"name": "old"}]}});
        let given = json!({"Spec": {
            "NodeName": "", "volumes": null, "nodeSelector": {"B": ""}, "other": 1,
            "containers": [{"Name": "new", "ports": [{"ContainerPort": "80"}], "args": ["", "x"], "Env": null}],
        }});
        merge(schema::<Pod>(), &mut pod, &given);
        let container = json!({"name": "new", "Ports": [{"containerPort": "80"}], "args": ["", "x"]});
        assert_eq!(pod, json!({"spec": {"nodeName": "n1", "nodeSelector": {"B": ""}, "containers": [container]}}));
    }

    #[test]
    fn a_shown_object_has_all_fields() {
        let service = show(&Service::new("s1", Default::default()));
        assert_eq!(service["spec"], json!({"Selector": {}, "Ports": [], "Type": "", "ClusterIP": ""}));
        assert_eq!(service["metadata"]["uuid"], "");
    }
}
