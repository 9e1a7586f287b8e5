//! What an application can do during its bootstrap or join: use the pre-init address, its own socket and its pool,
//! write before the others are told, and clean up after a failure.

use std::sync::Arc;
use std::time::Duration;

use cluster_tests::address_free;
use http::Method;
use microcluster::testing::Cluster;
use microcluster::{
    Access, App, Endpoint, Error, Hooks, InitConfig, Json, MemberLocal, Resources, Result, Server, State, action,
};
use microcluster_client::{Address, Client, Empty, Name, Secret, ServerTrust};
use microcluster_sqlx as sqlx;

use crate::lifecycle::journal::{Journal, is_uninitialised, join, names, token};

async fn join_route(state: State, Json((name, address, token)): Json<(Name, Address, Secret)>) -> Result<Json<bool>> {
    Ok(Json(App::new(state.state_dir()).join(name, address, token, InitConfig::default()).await.is_ok()))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_route_on_the_pre_init_address_can_join() {
    let pre_init = [address_free(), address_free(), address_free()];
    let mut cluster = Cluster::start_each(1, move |index, builder| {
        let route = Endpoint::new("join").post(action(join_route).access(Access::Open).allowed_before_init());
        let server = Server::core_api().pre_init(true).resources(Resources::at("1.0").endpoint(route));
        let builder = builder.drain_timeout(Duration::from_millis(1));
        builder.server("setup", server).pre_init_listen(pre_init[index].to_string())
    })
    .await;
    // The cluster address takes over the pre-init address, or is another one.
    for (index, address) in [(1, pre_init[1]), (2, address_free())] {
        cluster.add_uninitialised().await;
        let joiner = cluster.member(index);
        let trust = ServerTrust::pinned_pem(&joiner.state().server_certificate_pem()).unwrap();
        let body = (joiner.name(), address, token(cluster.member(0), joiner).await);
        let client = Client::tls(pre_init[index], None, &trust).unwrap();
        assert!(client.query::<bool>(Method::POST, "/1.0/join", body).await.unwrap());
    }
    assert_eq!(names(cluster.member(0)).await, ["n1", "n2", "n3"]);
    assert!(std::net::TcpStream::connect(pre_init[2].socket_addr()).is_err(), "the pre-init address is still open");
}

/// Fails its hook if anything is not as documented.
struct Product(sqlx::SqlitePool);

impl Product {
    async fn register(&self, state: &State, hook: &str) -> Result<()> {
        let (app, name) = (App::new(state.state_dir()), state.name().unwrap());
        assert!(app.members().await.unwrap().iter().any(|member| member.name == name));
        assert!(!app.status().await.unwrap().ready);
        let closed = app.local_client().query::<Empty>(Method::GET, "/1.0/route", ()).await.unwrap_err();
        assert_eq!(closed.code(), Some(503));
        let insert = sqlx::query("INSERT INTO calls VALUES (?1)").bind(format!("{name} {hook}"));
        insert.execute(&self.0).await.map(drop).map_err(|e| Error::internal(e.to_string()))
    }
}

impl Hooks for Product {
    async fn post_bootstrap(&self, state: &State, _: &InitConfig) -> Result<()> {
        self.register(state, "post_bootstrap").await
    }

    async fn on_joining(&self, state: &State, _: &InitConfig) -> Result<()> {
        self.register(state, "on_joining").await
    }

    async fn on_new_member(&self, _: &State, _: &MemberLocal) -> Result<()> {
        let insert = sqlx::query("INSERT INTO calls VALUES ('on_new_member')");
        insert.execute(&self.0).await.map(drop).map_err(|e| Error::internal(e.to_string()))
    }

    async fn post_join(&self, state: &State, _: &InitConfig) -> Result<()> {
        self.register(state, "post_join").await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn hooks_of_a_bootstrap_and_a_join_use_the_core_api_and_the_pool() {
    let runtime = tokio::runtime::Handle::current();
    let cluster = Cluster::start(2, move |builder| {
        let _entered = runtime.enter();
        let route = Endpoint::new("route").get(action(async || Ok::<_, Error>(Json(Empty {}))));
        let product = Arc::new(Product(sqlx::cluster::pool(builder.lazy_database())));
        let server = Server::core_api().serve_unix().resources(Resources::at("1.0").endpoint(route));
        builder.schema(["CREATE TABLE calls (call TEXT)"]).server("api", server).hooks(product)
    })
    .await;
    let pool = sqlx::cluster::pool(cluster.member(1).state().lazy_database());
    let mut calls: Vec<String> =
        sqlx::query_scalar("SELECT call FROM calls ORDER BY rowid").fetch_all(&pool).await.unwrap();
    // The leader repeats `on_new_member` if the joiner is slow to respond.
    calls.dedup_by(|call, previous| *call == *previous && call.as_str() == "on_new_member");
    assert_eq!(calls, ["n1 post_bootstrap", "n2 on_joining", "on_new_member", "n2 post_join"]);
    cluster.member(1).client().query::<Empty>(Method::GET, "/1.0/route", ()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_bootstrap_or_join_is_cleaned_up_before_it_is_reported() {
    let (mut cluster, journal) = Journal::cluster(1, false).await;
    cluster.add_uninitialised().await;
    let joiner = cluster.member(1);
    journal.fail("n2 post_bootstrap");
    joiner.app().bootstrap(joiner.name().clone(), joiner.address(), InitConfig::default()).await.unwrap_err();
    assert_eq!(journal.lines("n2").pop().unwrap(), "n2 on_init_failed n2 bootstrap=true (no member)");
    let token = token(cluster.member(0), joiner).await;
    for (before, hook) in ["n2 pre_init", "n2 on_joining", "n1 on_new_member", "n2 post_join"].into_iter().enumerate() {
        journal.heal();
        journal.fail(hook);
        let failed = join(joiner, &token).await.unwrap_err();
        assert!(failed.to_string().contains(&hook[3..]), "{failed}");
        assert_eq!(journal.lines("n2 on_init_failed n2 bootstrap=false").len(), before + 1, "{hook}");
        assert!(is_uninitialised(joiner).await);
        assert_eq!(names(cluster.member(0)).await, ["n1"], "{hook}");
    }
    journal.heal();
    join(joiner, &token).await.unwrap();
    assert_eq!(journal.lines("n2 on_init_failed").len(), 5);
}
