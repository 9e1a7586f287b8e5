//! A small fleet through a failover: agents with watches, an elected controller, and tenants that keep the server busy.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use http_body_util::BodyExt as _;
use microcluster::axum::body::{Body, Bytes};
use microcluster::axum::http::{Request, Response};
use microcluster::testing::{Cluster, address_free, eventually};
use microcluster_apiserver::ApiServer;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::members::DEFINITIONS;
use crate::selectors::{Events, NEW, OLD, convert, definition, host};
use crate::send::Api;
use crate::shares::account;
use crate::webhook_server::WebhookServer;

const AGENTS: usize = 9;
const TENANTS: usize = 6;
const WRITERS: usize = 3;
const BULK_MAPS: &str = "/api/v1/namespaces/tenant-0/configmaps";
/// How many heartbeats the agents send before the failover on average, and each of them after it.
const BEATS: usize = 2;
const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/default/leases";
/// Four times the default of controller-runtime, because a busy machine slows down the requests and the failover.
const LEASE_DURATION: Duration = Duration::from_mins(1);
const PAUSE: Duration = Duration::from_millis(200);

/// A service account behind a load balancer, which moves on to the next member after a failure.
struct Client {
    members: Vec<Api>,
    current: AtomicUsize,
}

#[derive(Default)]
struct Progress {
    beats: AtomicUsize,
    has_failed_over: AtomicBool,
    is_done: AtomicBool,
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fleet_keeps_its_leases_and_watches_through_a_failover() {
    let mut cluster =
        Cluster::start(3, |builder| builder.module(ApiServer::new().listen(address_free().to_string()))).await;
    let webhook = WebhookServer::start(convert).await;
    let admin = Api::new(cluster.member(0), cluster.member(0).server_address("apiserver"));
    admin.create(DEFINITIONS, definition(&webhook)).await;
    admin.create(OLD, host("shared", "none")).await;
    admin.create(LEASES, json!({"metadata": {"name": "controller"}, "spec": {"holderIdentity": "first"}})).await;
    join_all((0..TENANTS).map(|number| add_tenant(&admin, number))).await;
    let names: Vec<String> = (0..AGENTS).map(|number| format!("m{number}")).collect();
    for name in &names {
        tokio::join!(admin.create(OLD, host(name, name)), admin.create(LEASES, json!({"metadata": {"name": name}})));
    }
    for number in 0..WRITERS {
        admin.create(BULK_MAPS, json!({"metadata": {"name": format!("m{number}")}})).await;
    }
    let connect = async |name: &str, first: usize| Client::new(&cluster, &account(&admin, name).await, first).await;
    let agents = join_all(names.iter().enumerate().map(|(number, name)| connect(name, number))).await;
    let leader = cluster.leader().await;
    let (first, second, bulk) =
        tokio::join!(connect("first", leader), connect("second", leader + 1), connect("bulk", leader));

    let progress = Progress::default();
    let fleet = async {
        join_all(agents.iter().zip(&names).map(|(client, name)| agent(client, name, &progress))).await;
        progress.is_done.store(true, Ordering::Relaxed);
    };
    let failover = async {
        // Each heartbeat has its own deadline, because all of them together take long on a busy machine.
        for expected in 1..=BEATS * AGENTS {
            eventually("the agents are running", async || match progress.beats.load(Ordering::Relaxed) {
                beats if beats >= expected => Ok(()),
                beats => Err(beats),
            })
            .await;
        }
        assert_eq!(bulk.call("DELETE", "/api/v1/namespaces/tenant-1", Value::Null).await.0, 200);
        let leader = cluster.leader().await;
        cluster.member_mut(leader).kill();
        progress.has_failed_over.store(true, Ordering::Relaxed);
    };
    let writers = join_all((0..WRITERS).map(|number| write_in_bulk(&bulk, number, &progress)));
    tokio::join!(fleet, failover, writers, hold_lease(&first, &progress), stand_by(&second, &progress));

    let (_, shared) = bulk.call("GET", &format!("{NEW}/shared"), Value::Null).await;
    assert_eq!(shared["status"].as_object().map(|beats| beats.len()), Some(AGENTS), "{shared}");
    eventually("the tenant is gone", async || {
        match bulk.call("GET", "/api/v1/namespaces/tenant-1", Value::Null).await {
            (404, _) => Ok(()),
            (_, namespace) => Err(namespace),
        }
    })
    .await;
}

async fn add_tenant(admin: &Api, number: usize) {
    let rbac = format!("/apis/rbac.authorization.k8s.io/v1/namespaces/tenant-{number}");
    let (metadata, rule) = (json!({"name": "owner"}), json!({"verbs": ["*"], "apiGroups": [""], "resources": ["*"]}));
    admin.create(&format!("{rbac}/roles"), json!({"metadata": metadata, "rules": [rule]})).await;
    let (role, subject) = (json!({"kind": "Role", "name": "owner"}), json!({"kind": "User", "name": "owner"}));
    let binding = json!({"metadata": metadata, "roleRef": role, "subjects": [subject]});
    admin.create(&format!("{rbac}/rolebindings"), binding).await;
}

/// Sends heartbeats, and expects exactly these from its watch, which never lists again.
async fn agent(client: &Client, name: &str, progress: &Progress) {
    let (_, created) = client.call("GET", &format!("{OLD}/{name}"), Value::Null).await;
    let (mut version, mut watch) = (created["metadata"]["resourceVersion"].clone(), None);
    let (mut beat, mut beats_left) = (0, BEATS);
    while beats_left > 0 {
        beats_left -= usize::from(progress.has_failed_over.load(Ordering::Relaxed));
        beat += 1;
        client.patch(&format!("{NEW}/{name}/status"), json!({"status": {"beat": beat}})).await;
        client.patch(&format!("{LEASES}/{name}"), json!({"spec": {"leaseTransitions": beat}})).await;
        client.patch(&format!("{OLD}/shared/status"), json!({"status": {name: beat}})).await;
        let mut errors = 0;
        let event = loop {
            if watch.is_none() {
                let after = version.as_str().expect("a version");
                let path = format!("{NEW}?watch=1&fieldSelector=spec.machine={name}&resourceVersion={after}");
                let response = client.send("GET", &path, &Value::Null).await;
                assert_eq!(response.status(), 200);
                watch = Some(Events::new(response.into_body()));
            }
            match watch.as_mut().expect("a watch").next().await {
                // A member that is behind needs a leader to resume the watch. A 410 would force a new list.
                Some(event) if event["type"] == "ERROR" && event["object"]["code"] == 503 && errors < 3 => {
                    errors += 1;
                    watch = None;
                }
                Some(event) => break event,
                None => watch = None,
            }
        };
        let object = &event["object"];
        let found = json!([event["type"], object["spec"]["machine"], object["status"]["beat"]]);
        assert_eq!(found, json!(["MODIFIED", name, beat]), "{event}");
        version = object["metadata"]["resourceVersion"].clone();
        progress.beats.fetch_add(1, Ordering::Relaxed);
    }
}

async fn write_in_bulk(client: &Client, number: usize, progress: &Progress) {
    while !progress.is_done.load(Ordering::Relaxed) {
        let text = format!("{:016x}", rand::random::<u64>()).repeat(2000);
        client.patch(&format!("{BULK_MAPS}/m{number}"), json!({"data": {"text": text}})).await;
        sleep(PAUSE).await;
    }
}

/// Renews the lease as client-go does, with an update of the version that it has read. At least one renewal has to
/// succeed after the failover.
async fn hold_lease(client: &Client, progress: &Progress) {
    let (path, mut renewals, mut conflicts) = (format!("{LEASES}/controller"), 0, 0);
    let mut has_survived = false;
    while !(has_survived && progress.is_done.load(Ordering::Relaxed)) {
        let has_failed_over = progress.has_failed_over.load(Ordering::Relaxed);
        let (_, mut lease) = client.call("GET", &path, Value::Null).await;
        renewals += 1;
        lease["spec"]["leaseTransitions"] = json!(renewals);
        let (status, response) = client.call("PUT", &path, lease).await;
        // A renewal that is repeated after the failover can conflict with itself.
        conflicts = if status == 409 { conflicts + 1 } else { 0 };
        assert!([200, 409].contains(&status) && conflicts < 10, "{response}");
        has_survived |= has_failed_over && status == 200;
        sleep(PAUSE).await;
    }
}

/// Fails if another candidate could take the lease.
async fn stand_by(client: &Client, progress: &Progress) {
    let (mut seen, mut seen_at) = (Value::Null, Instant::now());
    while !progress.is_done.load(Ordering::Relaxed) {
        let (_, lease) = client.call("GET", &format!("{LEASES}/controller"), Value::Null).await;
        if lease["spec"] != seen {
            (seen, seen_at) = (lease["spec"].clone(), Instant::now());
        }
        assert!(seen_at.elapsed() < LEASE_DURATION, "the lease has expired: {lease}");
        sleep(PAUSE).await;
    }
}

impl Client {
    async fn new(cluster: &Cluster, token: &str, first: usize) -> Client {
        let members =
            cluster.members().map(|member| Api::with_token(member, member.server_address("apiserver"), token));
        let client = Client { members: members.collect(), current: AtomicUsize::new(first) };
        for member in &client.members {
            eventually("the member knows the account", async || match member.call("GET", OLD, Value::Null).await {
                (200, _) => Ok(()),
                (_, failure) => Err(failure),
            })
            .await;
        }
        client
    }

