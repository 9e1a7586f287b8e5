//! Multi-member clusters, and lists that span several reads.

use std::collections::{BTreeSet, HashMap};

use futures_util::future::join_all;
use microcluster::testing::{Cluster, address_free, eventually};
use microcluster_apiserver::ApiServer;
use serde_json::{Value, json};

use crate::send::Api;

pub const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const NOTES: &str = "/apis/notes.example/v1/namespaces/a/notes";

pub async fn call(api: &Api, method: &str, path: &str, body: Value) -> Value {
    let request = json!({"method": method, "path": path, "body": body});
    api.run(&request, &mut HashMap::new()).await
}

pub fn definition(plural: &str, kind: &str) -> Value {
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": format!("{plural}.notes.example")},
        "spec": {
            "group": "notes.example", "scope": "Namespaced", "names": {"plural": plural, "kind": kind},
            "versions": [{
                "name": "v1", "served": true, "storage": true,
                "schema": {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}},
            }],
        },
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_list_has_the_writes_of_all_members() {
    let cluster =
        Cluster::start(3, |builder| builder.module(ApiServer::new().listen(address_free().to_string()))).await;
    let apis: Vec<Api> = cluster
        .members()
        .map(|member| {
            let servers = member.state().servers();
            let address = servers.into_iter().find(|(name, _)| *name == "apiserver").expect("the server").1;
            Api::new(member, address)
        })
        .collect();
    assert_eq!(call(&apis[0], "POST", DEFINITIONS, definition("notes", "Note")).await["status"], 201);
    for api in &apis {
        eventually("the member serves the kind", async || match call(api, "GET", NOTES, Value::Null).await {
            response if response["status"] == 200 => Ok(()),
            response => Err(response.to_string()),
        })
        .await;
    }
    // More than one read has, so the response is a stream.
    const COUNT: usize = 1200;
    for start in (0..COUNT).step_by(100) {
        let writes = (start..start + 100).map(|number| {
            let note = json!({
                "apiVersion": "notes.example/v1", "kind": "Note", "metadata": {"name": format!("n{number}")},
            });
            call(&apis[number % apis.len()], "POST", NOTES, note)
        });
        assert!(join_all(writes).await.iter().all(|response| response["status"] == 201));
    }
    for api in &apis {
        let list = call(api, "GET", NOTES, Value::Null).await;
        let items = list["answer"]["items"].as_array().expect("items");
        let versions: BTreeSet<String> =
            items.iter().map(|item| item["metadata"]["resourceVersion"].to_string()).collect();
        assert_eq!((items.len(), versions.len()), (COUNT, COUNT));
    }
    let deleted = call(&apis[1], "DELETE", NOTES, Value::Null).await;
    assert_eq!(deleted["answer"]["items"].as_array().map(Vec::len), Some(COUNT));
    assert_eq!(call(&apis[2], "GET", NOTES, Value::Null).await["answer"]["items"], json!([]));
}
