//! Checks API server watches against the write history while leaders are killed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cluster_tests::{Daemon, Fixtures, TestCluster, address_free, eventually};
use http::{Method, Request};
use http_body_util::BodyExt;
use microcluster_client::Client;
use serde_json::{Value, json};
use tokio::task::JoinSet;

const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const NOTES: &str = "/apis/notes.example/v1/namespaces/default/notes";
/// The name of the last object, with which the watches end.
const LAST: &str = "last";
const KILLS: usize = 2;
/// Writes between two kills.
const WRITES: u64 = 40;
/// Pause after a request that failed.
const PAUSE: Duration = Duration::from_millis(5);

/// A change: its version, its type, and the name of the object.
type Event = (u64, String, String);

#[tokio::test]
async fn watches_have_each_change_once_and_in_order_while_leaders_are_killed() {
    let daemon = |number: usize| {
        let (mut daemon, address) = (Daemon::new(&format!("c{number}")), address_free());
        daemon.arguments(["--apiserver", &address.to_string()]);
        (daemon, address)
    };
    let (daemons, addresses): (Vec<_>, Vec<_>) = (1..=3).map(daemon).unzip();
    let mut cluster = TestCluster::of(daemons).await;
    let members = cluster.members.iter().zip(&addresses);
    let clients: Vec<Client> = members
        .map(|(member, address)| Client::tls(*address, Some(&member.identity()), &member.trust()).unwrap())
        .collect();
    assert_eq!(send(&clients[0], Method::POST, DEFINITIONS, &definition()).await.map(|sent| sent.0), Some(201));
    let start = eventually("all members serve the kind", async || {
        let mut version = 0;
        for client in &clients {
            let (_, list) =
                send(client, Method::GET, NOTES, &Value::Null).await.filter(|sent| sent.0 == 200).ok_or("no")?;
            version = version_of(&list);
        }
        Ok::<_, &str>(version)
    })
    .await;

    let mut watches = JoinSet::new();
    for first in 0..clients.len() {
        let mut clients = clients.clone();
        clients.rotate_left(first);
        watches.spawn(watch(clients, start));
    }
    let (stop, written) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
    let mut writers = JoinSet::new();
    for first in 0..clients.len() {
        let mut clients = clients.clone();
        clients.rotate_left(first);
        writers.spawn(write(clients, first, stop.clone(), written.clone()));
    }
    for _ in 0..KILLS {
        let leader = cluster.leader().await;
        cluster.members[leader].kill();
        let goal = written.load(Ordering::SeqCst) + WRITES;
        eventually("the others write", async || match written.load(Ordering::SeqCst) {
            done if done >= goal => Ok(()),
            done => Err(format!("{done} of {goal}")),
        })
        .await;
        cluster.members[leader].start_again().await;
    }
    stop.store(true, Ordering::SeqCst);
    let acknowledged: BTreeSet<u64> = writers.join_all().await.into_iter().flatten().collect();
    eventually("the last write", async || match send(&clients[0], Method::POST, NOTES, &note(LAST)).await {
        Some((201 | 409, _)) => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await;

    let sql = "SELECT version, iif(body IS NULL, 'DELETED', iif(previous IS NULL, 'ADDED', 'MODIFIED')), name \
               FROM apiserver_changes WHERE resource = 'notes.notes.example' ORDER BY version";
    let rows = cluster.any().sql(sql).await;
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    let history: Vec<Event> = rows.iter().map(|row| (row[0].as_u64().unwrap(), text(&row[1]), text(&row[2]))).collect();
    let versions: BTreeSet<u64> = history.iter().map(|(version, ..)| *version).collect();
    assert!(acknowledged.is_subset(&versions), "lost: {:?}", acknowledged.difference(&versions).collect::<Vec<_>>());
    for seen in watches.join_all().await {
        let differs = seen.iter().zip(&history).find(|(seen, written)| seen != written);
        assert_eq!((differs, seen.len()), (None, history.len()));
    }
    println!("{} changes, {} of them acknowledged", history.len(), acknowledged.len());
}

/// Follows the changes after a version until the last object is there. When a watch ends, the next member continues it.
async fn watch(mut clients: Vec<Client>, mut version: u64) -> Vec<Event> {
    let mut seen = Vec::new();
    loop {
        let path = format!("{NOTES}?watch=true&resourceVersion={version}");
        let request = Request::get(path).body(Bytes::new()).unwrap();
        let mut line = Vec::new();
        if let Ok(response) = clients[0].forward(request).await
            && response.status() == 200
        {
            let mut body = response.into_body();
            while let Some(Ok(frame)) = body.frame().await {
                for byte in frame.into_data().unwrap() {
                    line.push(byte);
                    if byte != b'\n' {
                        continue;
                    }
                    let event: Value = serde_json::from_slice(&std::mem::take(&mut line)).unwrap();
                    let (kind, object) = (event["type"].as_str().unwrap(), &event["object"]);
                    assert_ne!(kind, "ERROR", "{object}");
                    let name = object["metadata"]["name"].as_str().unwrap().to_owned();
                    version = version_of(object);
                    let is_last = name == LAST;
                    seen.push((version, kind.to_owned(), name));
                    if is_last {
                        return seen;
                    }
                }
            }
        }
        clients.rotate_left(1);
        tokio::time::sleep(PAUSE).await;
    }
}

/// Creates, changes and deletes objects, and returns the versions of the acknowledged creations and changes.
async fn write(mut clients: Vec<Client>, writer: usize, stop: Arc<AtomicBool>, written: Arc<AtomicU64>) -> Vec<u64> {
    let mut versions = Vec::new();
    for number in 0.. {
        let name = format!("n{writer}-{number}");
        let path = format!("{NOTES}/{name}");
        let change = json!([{"op": "add", "path": "/text", "value": "changed"}]);
        for (method, path, body) in [
            (Method::POST, NOTES, note(&name)),
            (Method::PATCH, path.as_str(), change),
            (Method::DELETE, path.as_str(), Value::Null),
        ] {
            if stop.load(Ordering::SeqCst) {
                return versions;
            }
            let is_deletion = method == Method::DELETE;
            match send(&clients[0], method, path, &body).await {
                Some((200 | 201, response)) => {
                    written.fetch_add(1, Ordering::SeqCst);
                    if !is_deletion {
                        versions.push(version_of(&response));
                    }
                }
                // The outcome can be unknown, and then the object of the next request is missing.
                _ => {
                    clients.rotate_left(1);
                    tokio::time::sleep(PAUSE).await;
                }
            }
        }
    }
    versions
}

/// The status and the body of the response, if there is one.
async fn send(client: &Client, method: Method, path: &str, body: &Value) -> Option<(u16, Value)> {
    let kind = if method == Method::PATCH { "application/json-patch+json" } else { "application/json" };
    let body = if body.is_null() { Bytes::new() } else { body.to_string().into() };
    let request = Request::builder().method(method).uri(path).header("content-type", kind).body(body).unwrap();
    let response = client.forward(request).await.ok()?;
    let status = response.status().as_u16();
    let body = response.into_body().collect().await.ok()?.to_bytes();
    Some((status, serde_json::from_slice(&body).unwrap_or_default()))
}

fn version_of(object: &Value) -> u64 {
    object["metadata"]["resourceVersion"].as_str().unwrap().parse().unwrap()
}

fn note(name: &str) -> Value {
    json!({"apiVersion": "notes.example/v1", "kind": "Note", "metadata": {"name": name}})
}

fn definition() -> Value {
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "notes.notes.example"},
        "spec": {
            "group": "notes.example", "scope": "Namespaced", "names": {"plural": "notes", "kind": "Note"},
            "versions": [{
                "name": "v1", "served": true, "storage": true,
                "schema": {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}},
            }],
        },
    })
}
