//! Concurrent writes to one object, and to objects that compete for something.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use microcluster::testing::{Cluster, address_free, eventually};
use microcluster_apiserver::{ApiServer, Limits};
use serde_json::{Value, json};

use crate::members::{DEFINITIONS, definition};
use crate::send::Api;
use crate::webhook_server::WebhookServer;
use crate::workloads::patch;

const NOTES: &str = "/apis/notes.example/v1/namespaces/default/notes";
const APPLY: &str = "application/apply-patch+yaml";
const MERGE: &str = "application/merge-patch+json";
/// A write waits for all others to its object, which can exceed the default timeouts on a busy machine.
const LONG: Duration = Duration::from_mins(4);

fn note(field: &str, value: Value) -> Value {
    json!({"apiVersion": "notes.example/v1", "kind": "Note", "metadata": {"name": "n"}, field: value})
}

/// Three members that serve the note `n`.
async fn start() -> (Cluster, Vec<Api>) {
    let limits = Limits { request_time: LONG, ..Limits::default() };
    let server = move || ApiServer::new().listen(address_free().to_string()).limits(limits);
    let cluster = Cluster::start(3, move |builder| builder.module(server())).await;
    let apis = cluster.members().map(|member| Api::new(member, member.server_address("apiserver")).with_timeout(LONG));
    let apis: Vec<Api> = apis.collect();
    let mut notes = definition("notes", "Note");
    let scale = json!({"specReplicasPath": ".spec.replicas", "statusReplicasPath": ".status.replicas"});
    notes["spec"]["versions"][0]["subresources"] = json!({"status": {}, "scale": scale});
    apis[0].create(DEFINITIONS, notes).await;
    apis[0].create(NOTES, note("spec", json!({"replicas": 0}))).await;
    for api in &apis {
        eventually("the member serves the kind", async || match api.call("GET", NOTES, Value::Null).await {
            (200, _) => Ok(()),
            (_, failure) => Err(failure),
        })
        .await;
    }
    (cluster, apis)
}

#[tokio::test(flavor = "multi_thread")]
async fn patches_without_a_precondition_all_succeed_through_all_members() {
    const CLIENTS: usize = 50;
    let (_cluster, apis) = start().await;
    let write = async |number: usize| {
        let (api, key) = (&apis[number % 3], format!("k{number}"));
        let (part, content_type, body) = match number % 5 {
            0 => ("", MERGE, json!({"spec": {&key: 1}})),
            1 => ("", APPLY, note("spec", json!({&key: 1}))),
            2 => ("/status", MERGE, json!({"status": {&key: 1}})),
            3 => ("/status", APPLY, note("status", json!({&key: 1}))),
            _ => ("/scale", MERGE, json!({"spec": {"replicas": number}})),
        };
        let (status, response) = patch(api, &format!("{NOTES}/n{part}?fieldManager={key}"), content_type, body).await;
        assert_eq!(status, 200, "{response}");
    };
    join_all((0..CLIENTS).map(write)).await;
    let (api, path) = (&apis[0], format!("{NOTES}/n"));
    let (_, stored) = api.call("GET", &path, Value::Null).await;
    let count = |part: &str| stored[part].as_object().map(|fields| fields.len());
    assert_eq!([count("spec"), count("status")], [Some(21), Some(20)], "{stored}");

    // Preconditions and field managers still conflict.
    let metadata = json!({"resourceVersion": stored["metadata"]["resourceVersion"]});
    let guarded =
        (0..6).map(|number| patch(&apis[number % 3], &path, MERGE, json!({"metadata": metadata, "n": number})));
    let mut statuses: Vec<u16> = join_all(guarded).await.into_iter().map(|(status, _)| status).collect();
    statuses.sort_unstable();
    assert_eq!(statuses, [200, 409, 409, 409, 409, 409]);
    assert_eq!(patch(api, &format!("{path}?fieldManager=other"), APPLY, note("spec", json!({"k1": 2}))).await.0, 409);
}

