//! Features that applications ported from the Go daemon need: hook context, access checks that see the request,
//! initially closed servers, failure domains, other members' certificates and signals.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use http::{HeaderName, HeaderValue, Method};
use microcluster::testing::{Cluster, address_free, eventually};
use microcluster::{
    Access, App, Builder, Daemon, Endpoint, Error, Hooks, InitConfig, Json, Resources, Result, Server, SignalKind,
    State, action,
};
use microcluster_client::{Address, BootstrapOptions, Client, ControlRequest, Fingerprint, Name, ServerTrust};
use rustix::process::{Signal, getpid, kill_process};
use serde_json::{Value, json};

/// The features of the Go daemon's page on its API, in the order of the table in `doc/from-go.md`, and the file and the
/// test that hold each.
const FEATURES: &[(&str, &str)] = &[
    ("api/access.rs", "each_route_responds_to_each_caller_as_listed"),
    ("sdk/invalid_configuration.rs", "conflicting_routes_are_rejected_with_both_names"),
    ("api/access.rs", "the_pre_init_address_closes_after_the_bootstrap"),
    ("../../microcluster/tests/product/servers.rs", "a_server_presents_its_own_certificate_or_that_of_the_cluster"),
    ("sdk/resources.rs", "endpoints_respond_on_every_member_in_the_envelope"),
    ("../../microcluster/tests/product/servers.rs", "additions_to_the_core_api_can_respond_on_the_pre_init_address"),
    ("sdk/resources.rs", "endpoints_respond_on_every_member_in_the_envelope"),
    ("../../microcluster/tests/product/servers.rs", "a_new_address_is_kept_after_a_restart"),
    ("sdk/from_go.rs", "a_server_without_an_address_is_closed_until_an_operator_opens_it"),
    ("../../microcluster/tests/product/servers.rs", "a_server_presents_its_own_certificate_or_that_of_the_cluster"),
    ("../../microcluster/tests/product/servers.rs", "a_new_certificate_is_presented_without_a_restart"),
    ("sdk/invalid_configuration.rs", "servers_lack_the_methods_of_the_other_kind"),
    ("../../microcluster/tests/product/servers.rs", "a_server_has_its_own_drain_timeout"),
    ("api/config.rs", "the_configuration_is_changed_and_survives_a_restart"),
    ("api/config.rs", "the_configuration_is_changed_and_survives_a_restart"),
    ("sdk/from_go.rs", "a_member_begins_in_its_failure_domain_and_knows_the_others"),
];

#[test]
fn each_feature_on_the_page_for_go_developers_has_a_test() {
    let page = include_str!("../../../doc/from-go.md");
    let section = page.split_once("\n## Servers and their API\n").unwrap().1;
    let section = section.split_once("\n## ").unwrap().0;
    let rows: Vec<&str> = section.lines().filter(|line| line.starts_with('|')).skip(2).collect();
    assert_eq!(rows.len(), FEATURES.len(), "{rows:#?}");
    for (row, (file, test)) in rows.iter().zip(FEATURES) {
        let path = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("tests").join(file);
        let tests = std::fs::read_to_string(path).unwrap();
        assert!(tests.contains(&format!("fn {test}(")), "{row}: {file} has no test {test}");
    }
}

/// Notes the events with the names that the daemon has and is about to have.
#[derive(Clone, Default)]
struct Notes(Arc<Mutex<Vec<String>>>);

impl Notes {
    fn note(&self, event: &str, state: &State) {
        let text = |name: Option<Name>| name.map_or_else(|| "-".to_owned(), |name| name.to_string());
        let note = format!("{event} {} {}", text(state.name()), text(state.new_name()));
        self.0.lock().unwrap().push(note);
    }

    fn take(&self) -> Vec<String> {
        std::mem::take(&mut *self.0.lock().unwrap())
    }
}

impl Hooks for Notes {
    async fn pre_init(&self, state: &State, _bootstrap: bool, _config: &InitConfig) -> Result<()> {
        assert!(state.new_address().is_some());
        self.note("pre_init", state);
        Ok(())
    }

    async fn pre_join(&self, state: &State, _config: &InitConfig) -> Result<()> {
        self.note("pre_join", state);
        Ok(())
    }

    async fn post_join(&self, state: &State, _config: &InitConfig) -> Result<()> {
        self.note("post_join", state);
        Ok(())
    }

    async fn on_start(&self, state: &State) -> Result<()> {
        self.note("on_start", state);
        Ok(())
    }

    async fn on_stop(&self, state: &State) -> Result<()> {
        self.note("on_stop", state);
        Ok(())
    }

    async fn post_remove(&self, state: &State, _force: bool) -> Result<()> {
        self.note("post_remove", state);
        Ok(())
    }
}

#[tokio::test]
async fn hooks_know_the_new_name_and_run_again_after_a_removal() {
    let notes = Notes::default();
    let cluster = Cluster::start(1, |builder| builder).await;
    let (dir, name) = (tempfile::tempdir().unwrap(), "n2".parse::<Name>().unwrap());
    let daemon = Daemon::builder(dir.path()).hooks(notes.clone()).restart_hooks(true).start().await.unwrap();
    let app = App::new(dir.path());
    app.ready(Duration::from_secs(30)).await.unwrap();
    let token = cluster.member(0).app().new_join_token(name.clone(), None).await.unwrap();
    app.join(name.clone(), address_free(), token, InitConfig::default()).await.unwrap();
    assert_eq!(notes.take(), ["on_start - -", "pre_init - n2", "pre_join - n2", "post_join n2 -"]);
    cluster.member(0).app().remove_member(&name, false).await.unwrap();
    let mut all = Vec::new();
    eventually("the hooks of a start have run", async || {
        all.extend(notes.take());
        if all.last().is_some_and(|last| last == "on_start - -") { Ok(()) } else { Err(format!("{all:?}")) }
    })
    .await;
    assert_eq!(all, ["on_stop n2 -", "post_remove - -", "on_start - -"]);
    daemon.shutdown().await;
    daemon.wait().await.unwrap();
}

