//! Benchmarks: the cost of feed subscribers to a member, and of a feed to writers. Run them manually:
//!
//! `cargo test --release --workspace --test inventory -- --ignored --nocapture --test-threads=1`

use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use futures_util::StreamExt;
use inventory::NewMachine;
use microcluster::App;
use microcluster::axum::body::Body;
use microcluster::axum::http::Method;
use microcluster::client::{Address, Client, Identity, ServerTrust};
use microcluster::db::Database;
use microcluster::testing::{Cluster, address_free};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

/// Followers on one HTTP/2 connection, and connections.
const FOLLOWERS: usize = 250;
const CONNECTIONS: usize = 40;
const READY_TIMEOUT: Duration = Duration::from_mins(1);

/// A member in a process of its own, so that its memory is its own.
struct Member {
    process: Child,
    dir: PathBuf,
    address: Address,
}

impl Drop for Member {
    fn drop(&mut self) {
        self.process.kill().ok();
        self.process.wait().ok();
    }
}

impl Member {
    async fn start() -> Member {
        let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join("followers");
        std::fs::remove_dir_all(&dir).ok();
        let process = Command::new(env!("CARGO_BIN_EXE_inventoryd")).arg("--state-dir").arg(&dir).spawn().unwrap();
        let member = Member { process, dir, address: address_free() };
        let app = App::new(&member.dir);
        app.ready(READY_TIMEOUT).await.unwrap();
        app.bootstrap("i1".parse().unwrap(), member.address, Default::default()).await.unwrap();
        member
    }

    /// A client with a connection of its own.
    fn client(&self) -> Client {
        let read = |file: &str| std::fs::read_to_string(self.dir.join(file)).unwrap();
        let trust = ServerTrust::pinned_pem(&read("cluster.crt")).unwrap();
        let identity = Identity::new(read("server.crt"), read("server.key"));
        Client::tls(self.address, Some(&identity), &trust).unwrap()
    }

    fn memory_kib(&self) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.process.id())).unwrap();
        let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap();
        line.trim().trim_end_matches(" kB").parse().unwrap()
    }
}

/// Sends the moment at which each event arrives; the first event has no change.
async fn follow(client: Client, events: mpsc::UnboundedSender<Instant>) {
    let response = client.query_raw(Method::GET, "/1.0/watch", "").await.unwrap();
    let mut chunks = Body::new(response.into_body()).into_data_stream();
    while let Some(chunk) = chunks.next().await {
        if chunk.unwrap().starts_with(b"id: ") {
            events.send(Instant::now()).ok();
        }
    }
}

/// The moments of the next event of all followers, in their order.
async fn events(received: &mut mpsc::UnboundedReceiver<Instant>) -> Vec<Instant> {
    let mut all = Vec::new();
    while all.len() < FOLLOWERS * CONNECTIONS {
        all.push(received.recv().await.unwrap());
    }
    all.sort();
    all
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a measurement"]
async fn ten_thousand_followers_of_one_member() {
    let member = Member::start().await;
    let writer = member.client();
    let put = async || {
        let machine = NewMachine { rack: "r1".into(), labels: Default::default() };
        writer.query::<inventory::Machine>(Method::PUT, "/1.0/machines/h1", machine).await.unwrap();
    };
    put().await;
    let (before, begun) = (member.memory_kib(), Instant::now());
    let (sender, mut received) = mpsc::unbounded_channel();
    let mut followers = JoinSet::new();
    for _ in 0..CONNECTIONS {
        let client = member.client();
        // Requests at the same time would each begin a connection, until one of them has shown to be HTTP/2.
        client.query_raw(Method::GET, "/core/1.0", "").await.unwrap();
        for _ in 0..FOLLOWERS {
            followers.spawn(follow(client.clone(), sender.clone()));
        }
    }
    events(&mut received).await;
    let count = FOLLOWERS * CONNECTIONS;
    let bytes = (member.memory_kib() - before) * 1024 / count as u64;
    println!("{count} followers on {CONNECTIONS} connections begin in {:.1?}: {bytes} bytes each", begun.elapsed());
    for _ in 0..5 {
        let begun = Instant::now();
        put().await;
        let done = begun.elapsed();
        let all = events(&mut received).await;
        let [first, median, last] = [all[0], all[count / 2], all[count - 1]].map(|at| at - begun);
        println!(
            "a change: written after {done:.1?}; with the first follower after {first:.1?}, half {median:.1?}, all {last:.1?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a measurement"]
async fn an_insert_with_a_feed_compared_with_one_without() {
    let tables = "CREATE TABLE plain (name TEXT PRIMARY KEY, rack TEXT) STRICT;
                  CREATE TABLE followed (name TEXT PRIMARY KEY, rack TEXT) STRICT";
    let cluster = Cluster::start(1, move |builder| builder.schema([tables]).feed("followed", ["followed"])).await;
    let database = cluster.member(0).state().database().unwrap();
    for (rows, writes) in [(1, 200), (1000, 20)] {
        let mut times = [Duration::ZERO; 2];
        // In turns, so that both have the same share of the machine.
        for turn in 0..writes {
            for (table, time) in ["plain", "followed"].iter().zip(&mut times) {
                let begun = Instant::now();
                insert(&database, table, &format!("{rows}-{turn}"), rows).await;
                *time += begun.elapsed();
            }
        }
        let [plain, followed] = times.map(|time| time / writes);
        let ratio = followed.as_secs_f64() / plain.as_secs_f64();
        println!("an INSERT of {rows} rows: {plain:.2?}; with a feed {followed:.2?}, {ratio:.2} times as long");
    }
}

async fn insert(database: &Database, table: &str, prefix: &str, rows: i64) {
    let sql = format!(
        "WITH RECURSIVE n (i) AS (VALUES (1) UNION ALL SELECT i + 1 FROM n WHERE i < ?1)
         INSERT INTO {table} SELECT ?2 || '-' || i, 'r1' FROM n"
    );
    database.execute(&sql, (rows, prefix)).await.unwrap();
}
