//! An application's additional servers: their certificates, their addresses, and when they listen.

use std::assert_matches;
use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use http::Method;
use microcluster::testing::{Cluster, Member, address_free, eventually};
use microcluster::{
    Access, Action, App, Builder, DaemonConfig, Endpoint, Error, Hooks, InitConfig, Json, Resources, Response, Result,
    Server, State, action,
};
use microcluster_client::{Address, Client, Error as ClientError, Fingerprint, KeyPair, Name, Secret, ServerTrust};
use serde_json::{Value, json};
use tokio::sync::Notify;

fn self_signed(name: &str) -> KeyPair {
    let pair = rcgen::generate_simple_self_signed([name.to_owned()]).unwrap();
    KeyPair { cert: pair.cert.pem(), key: Secret::new(pair.signing_key.serialize_pem()), ca: String::new() }
}

async fn member_name(state: State) -> Json<Option<Name>> {
    Json(state.name())
}

fn resources() -> Resources {
    Resources::at("")
        .endpoint(Endpoint::new("name").get(action(member_name).access(Access::Open).allowed_before_init()))
}

/// The addresses of the three additional servers of a daemon.
#[derive(Clone, Copy)]
struct Addresses {
    own: Address,
    shared: Address,
    early: Address,
}

impl Addresses {
    fn new() -> Addresses {
        Addresses { own: address_free(), shared: address_free(), early: address_free() }
    }

    fn product(self, builder: Builder) -> Builder {
        builder
            .server("own", Server::listen(self.own.to_string()).dedicated_certificate().resources(resources()))
            .server("shared", Server::listen(self.shared.to_string()).resources(resources()))
            .server("early", Server::listen(self.early.to_string()).pre_init(true).resources(resources()))
    }
}

/// Asks a server for the name of its member, and accepts this certificate alone.
async fn name(address: Address, certificate: &str) -> Result<Value, ClientError> {
    let pinned = ServerTrust::Pinned(Fingerprint::of_pem(certificate).unwrap());
    Client::tls(address, None, &pinned)?.query(Method::GET, "/name", ()).await
}

fn file(member: &Member, name: &str) -> String {
    std::fs::read_to_string(member.dir().join(name)).unwrap()
}

#[tokio::test]
async fn a_server_presents_its_own_certificate_or_that_of_the_cluster() {
    let addresses = Addresses::new();
    let mut cluster = Cluster::start(1, move |builder| addresses.product(builder)).await;
    let (dedicated, shared) = (file(cluster.member(0), "certificates/own.crt"), file(cluster.member(0), "cluster.crt"));
    assert_eq!(name(addresses.own, &dedicated).await.unwrap(), json!("n1"));
    assert_eq!(name(addresses.shared, &shared).await.unwrap(), json!("n1"));
    assert_matches!(name(addresses.own, &shared).await, Err(ClientError::Tls { .. }));

    cluster.member_mut(0).stop().await;
    cluster.member_mut(0).start().await;
    assert_eq!(name(addresses.own, &dedicated).await.unwrap(), json!("n1"), "the certificate changed with a restart");
}

#[tokio::test]
async fn a_new_certificate_is_presented_without_a_restart() {
    let addresses = Addresses::new();
    let cluster = Cluster::start(1, move |builder| addresses.product(builder)).await;
    let member = cluster.member(0);
    // A new certificate from the API.
    let given = self_signed("shared");
    member.app().update_certificate(&"shared".parse().unwrap(), &given).await.unwrap();
    eventually("the server presents the new certificate", async || name(addresses.shared, &given.cert).await).await;
    // A new certificate in the files.
    let given = self_signed("early");
    let folder = member.dir().join("certificates");
    std::fs::write(folder.join("early.key"), given.key.expose()).unwrap();
    std::fs::write(folder.join("early.crt"), &given.cert).unwrap();
    eventually("the server presents the new certificate", async || name(addresses.early, &given.cert).await).await;
    // An invalid certificate file changes nothing, also not for other servers.
    std::fs::write(folder.join("early.crt"), "garbage").unwrap();
    let again = self_signed("shared");
    member.app().update_certificate(&"shared".parse().unwrap(), &again).await.unwrap();
    eventually("the server presents the new certificate", async || name(addresses.shared, &again.cert).await).await;
    assert_eq!(name(addresses.early, &given.cert).await.unwrap(), json!("n1"));
}