async fn name(state: State) -> Json<Option<Name>> {
    Json(state.name())
}

/// Lets only requests pass that say why they come.
fn signed() -> Access {
    Access::check_request(|_state, _caller, request| async move {
        let is_signed = request.headers.get("x-reason").is_some_and(|reason| reason == request.uri.path());
        if request.method == Method::GET && is_signed { Ok(()) } else { Err(Error::forbidden("say why")) }
    })
}

#[tokio::test]
async fn a_check_sees_the_request() {
    let names = || Resources::at("1.0").endpoint(Endpoint::new("name").get(action(name).access(signed())));
    let cluster = Cluster::start(1, move |builder: Builder| {
        builder.server("names", Server::core_api().serve_unix().resources(names()))
    })
    .await;
    let client = cluster.member(0).client();
    let because = |reason| client.header(HeaderName::from_static("x-reason"), HeaderValue::from_static(reason));
    assert_eq!(client.query::<Value>(Method::GET, "/1.0/name", ()).await.unwrap_err().code(), Some(403));
    assert_eq!(because("/1.0/else").query::<Value>(Method::GET, "/1.0/name", ()).await.unwrap_err().code(), Some(403));
    assert_eq!(because("/1.0/name").query::<Value>(Method::GET, "/1.0/name", ()).await.unwrap(), json!("n1"));
}

#[tokio::test]
async fn a_server_without_an_address_is_closed_until_an_operator_opens_it() {
    let names = || Resources::at("").endpoint(Endpoint::new("name").get(action(name).access(Access::Open)));
    let mut cluster = Cluster::start(1, move |builder: Builder| {
        builder.server("names", Server::listen("").dedicated_certificate().resources(names()))
    })
    .await;
    let server: Name = "names".parse().unwrap();
    let ask = async |cluster: &Cluster, address: Address| {
        let certificate = std::fs::read_to_string(cluster.member(0).dir().join("certificates/names.crt"));
        let pinned = ServerTrust::Pinned(Fingerprint::of_pem(&certificate.map_err(|e| e.to_string())?).unwrap());
        let client = Client::tls(address, None, &pinned).unwrap();
        client.query::<Value>(Method::GET, "/name", ()).await.map_err(|e| e.to_string())
    };
    assert!(cluster.member(0).state().servers().is_empty());
    let (first, second) = (address_free(), address_free());
    for address in [first, second] {
        cluster.member(0).app().update_servers([(server.clone(), address)]).await.unwrap();
        assert_eq!(ask(&cluster, address).await, Ok(json!("n1")));
    }
    cluster.member_mut(0).stop().await;
    cluster.member_mut(0).start().await;
    eventually("the server is open after a restart", async || ask(&cluster, second).await).await;
    cluster.member(0).app().update_servers([]).await.unwrap();
    eventually("the server is closed", async || match ask(&cluster, second).await {
        Err(_) => Ok(()),
        Ok(response) => Err(format!("it answers {response}")),
    })
    .await;
    assert!(cluster.member(0).state().servers().is_empty());
}

#[tokio::test]
async fn a_member_begins_in_its_failure_domain_and_knows_the_others() {
    let mut cluster = Cluster::start(2, |builder| builder.failure_domain(7)).await;
    let name = cluster.add_uninitialised().await.name().clone();
    let token = cluster.member(0).app().new_join_token(name.clone(), None).await.unwrap();
    let joiner = cluster.member(2);
    let options = BootstrapOptions::default().failure_domain(8);
    joiner.client().bootstrap(&ControlRequest::join(name, joiner.address(), token), &options).await.unwrap();
    for (index, domain) in [7, 7, 8].into_iter().enumerate() {
        assert_eq!(cluster.member(index).client().daemon_config().await.unwrap().failure_domain, domain, "{index}");
    }

    let state = cluster.member(0).state();
    eventually("the member trusts the two others", async || {
        let trusted = state.trusted_members();
        let is_complete = trusted.len() == 3 && trusted.iter().all(|member| member.certificate.contains("BEGIN"));
        if is_complete { Ok(()) } else { Err(format!("{trusted:?}")) }
    })
    .await;
    let connect = state.connect().unwrap();
    let chosen: BTreeSet<Name> = (0..100).map(|_| connect.random_member().unwrap().name).collect();
    assert_eq!(chosen, ["n2", "n3"].map(|name| name.parse().unwrap()).into());
}

#[tokio::test]
async fn the_product_chooses_the_signals_that_stop_the_daemon() {
    let dir = tempfile::tempdir().unwrap();
    let daemon = Daemon::builder(dir.path()).stop_signals([SignalKind::user_defined1()]);
    let running = tokio::spawn(daemon.run());
    App::new(dir.path()).ready(Duration::from_secs(30)).await.unwrap();
    kill_process(getpid(), Signal::USR1).unwrap();
    running.await.unwrap().unwrap();
    let rejected = Daemon::builder(dir.path()).stop_signals([SignalKind::from_raw(9)]).run().await;
    assert!(rejected.is_err(), "KILL cannot be handled");
}
