//! Watch resumption and timeouts, and request limits.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use microcluster::changes::Kept;
use microcluster::db::Consistency;
use microcluster::testing::{Cluster, address_free, eventually};
use microcluster_apiserver::{ApiServer, Limits};
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::members::{DEFINITIONS, call, definition};
use crate::send::Api;

pub async fn start(limits: Limits) -> (Cluster, Api) {
    let address = address_free();
    let api = move || ApiServer::new().listen(address.to_string()).limits(limits);
    let cluster = Cluster::start(1, move |builder| builder.module(api())).await;
    let api = Api::new(cluster.member(0), address);
    (cluster, api)
}

fn path(plural: &str) -> String {
    format!("/apis/notes.example/v1/namespaces/default/{plural}")
}

async fn create(api: &Api, plural: &str, name: &str) -> u64 {
    let kind = if plural == "notes" { "Note" } else { "Page" };
    let object = json!({"apiVersion": "notes.example/v1", "kind": kind, "metadata": {"name": name}});
    let response = call(api, "POST", &path(plural), object).await;
    assert_eq!(response["status"], 201, "{response}");
    // Here the number of a version is the version itself.
    let version = response["answer"]["metadata"]["resourceVersion"].as_str().expect("a version");
    version.trim_start_matches("version ").parse().expect("a number")
}

/// The types of the events of a short watch, with the names of their objects or the reason of an error.
async fn watch(api: &Api, plural: &str, after: u64) -> Vec<String> {
    let path = format!("{}?watch=true&timeoutSeconds=1&resourceVersion={after}", path(plural));
    let response = call(api, "GET", &path, Value::Null).await;
    let events = response["answer"].as_array().expect("events");
    let shown = events.iter().map(|event| {
        let object = &event["object"];
        let about = object["metadata"]["name"].as_str().or(object["reason"].as_str()).expect("a name or a reason");
        format!("{} {about}", event["type"].as_str().expect("a type"))
    });
    shown.collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_of_a_quiet_kind_continues_after_many_changes_of_others() {
    let history = Kept { changes: 20, ..Limits::default().history };
    let (cluster, api) = start(Limits { history, ..Limits::default() }).await;
    for (plural, kind) in [("notes", "Note"), ("pages", "Page")] {
        assert_eq!(call(&api, "POST", DEFINITIONS, definition(plural, kind)).await["status"], 201);
    }
    let quiet = create(&api, "pages", "p1").await;
    let busy = create(&api, "notes", "n0").await;
    for number in 1..60 {
        create(&api, "notes", &format!("n{number}")).await;
    }
    let database = cluster.member(0).state().database().expect("the database");
    eventually("the history is short", async || {
        let sql = "SELECT min(version) FROM apiserver_changes";
        let oldest = database.query_row(Consistency::Local, sql, (), |row| row.get::<_, i64>(0)).await;
        let oldest = oldest.expect("an answer").expect("a row") as u64;
        if oldest > busy + 1 { Ok(()) } else { Err(oldest) }
    })
    .await;
    create(&api, "pages", "p2").await;
    assert_eq!(watch(&api, "pages", quiet).await, ["ADDED p2"]);
    assert_eq!(watch(&api, "notes", busy).await, ["ERROR Expired"]);
    assert_eq!(watch(&api, "pages", quiet - 1).await, ["ERROR Expired"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_ends_when_its_kind_is_described_in_another_way() {
    let (_cluster, api) = start(Limits::default()).await;
    assert_eq!(call(&api, "POST", DEFINITIONS, definition("notes", "Note")).await["status"], 201);
    let version = create(&api, "notes", "n1").await;
    let has_ended = AtomicBool::new(false);
    // The watch may begin after the first change.
    let change = async {
        for number in 0.. {
            let request = json!({
                "method": "PATCH", "path": format!("{DEFINITIONS}/notes.notes.example"),
                "headers": {"Content-Type": "application/merge-patch+json"},
                "body": {"spec": {"names": {"shortNames": [format!("n{number}")]}}},
            });
            assert_eq!(api.run(&request, &mut HashMap::new()).await["status"], 200);
            if has_ended.load(Ordering::SeqCst) {
                return;
            }
        }
    };
    let watching = async {
        let path = format!("{}?watch=true&resourceVersion={version}", path("notes"));
        let ended = timeout(Duration::from_mins(1), call(&api, "GET", &path, Value::Null)).await;
        has_ended.store(true, Ordering::SeqCst);
        ended.expect("the watch ends")
    };
    let (ended, ()) = tokio::join!(watching, change);
    assert_eq!(ended["answer"], json!([]));
    create(&api, "notes", "n2").await;
    assert_eq!(watch(&api, "notes", version).await, ["ADDED n2"], "the next watch does not end at the same change");
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_beyond_the_limits_are_rejected() {
    let create = async |limits: Limits| {
        let (_cluster, api) = start(limits).await;
        let rejected = call(&api, "POST", DEFINITIONS, definition("notes", "Note")).await;
        assert_eq!(call(&api, "GET", DEFINITIONS, Value::Null).await["status"], 200);
        (rejected["status"].clone(), rejected["answer"]["reason"].clone())
    };
    let default = Limits::default();
    assert_eq!(create(Limits { writes: 0, ..default }).await, (json!(429), json!("TooManyRequests")));
    assert_eq!(create(Limits { body_bytes: 100, ..default }).await, (json!(413), json!("RequestEntityTooLarge")));
}
