//! Graceful shutdown: which requests the daemon still accepts, how it closes open responses, and how it notifies the
//! application's tasks.

use std::assert_matches;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::StreamExt;
use http::Method;
use http_body_util::BodyExt;
use microcluster::axum::body::Bytes;
use microcluster::axum::response::sse::{Event, Sse};
use microcluster::testing::{Cluster, address_free, eventually};
use microcluster::{Builder, Daemon, Endpoint, Hooks, Json, Resources, Response, Result, Server, State, action};
use microcluster_client::Client;
use serde_json::Value;
use tokio::sync::{Notify, Semaphore};

/// A stop hook that runs until the test ends it.
#[derive(Clone, Default)]
struct SlowStop {
    begun: Arc<Notify>,
    ended: Arc<Notify>,
}

impl Hooks for SlowStop {
    async fn on_stop(&self, _state: &State) -> Result<()> {
        self.begun.notify_one();
        self.ended.notified().await;
        Ok(())
    }
}

async fn reply() -> Json<&'static str> {
    Json("done")
}

fn product(builder: Builder, hooks: SlowStop) -> Builder {
    let resources = Resources::at("1.0")
        .endpoint(Endpoint::new("plain").get(reply).post(action(reply).allowed_before_init()))
        .endpoint(Endpoint::new("late").get(action(reply).allowed_during_shutdown()));
    builder
        .hooks(hooks)
        .drain_timeout(Duration::from_secs(30))
        .server("late", Server::core_api().serve_unix().resources(resources))
}

async fn code(client: &Client, method: Method, path: &str) -> u16 {
    match client.query::<Value>(method, path, ()).await {
        Ok(_) => 200,
        Err(e) => e.code().unwrap_or_else(|| panic!("{path}: {e:?}")),
    }
}

#[tokio::test]
async fn a_stopping_daemon_accepts_only_marked_requests() {
    let hooks = SlowStop::default();
    let own = hooks.clone();
    let mut cluster = Cluster::start(1, move |builder| product(builder, own.clone())).await;
    let client = cluster.member(0).client();
    assert_eq!(code(&client, Method::GET, "/1.0/plain").await, 200);
    let requests = async {
        hooks.begun.notified().await;
        for (method, path, expected) in [
            (Method::GET, "/1.0/plain", 503),
            (Method::POST, "/1.0/plain", 503),
            (Method::GET, "/1.0/late", 200),
            (Method::GET, "/core/1.0/cluster", 200),
        ] {
            assert_eq!(code(&client, method, path).await, expected, "{path}");
        }
        let rejected = client.query::<Value>(Method::GET, "/1.0/plain", ()).await.unwrap_err();
        assert!(rejected.to_string().contains("shutting down"), "{rejected}");
        hooks.ended.notify_one();
    };
    tokio::join!(cluster.member_mut(0).stop(), requests);
}

/// Until another member leads, the stopping leader serves forwarded requests, so clients of other
/// members notice nothing.
#[tokio::test]
async fn a_stopping_leader_still_serves_forwarded_requests() {
    let hooks = SlowStop::default();
    let own = hooks.clone();
    let mut cluster = Cluster::start(2, move |builder| {
        let leads = Endpoint::new("leads").get(action(reply).leader_only());
        let server = Server::core_api().serve_unix().resources(Resources::at("2.0").endpoint(leads));
        product(builder, own.clone()).server("leads", server)
    })
    .await;
    let leader = cluster.leader().await;
    let (client, other) = (cluster.member(leader).client(), cluster.member(1 - leader).client());
    let requests = async {
        hooks.begun.notified().await;
        assert_eq!(code(&client, Method::GET, "/2.0/leads").await, 503);
        assert_eq!(code(&other, Method::GET, "/2.0/leads").await, 200);
        hooks.ended.notify_one();
    };
    tokio::join!(cluster.member_mut(leader).stop(), requests);
    // The hook of the other member must be ended too.
    hooks.ended.notify_one();
    cluster.member_mut(1 - leader).stop().await;
}

/// A heartbeat hook that runs until its cancellation token fires.
#[derive(Clone)]
struct LongHeartbeat {
    /// Has a permit once the bootstrap is over. Its hooks would wait for this one.
    armed: Arc<Semaphore>,
    begun: Arc<Semaphore>,
    told: Arc<Semaphore>,
}

impl Hooks for LongHeartbeat {
    async fn on_heartbeat(
        &self,
        state: &State,
        _roles: &std::collections::BTreeMap<microcluster::Name, microcluster::RoleStatus>,
    ) -> Result<()> {
        if self.armed.available_permits() == 0 {
            return Ok(());
        }
        self.begun.add_permits(1);
        state.cancellation().cancelled().await;
        self.told.add_permits(1);
        Ok(())
    }
}

#[tokio::test]
async fn a_stop_cancels_running_hooks() {
    let [armed, begun, told] = [(); 3].map(|()| Arc::new(Semaphore::new(0)));
    let hooks = LongHeartbeat { armed, begun, told };
    let own = hooks.clone();
    let mut cluster = Cluster::start(1, move |builder| builder.hooks(own.clone())).await;
    let whole = cluster.member(0).state().cancellation();
    hooks.armed.add_permits(1);
    let _ = hooks.begun.acquire().await.unwrap();
    assert_eq!(hooks.told.available_permits(), 0);
    // Each token is separate: cancelling one does not affect the others.
    cluster.member(0).state().cancellation().cancel();
    assert!(!whole.is_cancelled());
    cluster.member_mut(0).stop().await;
    assert!(whole.is_cancelled());
    assert!(hooks.told.available_permits() > 0);
}

