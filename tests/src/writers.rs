//! Clients that write continuously while a test injects faults into the cluster.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use microcluster_client::{Client, Error, SqlRequest};
use tokio::task::JoinSet;

use crate::{Ledger, TestCluster, eventually};

/// How many row ids each writer has to itself.
const ROWS_MAX: u64 = 1_000_000;

/// The shortest pause before a retry, which leaves the CPU to a daemon that starts or elects a leader.
const RETRY_PAUSE: Duration = Duration::from_millis(10);
/// The pause between two rows of a throttled writer.
const THROTTLED_PAUSE: Duration = Duration::from_millis(200);
/// How many rows a throttled writer adds at full speed after [`Writers::advance`], so that the next fault hits writes.
const BURST_ROWS: u64 = 10;

/// Writers of numbered rows, spread over the members. A writer repeats only what was certainly not
/// applied, and moves to the next member after an error. Dropping this ends the writers.
#[derive(Debug)]
pub struct Writers {
    stop: Arc<AtomicBool>,
    tasks: JoinSet<Ledger>,
    progress: Vec<Arc<Progress>>,
}

/// What a test observes of a writer while it writes.
#[derive(Debug, Default)]
struct Progress {
    acknowledged: AtomicU64,
    is_throttled: AtomicBool,
    /// The number of acknowledged rows up to which a throttled writer does not pause.
    burst_end: AtomicU64,
    recovery: Mutex<Recovery>,
}

/// The first success of a writer after some moment.
#[derive(Debug, Default)]
struct Recovery {
    /// The moment; `None` when no test measures.
    since: Option<Instant>,
    /// When the first write that was sent after `since` was acknowledged.
    first: Option<Instant>,
}

impl Writers {
    /// Creates the tables and starts `count` writers.
    pub async fn start(cluster: &TestCluster, count: usize) -> Self {
        cluster.any().sql(Ledger::SCHEMA).await;
        let clients: Vec<_> = cluster.running().map(crate::Daemon::client).collect();
        let stop = Arc::new(AtomicBool::new(false));
        let (mut tasks, mut progress) = (JoinSet::new(), Vec::new());
        for number in 0..count {
            let mut clients = clients.clone();
            let own_first = number % clients.len();
            clients.rotate_left(own_first);
            let own = Arc::new(Progress::default());
            progress.push(own.clone());
            let first = number as u64 * ROWS_MAX;
            tasks.spawn(write(clients, first, stop.clone(), own));
        }
        Writers { stop, tasks, progress }
    }

    /// Slows the writers down, except during and shortly after [`Writers::advance`]. For tests that mostly wait.
    #[must_use]
    pub fn throttled(self) -> Self {
        self.progress.iter().for_each(|own| own.is_throttled.store(true, Ordering::SeqCst));
        self
    }

    /// Waits until each writer has `rows` more acknowledged rows.
    pub async fn advance(&mut self, rows: u64) {
        let goals: Vec<_> = self.progress.iter().map(|own| own.acknowledged.load(Ordering::SeqCst) + rows).collect();
        for (own, goal) in self.progress.iter().zip(&goals) {
            own.burst_end.store(goal + BURST_ROWS, Ordering::SeqCst);
        }
        eventually(&format!("every writer has {rows} more acknowledged rows"), async || {
            if let Some(ended) = self.tasks.try_join_next() {
                panic!("a writer has ended: {ended:?}");
            }
            let done: Vec<_> = self.progress.iter().map(|own| own.acknowledged.load(Ordering::SeqCst)).collect();
            let all = done.iter().zip(&goals).all(|(done, goal)| done >= goal);
            all.then_some(()).ok_or_else(|| format!("{done:?} of {goals:?}"))
        })
        .await;
    }

    /// The time from now until every writer has had a row acknowledged that it sent after now.
    pub async fn recovery(&mut self) -> Duration {
        let since = Instant::now();
        for own in &self.progress {
            *own.recovery.lock().unwrap() = Recovery { since: Some(since), first: None };
        }
        let last = eventually("every writer writes again", async || {
            let firsts = self.progress.iter().map(|own| own.recovery.lock().unwrap().first);
            firsts
                .collect::<Option<Vec<_>>>()
                .and_then(|all| all.into_iter().max())
                .ok_or("a writer has had no success yet")
        })
        .await;
        last.duration_since(since)
    }

    /// Ends the writers and checks every member against the responses that they received.
    pub async fn stop_and_check(self, cluster: &TestCluster) {
        let ledger = self.stop().await;
        let (acknowledged, unknown) = (ledger.acknowledged.len(), ledger.unknown.len());
        println!("{acknowledged} writes were acknowledged, the outcome of {unknown} is unknown");
        for member in &cluster.members {
            ledger.check(member).await;
        }
    }

    /// Ends the writers and returns the responses that they received.
    pub async fn stop(mut self) -> Ledger {
        self.stop.store(true, Ordering::SeqCst);
        let mut all = Ledger::default();
        while let Some(ended) = self.tasks.join_next().await {
            all.merge(ended.expect("a writer"));
        }
        all
    }
}

impl Progress {
    fn should_pause(&self) -> bool {
        self.is_throttled.load(Ordering::SeqCst)
            && self.acknowledged.load(Ordering::SeqCst) >= self.burst_end.load(Ordering::SeqCst)
    }

    fn acknowledge(&self, sent: Instant) {
        self.acknowledged.fetch_add(1, Ordering::SeqCst);
        let mut recovery = self.recovery.lock().unwrap();
        if recovery.since.is_some_and(|since| sent >= since) {
            recovery.first.get_or_insert_with(Instant::now);
        }
    }
}

async fn write(mut clients: Vec<Client>, first: u64, stop: Arc<AtomicBool>, progress: Arc<Progress>) -> Ledger {
    let mut ledger = Ledger::default();
    for id in first..first + ROWS_MAX {
        if progress.should_pause() {
            tokio::time::sleep(THROTTLED_PAUSE).await;
        }
        if stop.load(Ordering::SeqCst) {
            break;
        }
        let request = SqlRequest::new(Ledger::insertion(id));
        loop {
            let sent = Instant::now();
            match clients[0].sql(&request).await {
                Ok(_) => {
                    ledger.acknowledged.insert(id);
                    progress.acknowledge(sent);
                    break;
                }
                Err(e) if e.outcome_unknown() => {
                    ledger.unknown.insert(id);
                    clients.rotate_left(1);
                    break;
                }
                // The request was not sent, because the daemon does not run.
                Err(Error::Unreachable { .. }) => {
                    clients.rotate_left(1);
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
                // The write was not applied, and the response says when to retry.
                Err(Error::Status { code: 503, retry_after, .. }) => {
                    clients.rotate_left(1);
                    tokio::time::sleep(retry_after.unwrap_or_default().max(RETRY_PAUSE)).await;
                }
                Err(e) => panic!("row {id} was refused: {e:?}"),
            }
        }
    }
    ledger
}
