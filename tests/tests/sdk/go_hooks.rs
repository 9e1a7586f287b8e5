//! The hooks and options that applications of the Go daemon depend on.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use http::Method;
use http::header::{HeaderName, HeaderValue};
use microcluster::client::Fingerprint;
use microcluster::client::{Client, ServerTrust};
use microcluster::testing::Cluster;
use microcluster::{Access, Endpoint, Error, Hooks, Resources, Result, Server, State, User, action};
use microcluster::{Caller, Daemon, Json};
use tokio::sync::Notify;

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
        let builder = builder.server("app", Server::core_api().resources(resources));
        builder.grants_built_in_groups().authenticate(move |_, _, request| {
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