#[tokio::test]
async fn a_pre_init_server_presents_a_certificate_that_arrives_before_bootstrap() {
    let addresses = Addresses::new();
    let dir = tempfile::tempdir().unwrap();
    let daemon = addresses.product(microcluster::Daemon::builder(dir.path())).start().await.unwrap();
    let given = self_signed("early");
    let folder = dir.path().join("certificates");
    std::fs::create_dir_all(&folder).unwrap();
    std::fs::write(folder.join("early.key"), given.key.expose()).unwrap();
    std::fs::write(folder.join("early.crt"), &given.cert).unwrap();
    let response =
        eventually("the server presents the new certificate", async || name(addresses.early, &given.cert).await).await;
    assert_eq!(response, json!(null), "a daemon before bootstrap has a name");
    daemon.shutdown().await;
    daemon.wait().await.unwrap();
}

#[tokio::test]
async fn a_dedicated_certificate_survives_the_loss_of_its_files() {
    let addresses = Addresses::new();
    let cluster = Cluster::start(1, move |builder| addresses.product(builder)).await;
    let member = cluster.member(0);
    let (dedicated, shared) = (file(member, "certificates/own.crt"), file(member, "cluster.crt"));
    let folder = member.dir().join("certificates");
    // The files of another server are deleted at the same time. Once that server has reacted, the
    // daemon has seen both deletions.
    let given = self_signed("shared");
    std::fs::write(folder.join("shared.key"), given.key.expose()).unwrap();
    std::fs::write(folder.join("shared.crt"), &given.cert).unwrap();
    eventually("the server presents the new certificate", async || name(addresses.shared, &given.cert).await).await;
    for file in ["own.crt", "own.key", "shared.crt", "shared.key"] {
        std::fs::remove_file(folder.join(file)).unwrap();
    }
    eventually("the server presents the cluster's certificate again", async || name(addresses.shared, &shared).await)
        .await;
    assert_eq!(name(addresses.own, &dedicated).await.unwrap(), json!("n1"));
}