    async fn patch(&self, path: &str, patch: Value) {
        let (status, response) = self.call("PATCH", path, patch).await;
        assert_eq!(status, 200, "{path}: {response}");
    }

    async fn call(&self, method: &str, path: &str, body: Value) -> (u16, Value) {
        loop {
            let (head, response) = self.send(method, path, &body).await.into_parts();
            if let Ok(response) = response.collect().await {
                return (head.status.as_u16(), serde_json::from_slice(&response.to_bytes()).expect("JSON"));
            }
        }
    }

    /// Repeats a request after a lost connection or a server error, but not after a 409 or a 429.
    async fn send(&self, method: &str, path: &str, body: &Value) -> Response<Body> {
        let content_type = if method == "PATCH" { "application/merge-patch+json" } else { "application/json" };
        let body = if body.is_null() { Bytes::new() } else { body.to_string().into() };
        eventually("a member responds", async || {
            let current = self.current.load(Ordering::Relaxed);
            let request = Request::builder().method(method).uri(path).header("Content-Type", content_type);
            let request = request.body(body.clone()).expect("a request");
            let failure = match self.members[current % self.members.len()].client().forward(request).await {
                Ok(response) if response.status().is_server_error() => response.status().to_string(),
                Ok(response) => return Ok(response.map(Body::new)),
                Err(error) => error.to_string(),
            };
            self.current.store(current + 1, Ordering::Relaxed);
            Err(failure)
        })
        .await
    }
}
