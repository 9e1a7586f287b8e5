//! Sequences of steps that work with the Go daemon, and the state that they leave.

use std::assert_matches;
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use cluster_tests::self_signed;
use http::Method;
use microcluster::axum::body::{Body, to_bytes};
use microcluster::testing::{Cluster, address_free, eventually};
use microcluster::{
    App, Daemon, Endpoint, Handle, Hooks, InitConfig, Json, Resources, Result, Server, StartError, State, action,
};
use microcluster_client::KeyPair;
use serde_json::Value;
use tokio::sync::Notify;

fn place(dir: &Path, name: &str, pair: &KeyPair) {
    fs::write(dir.join(format!("{name}.crt")), &pair.cert).unwrap();
    fs::write(dir.join(format!("{name}.key")), pair.key.expose()).unwrap();
}

async fn stop(daemon: Handle) {
    daemon.shutdown().await;
    daemon.wait().await.unwrap();
}

#[tokio::test]
async fn placed_cluster_keys_are_kept() {
    let dir = tempfile::tempdir().unwrap();
    let (app, read) = (App::new(dir.path()), |file: &str| fs::read_to_string(dir.path().join(file)));
    let pairs = ["before-start", "before-bootstrap", "on-a-member"].map(self_signed);
    place(dir.path(), "cluster", &pairs[0]);
    let daemon = Daemon::builder(dir.path()).start().await.unwrap();
    app.ready(Duration::from_secs(30)).await.unwrap();
    place(dir.path(), "cluster", &pairs[1]);
    app.bootstrap("n1".parse().unwrap(), address_free(), InitConfig::default()).await.unwrap();
    // Keys that the cluster has replaced are not kept.
    for name in ["first", "second"] {
        app.update_certificate(&"cluster".parse().unwrap(), &self_signed(name)).await.unwrap();
    }
    place(dir.path(), "cluster", &pairs[2]);
    daemon.reload().await;
    eventually("the third key is kept", async || read("cluster.key.kept.2")).await;
    for (pair, suffix) in pairs.iter().zip(["kept", "kept.1", "kept.2"]) {
        assert_eq!(read(&format!("cluster.crt.{suffix}")).unwrap(), pair.cert);
        assert_eq!(read(&format!("cluster.key.{suffix}")).unwrap(), pair.key.expose());
    }
    stop(daemon).await;
}

#[tokio::test]
async fn a_start_waits_only_for_a_daemon_that_is_stopping() {
    struct SlowStop(Arc<Notify>);
    impl Hooks for SlowStop {
        async fn on_stop(&self, _: &State) -> Result<()> {
            self.0.notified().await;
            Ok(())
        }
    }
    let (dir, may_stop) = (tempfile::tempdir().unwrap(), Arc::<Notify>::default());
    let (app, builder) = (App::new(dir.path()), || Daemon::builder(dir.path()).drain_timeout(Duration::from_mins(10)));
    let first = builder().hooks(SlowStop(may_stop.clone())).start().await.unwrap();
    app.ready(Duration::from_secs(30)).await.unwrap();
    let second = tokio::time::timeout(Duration::from_secs(30), builder().start()).await.unwrap();
    assert_matches!(second, Err(StartError::Held { .. }));

    app.local_client().shutdown().await.unwrap();
    let mut next = Box::pin(builder().start());
    tokio::time::timeout(Duration::from_millis(600), &mut next).await.expect_err("the start waits");
    may_stop.notify_one();
    first.wait().await.unwrap();
    stop(next.await.unwrap()).await;
}

#[derive(Clone)]
struct InstallsCertificate {
    pair: KeyPair,
    as_files: bool,
}

impl Hooks for InstallsCertificate {
    async fn pre_init(&self, state: &State, _: bool, _: &InitConfig) -> Result<()> {
        if self.as_files {
            place(state.state_dir(), "server", &self.pair);
        } else {
            App::new(state.state_dir()).update_certificate(&"server".parse()?, &self.pair).await.unwrap();
        }
        Ok(())
    }
}

