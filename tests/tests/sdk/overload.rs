//! Busy clients and blocking handlers must not affect Raft, health checks, status or other clients.

use std::sync::{Arc, RwLock};

use cluster_tests::{DEADLINE, Fixtures};
use http::Method;
use microcluster::db::Consistency;
use microcluster::testing::{Cluster, eventually};
use microcluster::{Access, Endpoint, Resources, Response, Result, Server, State, action};
use microcluster_client::{Client, Empty, Error};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// Blocks threads while it is locked for writing, and reports each thread that arrives.
#[derive(Clone)]
struct Gate {
    lock: Arc<RwLock<()>>,
    arrived: mpsc::UnboundedSender<()>,
}

impl Gate {
    fn wait(&self) {
        self.arrived.send(()).ok();
        drop(self.lock.read());
    }
}

/// Opens the gate when it is dropped.
type Closed = std::sync::mpsc::Sender<()>;

async fn start(size: usize) -> (Cluster, Closed, mpsc::UnboundedReceiver<()>) {
    let ((arrived, mut arrivals), (closed, opened)) = (mpsc::unbounded_channel(), std::sync::mpsc::channel());
    let gate = Gate { lock: Arc::default(), arrived };
    let keeper = gate.clone();
    std::thread::spawn(move || {
        let _locked = keeper.lock.write();
        keeper.arrived.send(()).ok();
        opened.recv().ok();
    });
    timeout(DEADLINE, arrivals.recv()).await.expect("the request starts");
    let cluster = Cluster::start(size, move |builder| {
        let (blocking, reading) = (gate.clone(), gate.clone());
        let block = async move || {
            blocking.wait();
            Response::empty()
        };
        let read = async move |state: State| -> Result<Response> {
            let read = move |_: &_| {
                reading.wait();
                Ok(())
            };
            state.database()?.read(Consistency::Local, read).await?;
            Ok(Response::empty())
        };
        let resources = Resources::at("1.0")
            .endpoint(Endpoint::new("block").get(block))
            .endpoint(Endpoint::new("read").get(action(read).access(Access::User)));
        let server = Server::core_api().serve_unix().resources(resources);
        builder.schema(["CREATE TABLE t (a)"]).requests_max(18).server("app", server)
    });
    (cluster.await, closed, arrivals)
}

async fn get(client: Client, path: &'static str) -> Result<Empty, Error> {
    client.query(Method::GET, path, ()).await
}

#[tokio::test]
async fn a_handler_that_blocks_the_runtime_stops_neither_raft_nor_status() {
    let (mut cluster, closed, mut arrivals) = start(3).await;
    let leader = cluster.leader().await;
    let blocked = tokio::spawn(get(cluster.member(leader).client(), "/1.0/block"));
    timeout(DEADLINE, arrivals.recv()).await.expect("the request starts");

    // With one follower stopped, a write needs the blocked member. The other one has to reconnect to it.
    let (stopped, restarted) = ((leader + 1) % 3, (leader + 2) % 3);
    cluster.member_mut(stopped).kill();
    cluster.member_mut(restarted).kill();
    cluster.member_mut(restarted).start().await;
    let state = cluster.member(restarted).state();
    eventually("a write commits", async || -> Result<u64> {
        Ok(state.database()?.execute("INSERT INTO t VALUES (1)", ()).await?)
    })
    .await;
    let client = cluster.member(leader).client();
    client.daemon_status().await.unwrap();
    assert_eq!(client.cluster_members().await.unwrap().len(), 3);

    assert!(!blocked.is_finished());
    drop(closed);
    blocked.await.unwrap().unwrap();
}

#[tokio::test]
async fn a_busy_user_waits_or_gets_429_while_a_quiet_one_is_served() {
    let (cluster, closed, mut arrivals) = start(1).await;
    let (busy, quiet) = (cluster.member(0).user("busy", &[]).await, cluster.member(0).user("quiet", &[]).await);
    busy.who_am_i().await.unwrap();
    // A user gets 16 of the 18 request slots. More than 8 requests also show that the connection counts as a user's.
    let mut reads: JoinSet<_> = (0..17).map(|_| get(busy.clone(), "/1.0/read")).collect();
    let rejected = timeout(DEADLINE, reads.join_next()).await.unwrap().unwrap().unwrap().unwrap_err();
    assert!(rejected.to_string().contains("too many concurrent requests"), "{rejected}");
    let threads = std::thread::available_parallelism().unwrap().get().clamp(4, 16);
    for _ in 0..threads {
        timeout(DEADLINE, arrivals.recv()).await.expect("the request starts");
    }

    reads.spawn(get(quiet, "/1.0/read"));
    timeout(DEADLINE, arrivals.recv()).await.expect("the request starts");
    assert!(arrivals.is_empty(), "the other reads of the busy user are queued");
    drop(closed);
    assert!(reads.join_all().await.iter().all(Result::is_ok));
}
