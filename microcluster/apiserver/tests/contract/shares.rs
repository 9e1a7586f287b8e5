//! Requesters that connect from one address have separate shares, and so has the background work for them.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use microcluster::axum::body::Bytes;
use microcluster::axum::http::Request;
use microcluster::client::ServerTrust;
use microcluster::db::{Consistency, Statement, WriteTimeouts};
use microcluster::testing::{Cluster, address_free, eventually};
use microcluster::{Builder, Endpoint, MemoryReservation, Resources, Revocation};
use microcluster_apiserver::ApiServer;
use microcluster_db::internal::AsInternal;
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::send::{Api, HalfSent};
use crate::workloads::patch;

const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/default/leases";
/// Three of them fill a log entry.
const BULK_WRITES: usize = 12;
const LONG: Duration = Duration::from_mins(2);

/// Creates a service account that may do everything, and returns its token.
pub async fn account(admin: &Api, name: &str) -> String {
    let accounts = "/api/v1/namespaces/default/serviceaccounts";
    admin.create(accounts, json!({"metadata": {"name": name}})).await;
    let binding = json!({
        "metadata": {"name": name}, "roleRef": {"kind": "ClusterRole", "name": "cluster-admin"},
        "subjects": [{"kind": "ServiceAccount", "name": name, "namespace": "default"}],
    });
    admin.create("/apis/rbac.authorization.k8s.io/v1/clusterrolebindings", binding).await;
    let created = admin.create(&format!("{accounts}/{name}/token"), json!({"spec": {}})).await;
    created["status"]["token"].as_str().expect("a token").to_owned()
}

struct Site {
    cluster: Cluster,
    admin: Api,
    busy_token: String,
    busy: Api,
    quiet: Api,
}

