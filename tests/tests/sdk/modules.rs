//! Modules: application components from outside the SDK, each with its own schema migrations.

use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use microcluster::axum::http::Method;
use microcluster::client::ChangeKind;
use microcluster::db::Consistency;
use microcluster::testing::{Cluster, Member, eventually};
use microcluster::{
    Builder, Daemon, Endpoint, Hooks, Json, Module, Resources, Result, Server, Shared, StartError, State,
};

/// How long a member may take to be ready.
const READY_TIMEOUT: Duration = Duration::from_mins(1);

/// A library that keeps a list of machines.
struct Inventory {
    updates: usize,
}

/// What the handlers of the inventory share.
struct Greeting(&'static str);

const INVENTORY: [&str; 3] = [
    "CREATE TABLE inventory_hosts (name TEXT PRIMARY KEY) STRICT",
    "ALTER TABLE inventory_hosts ADD COLUMN zone TEXT NOT NULL DEFAULT 'east'; CREATE TABLE inventory_applied (at)",
    "INSERT INTO inventory_applied VALUES ('once')",
];

impl From<Inventory> for Module {
    fn from(inventory: Inventory) -> Module {
        let hosts = Resources::at("inventory").endpoint(Endpoint::new("hosts").get(hosts_list));
        Module::new("inventory")
            .schema(INVENTORY[..inventory.updates].to_vec())
            .server("inventory", Server::core_api().serve_unix().resources(hosts))
            .feed("inventory", ["inventory_hosts"])
            .job("inventory", Duration::from_millis(100), host_found)
            .on_absent("inventory", host_lost)
            .hooks(FirstHost)
            .shared(Arc::new(Greeting("hello")))
    }
}

async fn hosts_list(state: State, Shared(greeting): Shared<Greeting>) -> Result<Json<Vec<String>>> {
    let sql = "SELECT ?1 || ' ' || name FROM inventory_hosts ORDER BY name";
    Ok(Json(state.database()?.query(Consistency::Linearizable, sql, (greeting.0,), |row| row.get(0)).await?))
}

/// Finds the next host once the first one is there.
async fn host_found(state: State) -> Result<()> {
    let sql = "INSERT OR IGNORE INTO inventory_hosts (name) SELECT 'found' FROM inventory_hosts WHERE name = 'h1'";
    state.database()?.execute(sql, ()).await?;
    Ok(())
}

async fn host_lost(state: State, host: String) -> Result<()> {
    state.database()?.execute("DELETE FROM inventory_hosts WHERE name = ?1", (host,)).await?;
    Ok(())
}

struct FirstHost;

impl Hooks for FirstHost {
    async fn post_bootstrap(&self, state: &State, _: &microcluster::InitConfig) -> Result<()> {
        state.database()?.execute("INSERT OR IGNORE INTO inventory_hosts (name) VALUES ('h1')", ()).await?;
        Ok(())
    }
}

fn billing() -> Module {
    Module::new("billing").schema(["CREATE TABLE billing_accounts (name TEXT PRIMARY KEY) STRICT"])
}

/// The releases of the product, oldest first.
fn product(builder: Builder, release: usize) -> Builder {
    let builder = builder.schema(["CREATE TABLE notes (text TEXT)"]);
    match release {
        1 => builder.module(Inventory { updates: 1 }),
        2 => builder.module(Inventory { updates: 3 }).module(billing()),
        _ => builder.module(billing()).without_module("inventory"),
    }
}

async fn restart(cluster: &mut Cluster, place: usize) {
    cluster.member_mut(place).stop().await;
    cluster.member_mut(place).start().await;
}

async fn number(member: &Member, sql: &str) -> i64 {
    let database = member.state().database().unwrap();
    database.query_row(Consistency::Linearizable, sql, (), |row| row.get(0)).await.unwrap().unwrap()
}

#[tokio::test]
async fn a_module_of_another_crate_has_all_that_a_product_has() {
    let places = AtomicUsize::new(0);
    let cluster = Cluster::start(2, move |builder| {
        // The order differs between the two members.
        match places.fetch_add(1, Ordering::Relaxed) {
            0 => builder.module(Inventory { updates: 1 }).module(billing()),
            _ => builder.module(billing()).module(Inventory { updates: 1 }),
        }
    });
    let cluster = cluster.await;
    let state = cluster.member(1).state().clone();
    let mut changes = state.feed_after("inventory", 0).await.unwrap();
    for host in ["\"h1\"", "\"found\""] {
        assert_eq!(changes.next().await.unwrap().key.get(), host);
    }
    let hosts: Vec<String> = cluster.member(1).client().query(Method::GET, "/inventory/hosts", ()).await.unwrap();
    assert_eq!(hosts, ["hello found", "hello h1"]);
    state.presence("inventory").beat("h1", Duration::from_secs(1)).await.unwrap();
    assert_eq!(changes.next().await.unwrap().kind, ChangeKind::Delete);
}

#[tokio::test]
async fn a_module_grows_in_a_rolling_upgrade_and_can_be_given_up() {
    let release = Arc::new(AtomicUsize::new(1));
    let installed = release.clone();
    let mut cluster = Cluster::start(3, move |builder| product(builder, installed.load(Ordering::Relaxed))).await;

    release.store(2, Ordering::Relaxed);
    for place in [0, 1] {
        restart(&mut cluster, place).await;
        eventually("a member with more updates waits for the others", async || {
            match cluster.member(place).state().database() {
                Err(e) if e.to_string().contains("not upgraded yet") && e.to_string().contains("n3") => Ok(()),
                other => Err(format!("{:?}", other.err())),
            }
        })
        .await;
    }
    let served = cluster.member(2).state().database().unwrap();
    served.execute("INSERT INTO inventory_hosts VALUES ('h2')", ()).await.unwrap();
    let other = cluster.add_uninitialised().await;
    let (name, address) = (other.name().clone(), other.address());
    let token = cluster.member(2).app().new_join_token(name.clone(), None).await.unwrap();
    let join = cluster.member(3).app().join(name.clone(), address, token.clone(), Default::default()).await;
    assert!(join.unwrap_err().to_string().contains("is being upgraded"));
    restart(&mut cluster, 2).await;
    for member in cluster.members().take(3) {
        member.app().ready(READY_TIMEOUT).await.unwrap();
        assert_eq!(
            number(member, "SELECT count(*) FROM inventory_hosts WHERE zone = 'east' AND name <> 'found'").await,
            2
        );
        assert_eq!(number(member, "SELECT count(*) FROM inventory_applied").await, 1);
        assert_eq!(number(member, "SELECT count(*) FROM billing_accounts").await, 0);
    }
    cluster.member(3).app().join(name, address, token, Default::default()).await.unwrap();

    // An older release, and one that does not say that it has given up the module.
    cluster.member_mut(1).stop().await;
    let builder = || Daemon::builder(cluster.member(1).dir()).schema(["CREATE TABLE notes (text TEXT)"]);
    for (older, lacking) in [
        (product(Daemon::builder(cluster.member(1).dir()), 1), "billing and of inventory"),
        (builder().module(billing()), "inventory"),
    ] {
        let rejected = older.start().await.map(drop).unwrap_err();
        let named = format!("lacks schema migrations of the module {lacking}:");
        assert_matches!(&rejected, StartError::TooOld { reason } if reason.contains(&named));
    }
    // Members without the module serve immediately, alongside members that still have it.
    release.store(3, Ordering::Relaxed);
    cluster.member_mut(1).start().await;
    for place in [0, 2, 3] {
        cluster.member(1).app().ready(READY_TIMEOUT).await.unwrap();
        assert_eq!(number(cluster.member(1), "SELECT count(*) FROM inventory_hosts WHERE name <> 'found'").await, 2);
        restart(&mut cluster, place).await;
    }
    cluster.add().await.app().ready(READY_TIMEOUT).await.unwrap();
}
