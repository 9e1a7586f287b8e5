//! CPU-heavy requests do not block the runtime.

use std::sync::mpsc::channel;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use microcluster::testing::{Cluster, address_free};
use microcluster_apiserver::{ApiServer, Limits};
use serde_json::{Value, json};
use tokio::runtime::Builder;
use tokio::sync::Notify;

use crate::send::Api;
use crate::watches::start;

const MAPS: &str = "/api/v1/namespaces/a/configmaps";

/// A small machine has one thread for all requests. A rule of this product blocks its thread until another client has
/// a response.
#[test]
fn others_are_served_during_a_large_request() {
    let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("a runtime");
    runtime.block_on(async {
        let (begun, (responded, wait)) = (Arc::new(Notify::new()), channel());
        let (begins, wait) = (begun.clone(), Arc::new(Mutex::new(wait)));
        let address = address_free();
        let cluster = Cluster::start(1, move |builder| {
            let (begins, wait) = (begins.clone(), wait.clone());
            let api = ApiServer::new().listen(address.to_string()).admit_all(move |change| {
                let (begins, wait) = (begins.clone(), wait.clone());
                async move {
                    if change.resource == "configmaps" {
                        begins.notify_one();
                        let wait = wait.lock().expect("no other request waits");
                        wait.recv_timeout(Duration::from_mins(1)).expect("another client gets its answer");
                    }
                    Ok(change)
                }
            });
            builder.module(api)
        })
        .await;
        let api = Api::new(cluster.member(0), address);
        let map = json!({
            "apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "m"}, "data": {"x": "y".repeat(1 << 19)},
        });
        let other = async {
            begun.notified().await;
            assert_eq!(api.call("GET", MAPS, Value::Null).await.0, 200);
            responded.send(()).expect("the rule waits");
        };
        let ((status, _), ()) = tokio::join!(api.call("POST", MAPS, map), other);
        assert_eq!(status, 201);
    });
}

/// Each of these once took hours, and the server was unresponsive meanwhile.
#[tokio::test(flavor = "multi_thread")]
async fn a_body_of_brackets_is_rejected() {
    let (_cluster, api) = start(Limits::default()).await;
    let brackets = "[".repeat((3 << 20) - 100);
    let map = format!(r#"{{"apiVersion":"v1","kind":"ConfigMap","metadata":{{"name":"n"}},"value":{brackets}"#);
    for (method, path, content_type) in [
        ("POST", MAPS.to_owned(), "application/yaml"),
        ("POST", MAPS.to_owned(), "application/json"),
        ("PATCH", format!("{MAPS}/n?fieldManager=me"), "application/apply-patch+yaml"),
        ("DELETE", format!("{MAPS}/n"), "application/yaml"),
    ] {
        let (status, ..) = api.exchange(method, &path, [content_type, "application/json"], map.clone()).await;
        assert_eq!(status, 400, "{method} {content_type}");
    }
}