async fn start(server: ApiServer, limit: fn(Builder) -> Builder) -> Site {
    let address = address_free();
    let server = server.listen(address.to_string());
    let cluster = Cluster::start(1, move |builder| limit(builder).module(server.clone())).await;
    let admin = Api::new(cluster.member(0), address);
    let (busy_token, quiet_token) = (account(&admin, "busy").await, account(&admin, "quiet").await);
    let [busy, quiet] = [&busy_token, &quiet_token].map(|token| Api::with_token(cluster.member(0), address, token));
    Site { cluster, admin, busy_token, busy, quiet }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_account_that_holds_its_request_slots_leaves_some_to_another() {
    let site = start(ApiServer::new(), |builder| builder.requests_max(18)).await;
    let member = site.cluster.member(0);
    let trust = ServerTrust::pinned_pem(&member.state().cluster_certificate().expect("a certificate")).expect("PEM");
    let mut held = Vec::new();
    while site.busy.call("GET", MAPS, Value::Null).await.0 != 429 {
        assert!(held.len() < 100, "the account has no limit");
        held.push(HalfSent::post(member.server_address("apiserver"), &trust, MAPS, &site.busy_token).await);
    }
    assert_eq!(site.quiet.call("GET", MAPS, Value::Null).await.0, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn memory_counts_against_the_authenticated_or_impersonated_user() {
    static HELD: Mutex<Vec<MemoryReservation>> = Mutex::new(Vec::new());
    async fn reserve() -> microcluster::Result<()> {
        let mut memory = MemoryReservation::new();
        memory.grow(16 << 20)?;
        HELD.lock().push(memory);
        Ok(())
    }
    let server = ApiServer::new().resources(Resources::at("test").endpoint(Endpoint::new("memory").get(reserve)));
    let site = start(server, |builder| builder.memory_budget(64 << 20)).await;
    assert_eq!(site.busy.headers("GET", "/test/memory").await.0, 200);
    assert_eq!(site.busy.headers("GET", "/test/memory").await.0, 429);
    let as_busy = Request::get("/test/memory").header("Impersonate-User", "system:serviceaccount:default:busy");
    let response = site.quiet.client().forward(as_busy.body(Bytes::new()).expect("a request")).await;
    assert_eq!(response.expect("a response").status(), 429);
    assert_eq!(site.quiet.headers("GET", "/test/memory").await.0, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn guarded_work_in_another_task_counts_against_the_authenticated_user() {
    static HELD: Mutex<Vec<MemoryReservation>> = Mutex::new(Vec::new());
    async fn reserve(revocation: Revocation) -> microcluster::Result<()> {
        let work = async {
            let mut memory = MemoryReservation::new();
            memory.grow(16 << 20).map(|()| HELD.lock().push(memory))
        };
        tokio::spawn(async move { revocation.guard(work).await? }).await.expect("no panic")
    }
    let server = ApiServer::new().resources(Resources::at("test").endpoint(Endpoint::new("memory").get(reserve)));
    let site = start(server, |builder| builder.memory_budget(64 << 20)).await;
    assert_eq!(site.busy.headers("GET", "/test/memory").await.0, 200);
    assert_eq!(site.busy.headers("GET", "/test/memory").await.0, 429);
    assert_eq!(site.quiet.headers("GET", "/test/memory").await.0, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lease_does_not_wait_behind_the_bulk_writes_of_another_account() {
    let patient =
        |builder: Builder| builder.write_timeouts(WriteTimeouts::default().queue(LONG).execution(LONG).idle(LONG));
    // Admission is the last step before a write, and the server's own writes skip it.
    static ADMITTED: AtomicUsize = AtomicUsize::new(0);
    let server = ApiServer::new().admit_all(async |change| {
        ADMITTED.fetch_add(1, Ordering::SeqCst);
        Ok(change)
    });
    let site = start(server, patient).await;
    let version = |object: &Value| -> u64 {
        object["metadata"]["resourceVersion"].as_str().and_then(|text| text.parse().ok()).expect("a version")
    };
    site.admin.create(LEASES, json!({"metadata": {"name": "l"}})).await;
    let member = site.cluster.member(0);
    let database = member.state().database().expect("a database");
    // A connection each, which limits its concurrent requests.
    let connect = |token: &str| Api::with_token(member, member.server_address("apiserver"), token).with_timeout(LONG);
    ADMITTED.store(0, Ordering::SeqCst);
    let wait_for_queue = async |count: usize| {
        eventually("the writes wait for the lock", async || {
            let is_queued =
                ADMITTED.load(Ordering::SeqCst) >= count && database.internal().stats().waiting_writes >= count;
            is_queued.then_some(()).ok_or(count)
        })
        .await;
    };
    // The lock is held until the renewal has queued up last, so the order does not depend on the machine's speed.
    let holder = database.begin().await.expect("the lock");
    let bulk = join_all((0..BULK_WRITES).map(async |number: usize| {
        // One at a time: a member that parses all bodies at once is too busy to confirm the access of waiting writes.
        wait_for_queue(number).await;
        let map = json!({"metadata": {"name": format!("m{number}")}, "data": {"a": "x".repeat(400_000)}});
        connect(&site.busy_token).create(MAPS, map).await
    }));
    let renewal = async {
        wait_for_queue(BULK_WRITES).await;
        let renewal = json!({"spec": {"holderIdentity": "quiet"}});
        patch(&site.quiet, &format!("{LEASES}/l"), "application/merge-patch+json", renewal).await
    };
    let release = async {
        wait_for_queue(BULK_WRITES + 1).await;
        drop(holder);
    };
    let (maps, (status, renewed), ()) = tokio::join!(bulk, renewal, release);
    assert_eq!(status, 200, "{renewed}");
    let waited = maps.iter().filter(|map| version(map) < version(&renewed)).count();
    assert!(waited <= BULK_WRITES / 2, "the renewal waited for {waited} writes");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_deletion_of_a_large_namespace_does_not_delay_that_of_a_small_one() {
    let (cluster, api) = crate::workloads::start().await;
    for namespace in ["large", "small"] {
        api.create(&format!("/api/v1/namespaces/{namespace}/secrets"), json!({"metadata": {"name": "s"}})).await;
    }
    // The collector needs a write for each object with a finalizer.
    let insert = |number: usize| {
        let metadata = json!({"name": format!("m{number}"), "namespace": "large", "finalizers": ["a.example/hold"]});
        let sql = "INSERT INTO apiserver_objects SELECT 'configmaps', 'large', ?1, ?1, max(version) + 1, 0, ?2 \
                   FROM apiserver_changes";
        let body = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata});
        Statement::new(sql).bind(format!("m{number}")).bind(body.to_string())
    };
    let database = cluster.member(0).state().database().expect("a database");
    // One write of all objects can exceed the time limit on a busy machine.
    for first in (0..2000).step_by(200) {
        database.batch((first..first + 200).map(insert).collect()).await.expect("the objects");
    }
    let count = async |deleting: i64| {
        let sql = "SELECT count(*) FROM apiserver_objects WHERE resource = 'configmaps' AND namespace = 'large' \
                   AND deleting = ?1";
        let count = database.query_row(Consistency::Local, sql, (deleting,), |row| row.get::<_, i64>(0)).await;
        count.expect("a query").expect("a row")
    };
    assert_eq!(api.call("DELETE", "/api/v1/namespaces/large", Value::Null).await.0, 200);
    eventually("the collector has started", async || if count(1).await > 0 { Ok(()) } else { Err("no") }).await;
    let small = "/api/v1/namespaces/small";
    assert_eq!(api.call("DELETE", small, Value::Null).await.0, 200);
    eventually("the small namespace is gone", async || match api.call("GET", small, Value::Null).await {
        (404, _) => Ok(()),
        (_, namespace) => Err(namespace),
    })
    .await;
    assert!(count(0).await > 0, "the small namespace has waited for the large one");
}
