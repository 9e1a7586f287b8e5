//! Clients that send requests without a pause, spread evenly over the members.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use cluster_tests::{Daemon, TestCluster};
use futures_util::future::join_all;
use http::Method;
use microcluster_client::{Client, Consistency, Error, SqlRequest};
use serde::de::IgnoredAny;
use serde_json::json;

use tokio::task::JoinSet;

use crate::etcd::{Etcd, EtcdClient};

pub const SCHEMA: &str = "CREATE TABLE items (id INTEGER PRIMARY KEY, value TEXT NOT NULL);
    CREATE TABLE microctl_bench (id INTEGER PRIMARY KEY, n INTEGER NOT NULL);
    WITH RECURSIVE n (i) AS (VALUES (0) UNION ALL SELECT i + 1 FROM n LIMIT 64)
    INSERT INTO microctl_bench SELECT i, 0 FROM n";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Workload {
    Insert,
    ReadLocal,
    ReadLinearizable,
    /// A read-modify-write transaction on a row for each client.
    OwnRow,
    /// The same on one row for all clients.
    SameRow,
    /// `OwnRow` through `begin()`. Needs `transaction-daemon`.
    Interactive,
    /// An unconditional put of `kvd`, with a key for each client.
    KvPut,
}

impl Workload {
    async fn send(self, member: &Client, client: usize) -> Result<(), Error> {
        let read = || SqlRequest::new(format!("SELECT n FROM microctl_bench WHERE id = {client}"));
        let (method, path, body) = match self {
            Workload::Insert => {
                return member
                    .sql(&SqlRequest::new("INSERT INTO items (value) VALUES ('a small row')"))
                    .await
                    .map(drop);
            }
            Workload::ReadLocal => return member.sql(&read().with_consistency(Consistency::Local)).await.map(drop),
            Workload::ReadLinearizable => return member.sql(&read()).await.map(drop),
            Workload::OwnRow => (Method::POST, format!("/core/control/bench?row={client}"), json!(null)),
            Workload::SameRow => (Method::POST, "/core/control/bench?row=0".to_owned(), json!(null)),
            Workload::Interactive => (Method::POST, format!("/1.0/increment/{client}"), json!(null)),
            Workload::KvPut => (Method::PUT, format!("/1.0/kv/key{client}"), json!({"value": "x"})),
        };
        member.query::<IgnoredAny>(method, &path, body).await.map(drop)
    }
}

enum Sender {
    Member(Client),
    Etcd(EtcdClient),
}

impl Sender {
    /// Returns whether the request succeeded.
    async fn send(&mut self, workload: Workload, client: usize) -> bool {
        match (self, workload) {
            (Sender::Member(member), _) => workload.send(member, client).await.is_ok(),
            (Sender::Etcd(etcd), Workload::Insert) => etcd.put(&rand::random::<u64>().to_string()).await.is_ok(),
            (Sender::Etcd(etcd), Workload::SameRow) => etcd.update("shared").await.is_ok(),
            (Sender::Etcd(etcd), _) => etcd.update(&format!("key{client}")).await.is_ok(),
        }
    }
}

/// A client's number, the latencies of its successful requests, and the number of failed ones.
type ClientResult = (usize, Vec<Duration>, u64);

pub struct Load {
    started: Instant,
    members: usize,
    is_stopped: Arc<AtomicBool>,
    clients: JoinSet<ClientResult>,
}

pub struct Measured {
    /// Successful requests per second.
    pub rate: f64,
    pub p99_ms: f64,
    pub failed: u64,
    /// The lowest rate per client of any member, relative to the mean of all clients.
    pub smallest_share: f64,
}

impl Load {
    pub fn start(cluster: &TestCluster, workload: Workload, clients: usize) -> Load {
        Load::on(&Vec::from_iter(&cluster.members), workload, clients)
    }

    pub fn on(members: &[&Daemon], workload: Workload, clients: usize) -> Load {
        let client = |number: usize| Sender::Member(members[number % members.len()].client());
        Load::of((0..clients).map(client).collect(), members.len(), workload)
    }

    pub async fn on_etcd(etcd: &Etcd, workload: Workload, clients: usize) -> Load {
        let mut senders = Vec::new();
        for number in 0..clients {
            senders.push(Sender::Etcd(etcd.connect(number % 3).await.unwrap()));
        }
        Load::of(senders, 3, workload)
    }

    fn of(senders: Vec<Sender>, members: usize, workload: Workload) -> Load {
        let is_stopped = Arc::new(AtomicBool::new(false));
        let client = |(number, mut sender): (usize, Sender)| {
            let is_stopped = Arc::clone(&is_stopped);
            async move {
                let (mut latencies, mut failed) = (Vec::new(), 0);
                while !is_stopped.load(Ordering::Relaxed) {
                    let sent = Instant::now();
                    match sender.send(workload, number).await {
                        true => latencies.push(sent.elapsed()),
                        false => failed += 1,
                    }
                }
                (number, latencies, failed)
            }
        };
        let clients = senders.into_iter().enumerate().map(client).collect();
        Load { started: Instant::now(), members, is_stopped, clients }
    }

    pub async fn stop(self) -> Measured {
        self.is_stopped.store(true, Ordering::Relaxed);
        let clients = self.clients.join_all().await;
        Measured::of(&clients, self.members, self.started.elapsed())
    }
}

/// Runs the workload in tasks inside the members, as an application does. Needs `transaction-daemon`.
pub async fn in_process(cluster: &TestCluster, workload: Workload, tasks: usize, seconds: u64) -> Measured {
    let (started, members) = (Instant::now(), cluster.members.len());
    let on_member = async |(index, member): (usize, &Daemon)| {
        let numbers: Vec<usize> = (index..tasks).step_by(members).collect();
        let request = json!({"workload": format!("{workload:?}"), "tasks": numbers, "seconds": seconds});
        member.client().query::<Vec<ClientResult>>(Method::POST, "/1.0/tasks", request).await.unwrap()
    };
    let results = join_all(cluster.members.iter().enumerate().map(on_member)).await;
    Measured::of(&results.concat(), members, started.elapsed())
}

impl Measured {
    fn of(clients: &[ClientResult], members: usize, elapsed: Duration) -> Measured {
        let mut latencies: Vec<_> = clients.iter().flat_map(|(_, latencies, _)| latencies).collect();
        latencies.sort_unstable();
        let share = |member: usize| {
            let own = || clients.iter().filter(|(number, ..)| number % members == member);
            let requests: usize = own().map(|(_, latencies, _)| latencies.len()).sum();
            (requests * clients.len()) as f64 / (own().count() * latencies.len()) as f64
        };
        Measured {
            rate: latencies.len() as f64 / elapsed.as_secs_f64(),
            p99_ms: latencies.get(latencies.len() * 99 / 100).map_or(f64::NAN, |p99| p99.as_secs_f64() * 1e3),
            failed: clients.iter().map(|(.., failed)| failed).sum(),
            smallest_share: (0..members.min(clients.len())).map(share).fold(f64::INFINITY, f64::min),
        }
    }
}