#[tokio::test(flavor = "multi_thread")]
async fn continuous_writers_on_the_leader_do_not_starve_another_member() {
    let (cluster, apis) = start().await;
    let (leader, path, is_done) = (cluster.leader().await, format!("{NOTES}/n"), AtomicBool::new(false));
    let write = async |member: usize| {
        let (status, response) =
            patch(&apis[member], &path, MERGE, json!({"spec": {"n": rand::random::<u32>()}})).await;
        assert_eq!(status, 200, "{response}");
    };
    let continuous = async |_| {
        while !is_done.load(Ordering::Relaxed) {
            write(leader).await;
        }
    };
    let distant = async {
        for _ in 0..3 {
            write((leader + 1) % 3).await;
        }
        is_done.store(true, Ordering::Relaxed);
    };
    tokio::join!(join_all((0..4).map(continuous)), distant);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_that_runs_out_of_time_gets_a_timeout_without_an_invitation_to_retry() {
    let limits = Limits { request_time: Duration::from_secs(3), ..Limits::default() };
    let ((_cluster, api), server) =
        (crate::watches::start(limits).await, WebhookServer::start(|_, _| Value::Null).await);
    let mut hosts = crate::selectors::definition(&server);
    hosts["spec"]["versions"][0]["storage"] = json!(false);
    hosts["spec"]["versions"][1]["storage"] = json!(true);
    // On a busy machine, these requests can time out too.
    eventually("the kind is served", async || {
        let (_, created) = api.call("POST", DEFINITIONS, hosts.clone()).await;
        match api.call("GET", crate::selectors::OLD, Value::Null).await {
            (200, _) => Ok(()),
            (status, _) => Err(format!("{status} after {created}")),
        }
    })
    .await;
    let (status, failure) = api.call("POST", crate::selectors::OLD, crate::selectors::host("h", "n")).await;
    assert_eq!((status, &failure["reason"]), (504, &json!("Timeout")), "{failure}");
    assert_eq!(failure["details"]["retryAfterSeconds"], Value::Null);
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_that_compete_for_a_group_or_a_budget_all_succeed() {
    const CLIENTS: usize = 24;
    let limits = Limits { request_time: LONG, ..Limits::default() };
    let server = move || ApiServer::new().kubernetes_kinds().listen(address_free().to_string()).limits(limits);
    let cluster = Cluster::start(1, move |builder| builder.module(server())).await;
    let api = Api::new(cluster.member(0), cluster.member(0).server_address("apiserver")).with_timeout(LONG);
    join_all((0..CLIENTS).map(|n| api.create(DEFINITIONS, definition(&format!("k{n}s"), &format!("K{n}"))))).await;

    let (pods, budgets) = ("/api/v1/namespaces/a/pods", "/apis/policy/v1/namespaces/a/poddisruptionbudgets");
    api.create(budgets, json!({"metadata": {"name": "b"}, "spec": {"selector": {}, "minAvailable": 1}})).await;
    let allowed = json!({"status": {"observedGeneration": 1, "disruptionsAllowed": CLIENTS - 1}});
    assert_eq!(patch(&api, &format!("{budgets}/b/status"), MERGE, allowed).await.0, 200);
    let names: Vec<String> = (0..CLIENTS).map(|n| format!("p{n}")).collect();
    for name in &names {
        api.create(pods, json!({"metadata": {"name": name}, "spec": {"containers": [{"name": "c", "image": "i"}]}}))
            .await;
        let running = json!({"status": {"phase": "Running"}});
        assert_eq!(patch(&api, &format!("{pods}/{name}/status"), MERGE, running).await.0, 200);
    }
    let evict = async |name: &String| {
        let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}});
        api.call("POST", &format!("{pods}/{name}/eviction"), eviction).await.0
    };
    let statuses = join_all(names.iter().map(evict)).await;
    assert_eq!(statuses.iter().filter(|status| **status == 201).count(), CLIENTS - 1, "{statuses:?}");
}