/// A stream with one item that never ends.
fn begun<T: Send + 'static>(first: T) -> impl futures_util::Stream<Item = Result<T, Infallible>> + Send {
    futures_util::stream::once(async { Ok(first) }).chain(futures_util::stream::pending())
}

/// Three kinds of endless responses, and a handler that never responds. That one adds a permit for each call.
fn long(builder: Builder, drain: Duration, asked: Arc<Semaphore>) -> Builder {
    let watch = async || Response::endless("text/plain", begun(Bytes::from("first\n")));
    let events = async || Response::raw(Sse::new(begun(Event::default().data("first"))));
    let file = async || Response::stream("text/plain", begun(Bytes::from("first\n")));
    let never = move || {
        asked.add_permits(1);
        std::future::pending::<Response>()
    };
    let resources = Resources::at("1.0")
        .endpoint(Endpoint::new("watch").get(watch))
        .endpoint(Endpoint::new("events").get(events))
        .endpoint(Endpoint::new("file").get(file))
        .endpoint(Endpoint::new("never").get(never.clone()).post(never));
    builder.drain_timeout(drain).server("long", Server::core_api().serve_unix().resources(resources))
}

/// The rest of a response; an error if the response is incomplete.
async fn rest(reply: microcluster_client::RawResponse) -> std::result::Result<Bytes, ()> {
    reply.into_body().collect().await.map(|body| body.to_bytes()).map_err(drop)
}

#[tokio::test]
async fn endless_responses_end_cleanly_when_the_daemon_stops() {
    let drain = Duration::from_mins(1);
    let mut cluster = Cluster::start(1, move |builder| long(builder, drain, Arc::new(Semaphore::new(0)))).await;
    let member = cluster.member(0);
    let mut open = Vec::new();
    for client in [member.client(), member.app().remote_client(member.address()).unwrap()] {
        for path in ["/1.0/watch", "/1.0/events"] {
            open.push(client.query_raw(Method::GET, path, "").await.unwrap());
        }
    }
    let begun = Instant::now();
    let ends = async {
        for reply in open {
            let body = rest(reply).await.expect("an endless answer ends without an error");
            assert!(String::from_utf8_lossy(&body).contains("first"), "{body:?}");
        }
    };
    tokio::join!(cluster.member_mut(0).stop(), ends);
    assert!(begun.elapsed() < drain / 2, "the stop takes {:?}", begun.elapsed());
}

/// Both listeners drain at the same time, so the drain timeout passes once and not once for each listener.
#[tokio::test]
async fn a_stop_interrupts_long_responses_after_the_drain_timeout() {
    let drain = Duration::from_secs(4);
    let come = Arc::new(Semaphore::new(0));
    let own = come.clone();
    let mut cluster = Cluster::start(1, move |builder| long(builder, drain, own.clone())).await;
    let member = cluster.member(0);
    let (mut files, mut asked) = (Vec::new(), Vec::new());
    for client in [member.client(), member.app().remote_client(member.address()).unwrap()] {
        files.push(client.query_raw(Method::GET, "/1.0/file", "").await.unwrap());
        for method in [Method::GET, Method::POST] {
            let client = client.clone();
            asked.push(tokio::spawn(async move { client.query::<Value>(method, "/1.0/never", ()).await }));
        }
    }
    come.acquire_many(4).await.unwrap().forget();
    let begun = Instant::now();
    cluster.member_mut(0).stop().await;
    let took = begun.elapsed();
    assert!(took >= drain && took < drain * 2, "the stop takes {took:?}");
    for reply in files {
        assert!(rest(reply).await.is_err(), "an interrupted answer looks complete");
    }
    for reply in asked {
        let rejected = reply.await.unwrap().unwrap_err();
        assert_matches!(rejected.code(), Some(503 | 504), "the connection ended without an answer: {rejected:?}");
    }
}

#[tokio::test]
async fn a_cancelled_start_stops_its_daemon() {
    /// Keeps an unattended bootstrap, and so the start itself, from returning.
    struct Stuck(Arc<Notify>);
    impl Hooks for Stuck {
        async fn post_bootstrap(&self, _: &State, _: &microcluster::InitConfig) -> Result<()> {
            self.0.notify_one();
            std::future::pending().await
        }
    }
    for is_bootstrapping in [false, true] {
        let (dir, reached) = (tempfile::tempdir().unwrap(), Arc::new(Notify::new()));
        let mut builder = Daemon::builder(dir.path()).hooks(Stuck(Arc::clone(&reached)));
        if is_bootstrapping {
            builder = builder.auto_init(address_free().to_string()).member_name("m1");
        }
        let app = microcluster::App::new(dir.path());
        let is_waiting = async {
            match is_bootstrapping {
                true => reached.notified().await,
                false => drop(eventually("the daemon responds", async || app.status().await).await),
            }
        };
        tokio::select! {
            ready = builder.start_ready() => panic!("{ready:?}"),
            () = is_waiting => {}
        }
        let next = eventually("the state directory is free", async || Daemon::builder(dir.path()).start().await).await;
        next.shutdown().await;
        next.wait().await.unwrap();
    }
}