#[tokio::test]
async fn pre_init_installs_the_certificate_of_the_member() {
    let cluster = Cluster::start(1, |builder| builder).await;
    for (name, as_files) in [("api", false), ("files", true)] {
        let (dir, pair) = (tempfile::tempdir().unwrap(), self_signed(name));
        // The hook can replace a certificate that would not do.
        place(dir.path(), "server", &self_signed("hostname"));
        let hooks = InstallsCertificate { pair: pair.clone(), as_files };
        let (daemon, app) = (Daemon::builder(dir.path()).hooks(hooks).start().await.unwrap(), App::new(dir.path()));
        app.ready(Duration::from_secs(30)).await.unwrap();
        let error = app.bootstrap("other".parse().unwrap(), address_free(), InitConfig::default()).await.unwrap_err();
        assert!(error.to_string().contains("server.crt"), "{error}");

        let token = cluster.member(0).app().new_join_token(name.parse().unwrap(), None).await.unwrap();
        app.join(name.parse().unwrap(), address_free(), token, InitConfig::default()).await.unwrap();
        let members = cluster.member(0).client().cluster_members().await.unwrap();
        assert!(members.iter().any(|member| member.certificate.trim() == pair.cert.trim()), "{name}");
        cluster.member(0).app().remove_member(&name.parse().unwrap(), false).await.unwrap();
        stop(daemon).await;
    }
}

#[tokio::test]
async fn pre_init_installs_the_certificate_of_a_member_that_initialises_itself() {
    let (dir, pair) = (tempfile::tempdir().unwrap(), self_signed("n1"));
    let builder = Daemon::builder(dir.path()).hooks(InstallsCertificate { pair: pair.clone(), as_files: false });
    let daemon = builder.member_name("n1").auto_init(address_free().to_string()).start().await.unwrap();
    let client = App::new(dir.path()).local_client();
    let members = eventually("the daemon is a member", async || client.cluster_members().await).await;
    assert_eq!(members[0].certificate.trim(), pair.cert.trim());
    stop(daemon).await;
}

#[tokio::test]
async fn a_group_of_resources_has_defaults_and_errors_name_their_cause() {
    async fn name(state: State, _: Json<String>) -> Json<String> {
        Json(state.name().unwrap().to_string())
    }
    let cluster = Cluster::start(2, |builder| {
        let group = Resources::at("1.0")
            .endpoint(Endpoint::new("state").put(name))
            .body_limit(2 << 20)
            .proxy_target()
            .endpoint(Endpoint::new("small").put(action(name).body_limit(1 << 20)))
            .endpoint(Endpoint::new("leader").put(action(name).leader_only()))
            .mount("mounted", action(name));
        let plain = Resources::at("2.0").endpoint(Endpoint::new("state").put(name));
        builder.server("app", Server::core_api().serve_unix().resources(group).resources(plain))
    })
    .await;
    let client = cluster.member(0).client();
    let put = async |path: &str| client.query::<String>(Method::PUT, path, "x".repeat(1_200_000)).await;
    for path in ["/1.0/state?target=n2", "/1.0/mounted/a?target=n2"] {
        assert_eq!(put(path).await.unwrap(), "n2");
    }
    let leader = cluster.leader().await;
    let path = format!("/1.0/leader?target={}", cluster.member(1 - leader).name());
    let error = client.query::<String>(Method::PUT, &path, "x").await.unwrap_err();
    assert!(error.to_string().contains("always runs on the leader"), "{error}");
    assert_eq!(put("/1.0/leader").await.unwrap(), cluster.member(leader).name().as_str());
    for path in ["/1.0/small", "/2.0/state"] {
        let error = put(path).await.unwrap_err();
        assert!(error.code() == Some(413) && error.to_string().contains("`body_limit`"), "{error}");
    }

    let response = client.query_raw(Method::GET, "/1.0/unknown", "").await.unwrap();
    let body = to_bytes(Body::new(response.into_body()), usize::MAX).await.unwrap();
    assert_eq!(serde_json::from_slice::<Value>(&body).unwrap()["error"], "not found");
}
