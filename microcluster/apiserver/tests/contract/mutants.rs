//! Replays kube-apiserver's verdicts on mutants of the manifests in `mutants.yaml`. `mutants.py` records them.

use serde_json::{Value, json};

use crate::send::Api;
use crate::workloads::{patch, start};

/// The operation, a JSON pointer, the new value or `null` to remove it, and the field that Kubernetes rejects.
type Mutant = (String, String, Value, String);

#[tokio::test(flavor = "multi_thread")]
async fn mutants_get_the_verdicts_of_kubernetes() {
    let (_cluster, api) = start().await;
    let mut recording: Vec<(Value, Vec<Mutant>)> = Vec::new();
    for line in include_str!("mutants.jsonl").lines() {
        match serde_json::from_str(line).expect("JSON") {
            manifest @ Value::Object(_) => recording.push((manifest, Vec::new())),
            mutant => {
                recording.last_mut().expect("a manifest").1.push(serde_json::from_value(mutant).expect("a mutant"))
            }
        }
    }
    let mut wrong = Vec::new();
    for (manifest, mutants) in &recording {
        let collection = manifest["collection"].as_str().expect("a path");
        let mut stored = None;
        for (operation, pointer, value, field) in mutants {
            let (status, response) = if operation == "create" {
                api.call("POST", &format!("{collection}?dryRun=All"), mutated(&manifest["object"], pointer, value))
                    .await
            } else {
                if stored.is_none() {
                    stored = Some(store(&api, collection, manifest).await);
                }
                let path = stored.as_deref().expect("a path");
                let path = if operation == "update" { path.to_owned() } else { format!("{path}/{operation}") };
                patch(&api, &format!("{path}?dryRun=All"), "application/json-patch+json", json_patch(pointer, value))
                    .await
            };
            let is_right = if status < 300 { field.is_empty() } else { status == 422 && !field.is_empty() };
            if !is_right {
                let message = &response["message"];
                wrong.push(format!("{operation} {collection} {pointer} {value}: {status} {message}, not {field:?}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{} verdicts differ:\n{}", wrong.len(), wrong.join("\n"));
}

/// kube-apiserver 1.34.3 accepts each object, and then each merge patch. No single mutation leads to these.
#[tokio::test(flavor = "multi_thread")]
async fn unusual_objects_and_updates_are_accepted() {
    let (_cluster, api) = start().await;
    for line in include_str!("unusual.jsonl").lines() {
        let (collection, object, subresource, change): (String, Value, String, Value) =
            serde_json::from_str(line).expect("a case");
        let created = api.create(&collection, object).await;
        let path = format!("{collection}/{}{subresource}", created["metadata"]["name"].as_str().expect("a name"));
        let (status, response) = patch(&api, &path, "application/merge-patch+json", change).await;
        assert_eq!(status, 200, "{path}: {response}");
    }
}

/// Creates the object, writes its subresources, and returns its path.
async fn store(api: &Api, collection: &str, manifest: &Value) -> String {
    let created = api.create(collection, manifest["object"].clone()).await;
    let path = format!("{collection}/{}", created["metadata"]["name"].as_str().expect("a name"));
    for (part, change) in manifest["parts"].as_object().expect("parts") {
        let (status, response) =
            patch(api, &format!("{path}/{part}"), "application/merge-patch+json", change.clone()).await;
        assert_eq!(status, 200, "{path}/{part}: {response}");
    }
    path
}

fn mutated(object: &Value, pointer: &str, value: &Value) -> Value {
    let (mut object, (parent, last)) = (object.clone(), pointer.rsplit_once('/').expect("a pointer"));
    match (object.pointer_mut(parent).expect("a parent"), last.parse::<usize>()) {
        (Value::Array(items), Ok(index)) if value.is_null() => drop(items.remove(index)),
        (Value::Array(items), Ok(index)) => items[index] = value.clone(),
        (Value::Array(items), Err(_)) => items.push(value.clone()),
        (parent, _) => {
            let (fields, name) = (parent.as_object_mut().expect("a map"), last.replace("~1", "/").replace("~0", "~"));
            drop(if value.is_null() { fields.remove(&name) } else { fields.insert(name, value.clone()) });
        }
    }
    object
}

fn json_patch(pointer: &str, value: &Value) -> Value {
    let is_index = pointer.rsplit('/').next().is_some_and(|last| last.parse::<usize>().is_ok());
    let verb = match value {
        Value::Null => "remove",
        _ if is_index => "replace",
        _ => "add",
    };
    json!([{"op": verb, "path": pointer, "value": value}])
}
