//! Selectors test objects as the client sees them, and watches share that work.

use std::time::Duration;

use http_body_util::BodyExt as _;
use microcluster::axum::body::{Bytes, HttpBody};
use microcluster_apiserver::Limits;
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::members::DEFINITIONS;
use crate::send::Api;
use crate::watches::start;
use crate::webhook_server::WebhookServer;
use crate::workloads::patch;

pub const OLD: &str = "/apis/fleet.example/v1/namespaces/default/hosts";
pub const NEW: &str = "/apis/fleet.example/v2/namespaces/default/hosts";
const MERGE: &str = "application/merge-patch+json";

/// `spec.node` of `v1` is `spec.machine` in `v2`, which also has it as a label.
pub fn convert(_: &str, request: &Value) -> Value {
    let mut objects = request["objects"].clone();
    for object in objects.as_array_mut().expect("objects") {
        object["apiVersion"] = request["desiredAPIVersion"].clone();
        let old = object["spec"].take();
        if request["desiredAPIVersion"] == "fleet.example/v2" {
            object["spec"] = json!({"machine": old["node"]});
            object["metadata"]["labels"]["machine"] = old["node"].clone();
        } else {
            object["spec"] = json!({"node": old["machine"]});
            object["metadata"]["labels"].as_object_mut().and_then(|labels| labels.remove("machine"));
        }
    }
    json!({"result": {"status": "Success"}, "convertedObjects": objects})
}

fn versions(stored: &str) -> Value {
    let version = |(name, field): (&str, &str)| {
        let spec = json!({"type": "object", "properties": {field: {"type": "string"}}});
        let status = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
        json!({
            "name": name, "served": true, "storage": name == stored, "subresources": {"status": {}},
            "selectableFields": [{"jsonPath": format!(".spec.{field}")}],
            "schema": {"openAPIV3Schema": {"type": "object", "properties": {"spec": spec, "status": status}}},
        })
    };
    json!([("v1", "node"), ("v2", "machine")].map(version))
}

/// Stored as `v1`.
pub fn definition(server: &WebhookServer) -> Value {
    let webhook = json!({"clientConfig": server.client_config("/"), "conversionReviewVersions": ["v1"]});
    json!({
        "metadata": {"name": "hosts.fleet.example"},
        "spec": {
            "group": "fleet.example", "scope": "Namespaced", "names": {"plural": "hosts", "kind": "Host"},
            "versions": versions("v1"), "conversion": {"strategy": "Webhook", "webhook": webhook},
        },
    })
}

pub fn host(name: &str, node: &str) -> Value {
    json!({"apiVersion": "fleet.example/v1", "kind": "Host", "metadata": {"name": name}, "spec": {"node": node}})
}

/// The events of a watch.
pub struct Events<B> {
    body: B,
    unread: Vec<u8>,
}

impl<B: HttpBody<Data = Bytes> + Unpin> Events<B> {
    pub fn new(body: B) -> Events<B> {
        Events { body, unread: Vec::new() }
    }

    /// `None` when the watch is closed or broken.
    pub async fn next(&mut self) -> Option<Value> {
        loop {
            if let Some(end) = self.unread.iter().position(|byte| *byte == b'\n') {
                let line: Vec<u8> = self.unread.drain(..=end).collect();
                return Some(serde_json::from_slice(&line).expect("JSON"));
            }
            let frame = timeout(Duration::from_mins(1), self.body.frame()).await.expect("an event in time");
            self.unread.extend(frame?.ok()?.into_data().ok()?);
        }
    }

    async fn expect(&mut self, event: &str, name: &str, machine: &str) {
        let next = self.next().await.expect("an event");
        let found = [&next["type"], &next["object"]["metadata"]["name"], &next["object"]["spec"]["machine"]];
        assert_eq!(found, [event, name, machine], "{next}");
    }
}

