//! Clients that send requests without a pause or at a given rate, and their measurements.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use cluster_tests::{Daemon, TestCluster};
use futures_util::future::join_all;
use http::Method;
use serde_json::json;
use tokio::sync::{Mutex, mpsc};
use tokio::task::JoinSet;

use crate::connection::Connection;
use crate::workload::{Sender, Workload};

/// A client's number, the latencies of its successful requests, and the number of failed ones.
type ClientResult = (usize, Vec<Duration>, u64);

pub struct Load {
    started: Instant,
    members: usize,
    is_stopped: Arc<AtomicBool>,
    clients: JoinSet<ClientResult>,
}

/// When requests are due, with their number per second.
#[derive(Clone, Copy)]
pub enum Arrivals {
    /// A Poisson process.
    Random(f64),
    Even(f64),
}

pub struct Measured {
    /// Successful requests per second.
    pub rate: f64,
    pub p50_ms: f64,
    pub p99_ms: f64,
    pub p999_ms: f64,
    pub longest_ms: f64,
    pub failed: u64,
    /// The lowest rate per client of any member, relative to the mean of all clients.
    pub smallest_share: f64,
}

impl Load {
    pub fn start(cluster: &TestCluster, workload: Workload, clients: usize) -> Load {
        Load::on(&Vec::from_iter(&cluster.members), workload, clients)
    }

    pub fn on(members: &[&Daemon], workload: Workload, clients: usize) -> Load {
        let client = |number: usize| Sender::Member(Connection::control_socket(members[number % members.len()]));
        Load::of((0..clients).map(client).collect(), members.len(), workload, None)
    }

    /// With `arrivals`, each request goes to the next idle sender. Its latency then counts from the time at which it
    /// was due, so that a stall cannot hide the requests that it delays.
    pub fn of(senders: Vec<Sender>, members: usize, workload: Workload, arrivals: Option<Arrivals>) -> Load {
        let is_stopped = Arc::new(AtomicBool::new(false));
        let arrivals = arrivals.map(|arrivals| Arc::new(Mutex::new(due_times(arrivals, Arc::clone(&is_stopped)))));
        let client = |(number, mut sender): (usize, Sender)| {
            let (is_stopped, arrivals) = (Arc::clone(&is_stopped), arrivals.clone());
            async move {
                let (mut latencies, mut failed) = (Vec::new(), 0);
                loop {
                    let next = match &arrivals {
                        Some(arrivals) => arrivals.lock().await.recv().await,
                        None => (!is_stopped.load(Ordering::Relaxed)).then(Instant::now),
                    };
                    let Some(arrived_at) = next else { break };
                    match sender.send(workload, number).await {
                        Ok(()) => latencies.push(arrived_at.elapsed()),
                        Err(error) => {
                            if failed == 0 {
                                eprintln!("{workload:?} failed for client {number}: {error}");
                            }
                            failed += 1;
                        }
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

/// The times of the requests, each delivered when it is due. It has a thread of its own, because tokio's timers
/// would round the times to milliseconds and thereby form batches.
fn due_times(arrivals: Arrivals, is_stopped: Arc<AtomicBool>) -> mpsc::Receiver<Instant> {
    let (Arrivals::Random(rate) | Arrivals::Even(rate)) = arrivals;
    assert!(rate > 0.0, "no request has succeeded, so the capacity is unknown");
    let (sender, receiver) = mpsc::channel(1 << 16);
    std::thread::spawn(move || {
        let mut due = Instant::now();
        while !is_stopped.load(Ordering::Relaxed) && sender.blocking_send(due).is_ok() {
            due += Duration::from_secs_f64(match arrivals {
                Arrivals::Random(_) => -(1.0 - rand::random::<f64>()).ln() / rate,
                Arrivals::Even(_) => 1.0 / rate,
            });
            std::thread::sleep(due.saturating_duration_since(Instant::now()));
        }
    });
    receiver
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
        let permille =
            |rank: usize| latencies.get(latencies.len() * rank / 1000).map_or(f64::NAN, |it| it.as_secs_f64() * 1e3);
        Measured {
            rate: latencies.len() as f64 / elapsed.as_secs_f64(),
            p50_ms: permille(500),
            p99_ms: permille(990),
            p999_ms: permille(999),
            longest_ms: latencies.last().map_or(f64::NAN, |longest| longest.as_secs_f64() * 1e3),
            failed: clients.iter().map(|(.., failed)| failed).sum(),
            smallest_share: (0..members.min(clients.len())).map(share).fold(f64::INFINITY, f64::min),
        }
    }
}