#[tokio::test]
async fn a_new_address_is_kept_after_a_restart() {
    let addresses = Addresses::new();
    let mut cluster = Cluster::start(1, move |builder| addresses.product(builder)).await;
    let (app, shared) = (cluster.member(0).app(), file(cluster.member(0), "cluster.crt"));
    let server: Name = "shared".parse().unwrap();
    let moved = address_free();
    app.update_servers([(server.clone(), moved)]).await.unwrap();
    assert_eq!(name(moved, &shared).await.unwrap(), json!("n1"), "the server is not at its new address");
    eventually("the server has left its old address", async || match name(addresses.shared, &shared).await {
        Err(ClientError::Unreachable { .. }) => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await;
    assert_eq!(cluster.member(0).state().servers()[&server], moved);

    cluster.member_mut(0).stop().await;
    cluster.member_mut(0).start().await;
    assert_eq!(name(moved, &shared).await.unwrap(), json!("n1"));
    let listed = cluster.member(0).client().daemon_servers().await.unwrap();
    assert_eq!((listed[&server].address, listed.len()), (moved, 3));

    app.update_servers([]).await.unwrap();
    eventually("the server is back at its first address", async || name(addresses.shared, &shared).await).await;
}

/// Rejects changes of the configuration while its flag is set.
#[derive(Clone, Default)]
struct RejectUpdates(Arc<AtomicBool>);

impl Hooks for RejectUpdates {
    async fn on_daemon_config_update(&self, _state: &State, _config: &DaemonConfig) -> Result<()> {
        if self.0.load(Ordering::SeqCst) { Err(Error::conflict("no change now")) } else { Ok(()) }
    }
}

#[tokio::test]
async fn a_rejected_move_leaves_the_server_at_its_address() {
    let (addresses, hooks) = (Addresses::new(), RejectUpdates::default());
    let own = hooks.clone();
    let cluster = Cluster::start(1, move |builder| addresses.product(builder).hooks(own.clone())).await;
    let (app, shared) = (cluster.member(0).app(), file(cluster.member(0), "cluster.crt"));
    let server: Name = "shared".parse().unwrap();
    let (second, third) = (address_free(), address_free());
    app.update_servers([(server.clone(), second)]).await.unwrap();
    eventually("the server has moved", async || name(second, &shared).await).await;
    hooks.0.store(true, Ordering::SeqCst);
    let rejected = app.update_servers([(server.clone(), third)]).await.unwrap_err();
    assert!(rejected.to_string().contains("no change now"), "{rejected}");
    eventually("the server answers only at its previous address", async || {
        match (name(second, &shared).await, name(third, &shared).await) {
            (Ok(_), Err(ClientError::Unreachable { .. })) => Ok(()),
            (before, after) => Err(format!("{before:?} {after:?}")),
        }
    })
    .await;
    assert_eq!(cluster.member(0).state().servers()[&server], second);
}

/// Rejects the first change of the configuration once it is notified, and accepts all later ones.
#[derive(Clone, Default)]
struct RejectFirstUpdate(Arc<Notify>, Arc<AtomicBool>);

impl Hooks for RejectFirstUpdate {
    async fn on_daemon_config_update(&self, _state: &State, _config: &DaemonConfig) -> Result<()> {
        if self.1.swap(true, Ordering::SeqCst) {
            return Ok(());
        }
        self.0.notified().await;
        Err(Error::conflict("not the first change"))
    }
}

#[tokio::test]
async fn a_closed_server_does_not_block_changes_of_other_servers() {
    let (addresses, hooks) = (Addresses::new(), RejectFirstUpdate::default());
    let own = hooks.clone();
    let cluster = Cluster::start(1, move |builder| addresses.product(builder).hooks(own.clone())).await;
    let (member, shared) = (cluster.member(0), file(cluster.member(0), "cluster.crt"));
    let app = member.app();
    let [stuck, other]: [Name; 2] = ["own", "shared"].map(|name| name.parse().unwrap());
    // While the server is at its new address, the test takes its old address, so that the server cannot return there.
    let occupied = async {
        let held = eventually("the old address is free", async || TcpListener::bind(addresses.own.socket_addr())).await;
        hooks.0.notify_one();
        held
    };
    let (rejected, held) = tokio::join!(app.update_servers([(stuck.clone(), address_free())]), occupied);
    let rejected = rejected.unwrap_err().to_string();
    assert!(rejected.contains("not the first change"), "{rejected}");
    let moved = address_free();
    app.update_servers([(other.clone(), moved)]).await.unwrap();
    assert_eq!(name(moved, &shared).await.unwrap(), json!("n1"), "the other server has not moved");
    assert_eq!(member.state().servers()[&stuck], addresses.own);
    // One response names every server that cannot move.
    let taken: [TcpListener; 2] = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let taken: Vec<Address> =
        taken.iter().map(|held| held.local_addr().unwrap().to_string().parse().unwrap()).collect();
    let rejected = app.update_servers([(stuck.clone(), taken[0]), (other.clone(), taken[1])]).await.unwrap_err();
    let rejected = rejected.to_string();
    for named in [stuck.to_string(), other.to_string(), taken[0].to_string(), taken[1].to_string()] {
        assert!(rejected.contains(&named), "{rejected}");
    }
    assert_eq!(name(moved, &shared).await.unwrap(), json!("n1"), "the server left its address");
    // The daemon has retried to open the server all the time.
    drop(held);
    let dedicated = file(member, "certificates/own.crt");
    eventually("the server is open again", async || name(addresses.own, &dedicated).await).await;
}

async fn never() -> Response {
    std::future::pending().await
}

/// Requests on a server that moves get the drain timeout of that server, not that of the daemon.
#[tokio::test]
async fn a_server_has_its_own_drain_timeout() {
    let (before, after) = (address_free(), address_free());
    let slow = || {
        let open = |handler: Action| handler.access(Access::Open);
        let never = Endpoint::new("never").get(open(action(never))).post(open(action(never)));
        Resources::at("").endpoint(never).endpoint(Endpoint::new("name").get(open(action(member_name))))
    };
    let cluster = Cluster::start(1, move |builder| {
        let server = Server::listen(before.to_string()).drain_timeout(Duration::from_millis(100)).resources(slow());
        builder.drain_timeout(Duration::from_mins(1)).server("slow", server)
    })
    .await;
    let member = cluster.member(0);
    let shared = file(member, "cluster.crt");
    let client = Client::tls(before, None, &ServerTrust::pinned_pem(&shared).unwrap()).unwrap();
    let begun = Instant::now();
    let ask = |method| client.query::<Value>(method, "/never", ());
    let moved = async {
        // When the server responds to a later request, it has the two earlier ones too.
        name(before, &shared).await.unwrap();
        member.app().update_servers([("slow".parse().unwrap(), after)]).await.unwrap();
    };
    let (get, post, ()) = tokio::join!(ask(Method::GET), ask(Method::POST), moved);
    assert!(begun.elapsed() < Duration::from_secs(25), "{:?}", begun.elapsed());
    for cut_off in [get, post] {
        let cut_off = cut_off.unwrap_err();
        assert!(cut_off.outcome_unknown() || cut_off.code() == Some(504), "{cut_off:?}");
    }
    eventually("the server is at its new address", async || name(after, &shared).await).await;
}

/// Until the bootstrap, additions to the Core API respond on the pre-init address if their server asks for that.
#[tokio::test]
async fn additions_to_the_core_api_can_respond_on_the_pre_init_address() {
    let early = address_free();
    let dir = tempfile::tempdir().unwrap();
    let at = |prefix: &str| {
        let name = action(member_name).access(Access::Open);
        Resources::at(prefix).endpoint(Endpoint::new("name").get(name.allowed_before_init()))
    };
    let daemon = microcluster::Daemon::builder(dir.path())
        .pre_init_listen(early.to_string())
        .server("early", Server::core_api().pre_init(true).resources(at("early")))
        .server("late", Server::core_api().resources(at("late")))
        .start()
        .await
        .unwrap();
    let pinned = ServerTrust::pinned_pem(&daemon.state().server_certificate_pem()).unwrap();
    let client = Client::tls(early, None, &pinned).unwrap();
    assert_eq!(client.query::<Value>(Method::GET, "/early/name", ()).await.unwrap(), json!(null));
    let missing = client.query::<Value>(Method::GET, "/late/name", ()).await.unwrap_err();
    assert_eq!(missing.code(), Some(404));
    App::new(dir.path()).bootstrap("n1".parse().unwrap(), address_free(), Default::default()).await.unwrap();
    let closed = client.query::<Value>(Method::GET, "/early/name", ()).await.unwrap_err();
    assert_matches!(closed, ClientError::Unreachable { .. } | ClientError::Interrupted { .. });
    daemon.shutdown().await;
    daemon.wait().await.unwrap();
}

#[tokio::test]
async fn a_conflicting_address_is_rejected_and_changes_nothing() {
    let addresses = Addresses::new();
    let cluster = Cluster::start(1, move |builder| addresses.product(builder)).await;
    let (app, shared) = (cluster.member(0).app(), file(cluster.member(0), "cluster.crt"));
    let taken = address_free();
    let _held = TcpListener::bind(taken.socket_addr()).unwrap();
    for (server, address, code) in [
        ("shared", taken, 409),
        ("shared", addresses.own, 409),
        ("shared", cluster.member(0).address(), 409),
        ("nobody", address_free(), 400),
    ] {
        let rejected = app.update_servers([(server.parse().unwrap(), address)]).await.unwrap_err();
        let microcluster::AppError::Client(rejected) = rejected else { panic!("{rejected}") };
        assert_eq!(rejected.code(), Some(code), "{rejected}");
        assert!(rejected.to_string().contains(server), "{rejected}");
    }
    assert_eq!(name(addresses.shared, &shared).await.unwrap(), json!("n1"));
}

/// The names of the servers that a member reports as closed.
async fn closed(member: &Member) -> Vec<String> {
    member.client().daemon_status().await.unwrap().closed_servers.keys().map(ToString::to_string).collect()
}

#[tokio::test]
async fn a_member_starts_without_a_server_that_cannot_open() {
    let addresses = Addresses::new();
    let mut cluster = Cluster::start(1, move |builder| addresses.product(builder)).await;
    let shared = file(cluster.member(0), "cluster.crt");
    cluster.member_mut(0).stop().await;
    // The port of one server is taken. Another server has a new certificate with its old key.
    let held = TcpListener::bind(addresses.shared.socket_addr()).unwrap();
    let folder = cluster.member(0).dir().join("certificates");
    let given = self_signed("early");
    std::fs::write(folder.join("early.crt"), &given.cert).unwrap();
    cluster.member_mut(0).start().await;
    let member = cluster.member(0);
    eventually("the member has a quorum and serves", async || member.client().ready().await).await;
    eventually("the member reports both servers", async || match closed(member).await {
        names if names == ["early", "shared"] => Ok(()),
        names => Err(format!("{names:?}")),
    })
    .await;
    let report = member.client().daemon_status().await.unwrap();
    let reason = &report.closed_servers[&"shared".parse().unwrap()];
    assert!(reason.address == addresses.shared && reason.reason.contains("in use"), "{reason:?}");
    assert_eq!(name(addresses.own, &file(member, "certificates/own.crt")).await.unwrap(), json!("n1"));
    drop(held);
    std::fs::write(folder.join("early.key"), given.key.expose()).unwrap();
    eventually("both are open", async || {
        name(addresses.shared, &shared).await.and(name(addresses.early, &given.cert).await)
    })
    .await;
    eventually("the member reports no server", async || match closed(member).await {
        names if names.is_empty() => Ok(()),
        names => Err(format!("{names:?}")),
    })
    .await;
}

#[tokio::test]
async fn a_daemon_without_a_cluster_starts_without_a_server_that_cannot_open() {
    let addresses = Addresses::new();
    let dir = tempfile::tempdir().unwrap();
    let held = TcpListener::bind(addresses.early.socket_addr()).unwrap();
    let daemon = addresses.product(microcluster::Daemon::builder(dir.path())).start().await.unwrap();
    drop(held);
    let own = std::fs::read_to_string(dir.path().join("server.crt")).unwrap();
    eventually("the server opens after the port is free", async || name(addresses.early, &own).await).await;
    daemon.shutdown().await;
    daemon.wait().await.unwrap();
}

/// Rejects the bootstrap, with another error if a server is already open by then.
struct RejectBootstrap(Address);

impl Hooks for RejectBootstrap {
    async fn pre_init(&self, _state: &State, _bootstrap: bool, _config: &InitConfig) -> Result<()> {
        match std::net::TcpStream::connect(self.0.socket_addr()) {
            Ok(_) => Err(Error::internal("a server is open")),
            Err(_) => Err(Error::conflict("not here")),
        }
    }
}

#[tokio::test]
async fn no_server_is_opened_for_a_bootstrap_that_the_product_rejects() {
    let addresses = Addresses::new();
    let dir = tempfile::tempdir().unwrap();
    let builder = addresses.product(microcluster::Daemon::builder(dir.path())).hooks(RejectBootstrap(addresses.own));
    let daemon = builder.start().await.unwrap();
    let rejected = App::new(dir.path()).bootstrap("n1".parse().unwrap(), address_free(), Default::default()).await;
    let rejected = rejected.unwrap_err().to_string();
    assert!(rejected.contains("not here"), "{rejected}");
    assert!(!dir.path().join("certificates/own.crt").exists(), "a certificate was made");
    daemon.shutdown().await;
    daemon.wait().await.unwrap();
}

#[tokio::test]
async fn before_bootstrap_only_pre_init_servers_are_open() {
    let addresses = Addresses::new();
    let dir = tempfile::tempdir().unwrap();
    let daemon = addresses.product(microcluster::Daemon::builder(dir.path())).start().await.unwrap();
    let own = std::fs::read_to_string(dir.path().join("server.crt")).unwrap();
    assert_eq!(name(addresses.early, &own).await.unwrap(), json!(null));
    for closed in [addresses.own, addresses.shared] {
        assert_matches!(name(closed, &own).await, Err(ClientError::Unreachable { .. }));
    }
    // A bootstrap that fails because of a taken address opens no server.
    let taken = TcpListener::bind(addresses.shared.socket_addr()).unwrap();
    let app = App::new(dir.path());
    let bootstrap = async || app.bootstrap("n1".parse().unwrap(), address_free(), Default::default()).await;
    let rejected = bootstrap().await.unwrap_err();
    assert!(rejected.to_string().contains("shared"), "{rejected}");
    assert_matches!(name(addresses.own, &own).await, Err(ClientError::Unreachable { .. }));
    drop(taken);
    bootstrap().await.unwrap();
    let shared = std::fs::read_to_string(dir.path().join("cluster.crt")).unwrap();
    for open in [addresses.early, addresses.shared] {
        assert_eq!(name(open, &shared).await.unwrap(), json!("n1"));
    }
    daemon.shutdown().await;
    daemon.wait().await.unwrap();
}