/// The names in a list, which is read in pages.
async fn names(api: &Api, path: &str, query: &str) -> Vec<String> {
    let (mut names, mut token) = (Vec::new(), String::new());
    loop {
        let (status, list) = api.call("GET", &format!("{path}?{query}&continue={token}"), Value::Null).await;
        assert_eq!(status, 200, "{list}");
        let items = list["items"].as_array().expect("items");
        names.extend(items.iter().map(|item| item["metadata"]["name"].as_str().expect("a name").to_owned()));
        token = list["metadata"]["continue"].as_str().expect("a token").to_owned();
        if token.is_empty() {
            return names;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn selectors_see_converted_objects_after_a_change_of_the_storage_version() {
    let ((_cluster, api), server) = (start(Limits::default()).await, WebhookServer::start(convert).await);
    api.create(DEFINITIONS, definition(&server)).await;
    for (name, node) in [("old-drop", "drop"), ("old-keep", "keep"), ("old-move", "keep")] {
        api.create(OLD, host(name, node)).await;
    }
    let change = json!({"spec": {"versions": versions("v2")}});
    assert_eq!(patch(&api, &format!("{DEFINITIONS}/hosts.fleet.example"), MERGE, change).await.0, 200);
    api.create(OLD, host("new-keep", "keep")).await;

    let kept = ["new-keep", "old-keep", "old-move"];
    for (path, query) in [
        (NEW, "fieldSelector=spec.machine=keep"),
        (NEW, "fieldSelector=spec.machine=keep&limit=1"),
        (NEW, "labelSelector=machine=keep"),
        (OLD, "fieldSelector=spec.node=keep&limit=2"),
    ] {
        assert_eq!(names(&api, path, query).await, kept, "{path}?{query}");
    }
    assert_eq!(names(&api, NEW, "fieldSelector=spec.machine=keep,metadata.name!=new-keep").await, kept[1..]);
    let (path, table) =
        (format!("{NEW}?fieldSelector=spec.machine=keep"), "application/json;as=Table;v=v1;g=meta.k8s.io");
    let (_, _, table) = api.exchange("GET", &path, ["application/json", table], "").await;
    assert_eq!(serde_json::from_slice::<Value>(&table).expect("a table")["rows"].as_array().map(Vec::len), Some(3));

    let mut events = Events::new(api.follow(&format!("{path}&watch=1")).await);
    for name in kept {
        events.expect("ADDED", name, "keep").await;
    }
    assert_eq!(patch(&api, &format!("{NEW}/old-move"), MERGE, json!({"spec": {"machine": "drop"}})).await.0, 200);
    events.expect("DELETED", "old-move", "keep").await;
    assert_eq!(api.call("DELETE", &format!("{NEW}?fieldSelector=spec.machine!=keep"), Value::Null).await.0, 200);
    assert_eq!(names(&api, NEW, "").await, kept[..2]);
    assert_eq!(api.call("DELETE", &format!("{NEW}/old-keep"), Value::Null).await.0, 200);
    events.expect("DELETED", "old-keep", "keep").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_field_selector_sees_a_default_that_was_added_later() {
    let (_cluster, api) = start(Limits::default()).await;
    let mut definition = crate::members::definition("notes", "Note");
    api.create(DEFINITIONS, definition.clone()).await;
    let notes = "/apis/notes.example/v1/namespaces/default/notes";
    api.create(notes, json!({"apiVersion": "notes.example/v1", "kind": "Note", "metadata": {"name": "n"}})).await;
    let version = &mut definition["spec"]["versions"][0];
    version["schema"]["openAPIV3Schema"]["properties"] = json!({"tier": {"type": "string", "default": "gold"}});
    version["selectableFields"] = json!([{"jsonPath": ".tier"}]);
    assert_eq!(patch(&api, &format!("{DEFINITIONS}/notes.notes.example"), MERGE, definition).await.0, 200);
    assert_eq!(api.call("DELETE", &format!("{notes}?fieldSelector=tier!=gold"), Value::Null).await.0, 200);
    assert_eq!(names(&api, notes, "fieldSelector=tier=gold").await, ["n"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn agents_share_the_conversions_of_their_lists_and_watches() {
    const AGENTS: usize = 12;
    let ((_cluster, api), server) = (start(Limits::default()).await, WebhookServer::start(convert).await);
    api.create(DEFINITIONS, definition(&server)).await;
    let agents: Vec<String> = (0..AGENTS).map(|number| format!("m{number}")).collect();
    for agent in &agents {
        api.create(OLD, host(agent, agent)).await;
    }
    let follow = async |agent: &String| {
        let mut events = Events::new(api.follow(&format!("{NEW}?watch=1&fieldSelector=spec.machine={agent}")).await);
        events.expect("ADDED", agent, agent).await;
        events
    };
    let mut watches = futures_util::future::join_all(agents.iter().map(follow)).await;
    let initial = converted(&server);
    assert!(initial < 2 * AGENTS, "{initial}");
    for (agent, events) in agents.iter().zip(&mut watches) {
        assert_eq!(patch(&api, &format!("{OLD}/{agent}/status"), MERGE, json!({"status": {"beat": 1}})).await.0, 200);
        events.expect("MODIFIED", agent, agent).await;
    }
    // The object after each change, and at most once the one before it.
    assert!(converted(&server) - initial <= 2 * AGENTS, "{}", converted(&server) - initial);
}

#[tokio::test(flavor = "multi_thread")]
async fn watches_that_lag_behind_bulk_writes_share_their_conversions() {
    const AGENTS: usize = 12;
    let ((_cluster, api), server) = (start(Limits::default()).await, WebhookServer::start(convert).await);
    api.create(DEFINITIONS, definition(&server)).await;
    let agents: Vec<String> = (0..AGENTS).map(|number| format!("m{number}")).collect();
    for agent in &agents {
        api.create(OLD, host(agent, agent)).await;
    }
    let start = api.call("GET", OLD, Value::Null).await.1["metadata"]["resourceVersion"].clone();
    let beat = async |agent: &String, beat: u32| {
        let status = json!({"status": {"beat": beat}});
        assert_eq!(patch(&api, &format!("{OLD}/{agent}/status"), MERGE, status).await.0, 200);
    };
    for agent in &agents {
        beat(agent, 1).await;
    }
    // These push the changes above out of the member's memory, which it fills only once it has a watch.
    let (maps, start) = ("/api/v1/namespaces/default/configmaps", start.as_str().expect("text"));
    let last = format!("{maps}?watch=1&fieldSelector=metadata.name=last&resourceVersion={start}");
    let mut last = Events::new(api.follow(&last).await);
    for agent in &agents {
        api.create(maps, json!({"metadata": {"name": agent}, "data": {"a": "x".repeat(800_000)}})).await;
    }
    api.create(maps, json!({"metadata": {"name": "last"}})).await;
    assert_eq!(last.next().await.expect("an event")["type"], "ADDED");

    let resume = async |agent: &String| {
        let path = format!("{NEW}?watch=1&fieldSelector=spec.machine={agent}&resourceVersion={start}");
        Events::new(api.follow(&path).await)
    };
    // Only watches that lag at the same time share their changes.
    let (before, held) = (converted(&server), server.hold().await);
    let mut watches = futures_util::future::join_all(agents.iter().map(resume)).await;
    drop(held);
    for (agent, events) in agents.iter().zip(&mut watches) {
        events.expect("MODIFIED", agent, agent).await;
    }
    let shared = converted(&server) - before;
    assert!(shared <= 3 * AGENTS, "both sides of each change, and at most once more for its own watch: {shared}");

    for (agent, events) in agents.iter().zip(&mut watches) {
        beat(agent, 2).await;
        events.expect("MODIFIED", agent, agent).await;
    }
}

/// The number of objects that the webhook has received.
fn converted(server: &WebhookServer) -> usize {
    server.requests("/").iter().map(|request| request["objects"].as_array().expect("objects").len()).sum()
}
