//! An application with one of everything that a restore affects, in several releases.

use std::io::Cursor;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use http::{Method, Request};
use http_body_util::BodyExt as _;
use microcluster::db::{Consistency, Counter};
use microcluster::testing::{Member, address_free, eventually};
use microcluster::{Builder, Endpoint, Json, Module, Once, Resources, Result, Server, State};
use microcluster_apiserver::{ApiServer, Kube as _};
use serde_json::{Value, json};

pub const ITEMS: &str = "CREATE TABLE items (name TEXT PRIMARY KEY); CREATE TABLE releases (number INTEGER UNIQUE)";
pub const REVISIONS: &str = "CREATE TABLE next_revision (number INTEGER); INSERT INTO next_revision VALUES (1);
    CREATE TABLE orders (id INTEGER PRIMARY KEY AUTOINCREMENT)";
pub const HOSTS: &str = "/apis/fleet.example/v1/namespaces/default/hosts";
pub const HOST_DEFINITION: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions/hosts.fleet.example";

/// The cache of the table `items`.
pub struct Items(pub Vec<String>);

/// How often the members have run their job.
#[derive(Default)]
pub struct Runs {
    pub billing: AtomicUsize,
}

/// The example of the rustdoc.
pub fn revisions() -> Counter {
    Counter::new("SELECT number - 1 FROM next_revision", ["UPDATE next_revision SET number = ?1"])
}

pub fn definition(kind: &str, version: &str, fields: &[&str]) -> Value {
    let properties: Value = fields.iter().map(|field| (*field, json!({"type": "string"}))).collect();
    let schema = json!({"type": "object", "properties": {"spec": {"type": "object", "properties": properties}}});
    let plural = format!("{}s", kind.to_lowercase());
    json!({
        "metadata": {"name": format!("{plural}.fleet.example")},
        "spec": {
            "group": "fleet.example", "scope": "Namespaced", "names": {"kind": kind, "plural": plural},
            "versions": [{"name": version, "served": true, "storage": true, "schema": {"openAPIV3Schema": schema}}],
        },
    })
}

pub fn with_definitions(builder: Builder, definitions: impl IntoIterator<Item = Value>) -> Builder {
    let api = ApiServer::new().listen(address_free().to_string());
    builder.module(definitions.into_iter().fold(api, ApiServer::definition))
}

/// Release 2 adds the field `rack` to hosts.
pub fn application(builder: Builder, release: usize, runs: &Arc<Runs>) -> Builder {
    let shop = Module::new("shop").schema(["CREATE TABLE shop_keys (name TEXT)"]).credential_table("shop_keys");
    let routes = Resources::at("1.0").endpoint(Endpoint::new("items").post(item_add));
    let load = async |state: State| {
        let sql = "SELECT name FROM items ORDER BY name";
        Ok(Items(state.database()?.query_as(Consistency::Local, sql, ()).await?))
    };
    with_definitions(builder, [definition("Host", "v1", &["zone", "rack"][..release])])
        .schema([ITEMS, REVISIONS])
        .module(shop)
        .counter(revisions())
        .feed("items", ["items"])
        .cache("items", ["items"], load)
        .shared(runs.clone())
        .persistent_job("billing", Duration::from_hours(24), async |state: State| {
            state.shared::<Runs>().unwrap().billing.fetch_add(1, Ordering::SeqCst);
            Ok(())
        })
        .leader_task("install", move |state| install(state, release as i64))
        .server("shop", Server::core_api().serve_unix().resources(routes))
}

/// The handbook's recipe.
async fn install(state: State, release: i64) -> Result<()> {
    let database = state.database()?;
    let mut restores = database.watch_rows(["core_cluster_restores"]);
    loop {
        database.execute("INSERT INTO releases VALUES (?1) ON CONFLICT DO NOTHING", [release]).await?;
        tokio::select! {
            changed = restores.changed() => drop(changed?),
            () = state.cancelled() => return Ok(()),
        }
    }
}

/// Responds with a random number, which tells a replay from another run.
async fn item_add(state: State, once: Once, Json(name): Json<String>) -> Result<Json<u32>> {
    let added = once.with_database(state.database()?).transaction(move |tx| {
        tx.execute("INSERT OR REPLACE INTO items VALUES (?1)", [&name])?;
        Ok(rand::random())
    });
    Ok(Json(added.await?))
}

/// Calls the API server. Returns the status and the body.
pub async fn call(member: &Member, method: Method, path: &str, body: Value) -> (u16, Value) {
    let kind = if method == Method::PATCH { "application/merge-patch+json" } else { "application/json" };
    let body = if body.is_null() { Vec::new() } else { body.to_string().into_bytes() };
    let request = Request::builder().method(method).uri(path).header("content-type", kind).body(body.into());
    let response = member.state().kube().send(request.unwrap()).await.unwrap();
    let status = response.status().as_u16();
    (status, serde_json::from_slice(&response.into_body().collect().await.unwrap().to_bytes()).unwrap_or_default())
}

/// Creates a host with the fields of all releases.
pub async fn create_host(member: &Member) -> (u16, Value) {
    let spec = json!({"zone": "east", "rack": "a1", "slot": "7"});
    let host =
        json!({"apiVersion": "fleet.example/v1", "kind": "Host", "metadata": {"generateName": "h"}, "spec": spec});
    call(member, Method::POST, HOSTS, host).await
}

/// Waits until a new host keeps this many fields, and returns it.
pub async fn host_with_fields(member: &Member, fields: usize) -> Value {
    eventually("the CRD of the release is in force", async || match create_host(member).await {
        (201, host) if host["spec"].as_object().unwrap().len() == fields => Ok(host),
        other => Err(format!("{other:?}")),
    })
    .await
}

pub async fn backup(member: &Member) -> Cursor<Vec<u8>> {
    Cursor::new(super::taken(&member.client()).await)
}

/// Bootstraps an uninitialised member from a file.
pub async fn bootstrap_from(member: &Member, file: &[u8], flags: &[&str]) {
    let path = member.dir().join("source");
    std::fs::write(&path, file).unwrap();
    let address = member.address().to_string();
    let init = ["init", "n1", &address, "--bootstrap", "--restore", path.to_str().unwrap()];
    crate::lifecycle::journal::microctl_at(member.dir(), &[&init, flags].concat()).await.done();
}
