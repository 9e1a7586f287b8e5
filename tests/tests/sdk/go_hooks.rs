//! The hooks and options that applications of the Go daemon depend on.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use http::Method;
use http::header::{HeaderName, HeaderValue};
use microcluster::client::Fingerprint;
use microcluster::client::{Client, DaemonConfigUpdate, ServerTrust};
use microcluster::testing::{Cluster, eventually};
use microcluster::{Access, DaemonConfig, Endpoint, Error, Hooks, Resources, Result, Server, State, User, action};
use microcluster::{Caller, Daemon, Json};
use tokio::sync::Notify;

#[derive(Default)]
struct Journal(Mutex<Vec<String>>);

impl Journal {
    fn sorted(&self) -> Vec<String> {
        let mut lines = self.0.lock().unwrap().clone();
        lines.sort();
        lines
    }
}

impl Hooks for Journal {
    async fn on_daemon_config_update(&self, state: &State, config: &DaemonConfig) -> Result<()> {
        let own = state.name().unwrap();
        self.0.lock().unwrap().push(format!("{own}: {} is in {}", config.name, config.failure_domain));
        if own == config.name { Ok(()) } else { Err(Error::conflict("another member cannot undo the change")) }
    }

    async fn on_upgrade_needed(&self, state: &State) -> Result<()> {
        self.0.lock().unwrap().push(format!("{} is behind", state.name().unwrap()));
        Ok(())
    }
}

#[tokio::test]
async fn the_other_members_learn_of_a_configuration_and_of_a_new_release() {
    let (journal, is_released) = (Arc::<Journal>::default(), Arc::<AtomicBool>::default());
    let (hooks, is_new) = (journal.clone(), is_released.clone());
    let mut cluster = Cluster::start(2, move |builder| {
        let extensions = is_new.load(Ordering::SeqCst).then_some("new");
        builder.api_extensions(extensions).hooks(hooks.clone()).broadcast_config_updates(true)
    })
    .await;
    let (client, change) =
        (cluster.member(1).client(), DaemonConfigUpdate { failure_domain: Some(7), ..Default::default() });
    client.change_daemon_config(&change).await.unwrap();
    assert_eq!(journal.sorted(), ["n1: n2 is in 7", "n2: n2 is in 7"]);
    assert_eq!(client.daemon_config().await.unwrap().failure_domain, 7);

    journal.0.lock().unwrap().clear();
    is_released.store(true, Ordering::SeqCst);
    cluster.member_mut(1).stop().await;
    cluster.member_mut(1).start().await;
    eventually("the old member runs the hook", async || journal.sorted().pop().ok_or("no call")).await;
    assert!(journal.sorted().iter().all(|line| line == "n1 is behind"), "{:?}", journal.sorted());
}

#[tokio::test]
async fn on_start_has_its_own_timeout() {
    struct Hangs;
    impl Hooks for Hangs {
        async fn on_start(&self, _: &State) -> Result<()> {
            std::future::pending().await
        }
    }
    let dir = tempfile::tempdir().unwrap();
    let daemon = Daemon::builder(dir.path()).hooks(Hangs).on_start_timeout(Duration::from_millis(1));
    let fatal = daemon.start().await.unwrap().wait().await.unwrap_err();
    let cause = std::error::Error::source(&fatal).unwrap().to_string();
    assert!(cause.contains("timed out after 1ms"), "{cause}");
}

#[tokio::test]
async fn an_application_authenticates_its_own_users() {
    let (is_revoked, has_begun) = (Arc::<AtomicBool>::default(), Arc::<Notify>::default());
    let (revoked, begun) = (is_revoked.clone(), has_begun.clone());
    let cluster = Cluster::start(2, move |builder| {
        let (revoked, begun) = (revoked.clone(), begun.clone());
        let who = async |caller: Caller| match caller {
            Caller::User(user) => Json(user.full_name().to_owned()),
            other => Json(format!("{other:?}")),
        };
        let wait = move || async move {
            begun.notify_one();
            std::future::pending::<()>().await;
        };
        let resources = Resources::at("1.0")
            .endpoint(Endpoint::new("who").get(action(who).access(Access::User).proxy_target()))
            .endpoint(Endpoint::new("wait").get(action(wait).access(Access::User)))
            .endpoint(Endpoint::new("members").get(who));
        builder.server("app", Server::core_api().resources(resources)).authenticate(move |_, _, request| {
            let key = request.headers.get("x-key").filter(|_| !revoked.load(Ordering::SeqCst));
            std::future::ready(match key.map(HeaderValue::as_bytes) {
                Some(b"root") => Ok(Some(User::external("root", ["admins".parse().unwrap()]))),
                Some(b"guest") => Ok(Some(User::external("guest@example.com", []))),
                Some(b"broken") => Err(Error::unavailable("the key store is down")),
                _ => Ok(None),
            })
        })
    })
    .await;
    let member = cluster.member(0);
    let trust = ServerTrust::Pinned(Fingerprint::of_pem(&member.state().cluster_certificate().unwrap()).unwrap());
    let client = Client::tls(member.address(), None, &trust).unwrap();
    let with = |key| client.header(HeaderName::from_static("x-key"), HeaderValue::from_static(key));
    for (key, path, status) in [
        ("root", "/core/1.0/tokens", 200),
        ("root", "/1.0/members", 403),
        ("guest", "/core/1.0/tokens", 403),
        ("other", "/1.0/who", 403),
        ("broken", "/1.0/who", 503),
    ] {
        assert_eq!(with(key).query_raw(Method::GET, path, "").await.unwrap().status(), status, "{key} {path}");
    }
    let guest = with("guest");
    let name: String = guest.query(Method::GET, "/1.0/who?target=n2", ()).await.unwrap();
    assert_eq!(name, "app:guest@example.com");

    let revoke = async {
        has_begun.notified().await;
        is_revoked.store(true, Ordering::SeqCst);
    };
    let (response, ()) = tokio::join!(guest.query_raw(Method::GET, "/1.0/wait", ""), revoke);
    assert_eq!(response.unwrap().status(), 403);
}
