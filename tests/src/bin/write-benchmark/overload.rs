//! Whether a leader stays healthy while one client overloads it.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use cluster_tests::{Daemon, Fixtures, TestCluster};
use futures_util::future::join_all;
use http::Method;
use microcluster_client::{Client, SqlRequest};
use serde::de::IgnoredAny;
use serde_json::json;
use tokio::task::JoinSet;

use crate::{start, three_daemons};

const READERS: usize = 250;
const SUBSCRIBERS: usize = 10_000;
const SUBSCRIBERS_PER_CONNECTION: usize = 200;
const DURATION: Duration = Duration::from_secs(8);
const PROBE_INTERVAL: Duration = Duration::from_millis(20);
const BIG_TABLE: &str =
    "CREATE TABLE big AS WITH RECURSIVE n (x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM n LIMIT 50000)
    SELECT x, hex(randomblob(20)) AS s FROM n";
const SLOW_READ: &str = "SELECT count(*) FROM big WHERE s LIKE '%ABC%' OR s LIKE '%DEF%'";

pub async fn overload(versions: &[(&str, PathBuf)]) {
    for (version, program) in versions {
        let mut cluster = start(program, three_daemons()).await;
        let leader = &cluster.members[cluster.leader().await];
        leader.sql(BIG_TABLE).await;
        let started = Instant::now();
        leader.sql(SLOW_READ).await;
        println!("{version}, {READERS} concurrent reads of {:.0?}:", started.elapsed());
        let readers = slow_readers(leader);
        observe(&mut cluster, readers).await;

        let mut cluster = start(program, three_daemons()).await;
        println!("{version}, {SUBSCRIBERS} feed subscribers and a stream of writes:");
        let subscribers = subscribers(&cluster.members[cluster.leader().await]).await;
        observe(&mut cluster, subscribers).await;
    }
}

fn slow_readers(member: &Daemon) -> JoinSet<()> {
    let read = async |client: Client| {
        loop {
            client.sql(&SqlRequest::new(SLOW_READ)).await.ok();
        }
    };
    (0..READERS).map(|_| read(member.client())).collect()
}

async fn subscribers(member: &Daemon) -> JoinSet<()> {
    let mut tasks = JoinSet::new();
    for _ in 0..SUBSCRIBERS / SUBSCRIBERS_PER_CONNECTION {
        let client = member.tls_client(&member.trust());
        // Opens the connection that the subscribers share.
        client.status().await.unwrap();
        let feeds = (0..SUBSCRIBERS_PER_CONNECTION).map(|_| client.follow::<IgnoredAny>("/1.0/watch", None));
        for feed in join_all(feeds).await {
            let mut feed = feed.unwrap();
            tasks.spawn(async move { while feed.next().await.is_ok() {} });
        }
    }
    let client = member.client();
    tasks.spawn(async move {
        loop {
            client.query::<IgnoredAny>(Method::PUT, "/1.0/kv/key", json!({"value": "x"})).await.ok();
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    });
    tasks
}

/// Probes the leader and restarts a follower while `load` runs.
async fn observe(cluster: &mut TestCluster, mut load: JoinSet<()>) {
    let leader = cluster.leader().await;
    let term = async |member: &Daemon| member.client().daemon_status().await.unwrap().database.term;
    let first_term = term(&cluster.members[leader]).await;
    let (socket, (stop, stopped)) = (cluster.members[leader].dir().join("control.socket"), mpsc::channel::<()>());
    // A thread, because this runtime is busy with the load.
    let probes = std::thread::spawn(move || {
        let mut longest = Duration::ZERO;
        while stopped.recv_timeout(PROBE_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            longest = longest.max(probe(&socket));
        }
        longest
    });
    tokio::time::sleep(DURATION / 2).await;
    let follower = &mut cluster.members[(leader + 1) % 3];
    follower.kill();
    let started = Instant::now();
    follower.start_again().await;
    let written = follower.try_sql("INSERT INTO items (value) VALUES ('after the restart')").await;
    let rejoined = written.map(|_| started.elapsed());
    tokio::time::sleep(DURATION / 2).await;
    drop(stop);
    let ended_early = std::iter::from_fn(|| load.try_join_next()).count();
    load.shutdown().await;
    let (longest, elections) = (probes.join().unwrap(), term(&cluster.members[leader]).await - first_term);
    println!(
        "  {elections} elections; slowest /livez {longest:.0?}; restarted member writes after {rejoined:.1?}; \
         {ended_early} clients disconnected"
    );
}

/// The latency of `/livez` on a new connection.
fn probe(socket: &Path) -> Duration {
    let (started, mut response) = (Instant::now(), String::new());
    let mut stream = UnixStream::connect(socket).unwrap();
    stream.write_all(b"GET /livez HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n").unwrap();
    stream.read_to_string(&mut response).unwrap();
    assert!(response.starts_with("HTTP/1.1 200"), "{response}");
    started.elapsed()
}
