//! Distributes the garbage collector's queue. Each namespace has at most one worker, and the workers run concurrently,
//! so a tenant with much garbage does not delay the deletions of another.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use microcluster::client::Backoff;
use microcluster::db::Watch;
use tokio::time::{Instant, sleep, timeout_at};

use super::Collector;
use crate::store::objects::{Collectable, Store};
use crate::verb::kind_registry::Registry;
use crate::verb::write::Features;
use crate::wire::api_error::{ApiError, Result};
use crate::wire::offload;

/// Each worker holds a page of objects.
const WORKERS_MAX: usize = 16;
/// Between two looks for work.
const PAUSE: Duration = Duration::from_millis(20);
/// The pause is at least this many times as long as the last look, whose cost grows with the queue.
const PAUSE_FACTOR: u32 = 4;
/// The delay after a failure with one object. Others are collected meanwhile.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));

/// When to look again at the objects that have failed, and their backoffs, by their uids.
#[derive(Default)]
struct Failed(HashMap<String, (Instant, Backoff)>);

/// The work of one worker.
struct Batch {
    collector: Arc<Collector>,
    namespace: String,
    items: Vec<Collectable>,
}

/// The result of a batch. It omits the objects that have changed meanwhile, which stay in the queue.
struct Finished {
    namespace: String,
    /// By uid.
    outcomes: Vec<(String, Result<(), ApiError>)>,
}

pub(super) async fn collect_all(registry: &Registry, features: Features, store: &Store) -> Result<()> {
    let (mut changed, mut failed) = (store.watch_collectable(), Failed::default());
    let (mut workers, mut backlog, mut busy) = (FuturesUnordered::new(), Vec::new(), HashSet::<String>::new());
    let mut pause = PAUSE;
    loop {
        let now = Instant::now();
        if backlog.is_empty() && workers.len() < WORKERS_MAX {
            let namespaces: Vec<&str> = busy.iter().map(String::as_str).collect();
            let due = store.collectable(&failed.waiting(now), &namespaces).await?;
            pause = PAUSE.max(now.elapsed() * PAUSE_FACTOR);
            if !due.is_empty() {
                let (kinds, is_aggregated) = (registry.all(store).await?, store.is_aggregated().await?);
                backlog = batches(Collector { store: store.clone(), kinds, is_aggregated, features }, due);
            } else if workers.is_empty() {
                failed.forget_old(now);
            }
        }
        while workers.len() < WORKERS_MAX
            && let Some(batch) = backlog.pop()
        {
            busy.insert(batch.namespace.clone());
            workers.push(batch.run());
        }
        tokio::select! {
            Some(finished) = workers.next() => {
                let Finished { namespace, outcomes } = finished?;
                busy.remove(&namespace);
                outcomes.into_iter().for_each(|(uid, outcome)| failed.record(uid, outcome));
            }
            waited = more_work(&mut changed, failed.next_retry(now), pause) => waited?,
        }
    }
}

fn batches(collector: Collector, due: Vec<Collectable>) -> Vec<Batch> {
    let (collector, mut by_namespace) = (Arc::new(collector), HashMap::<String, Vec<Collectable>>::new());
    for item in due {
        by_namespace.entry(item.namespace.clone()).or_default().push(item);
    }
    by_namespace
        .into_iter()
        .map(|(namespace, items)| Batch { collector: collector.clone(), namespace, items })
        .collect()
}

/// Waits for a change of the queue or for a retry.
async fn more_work(changed: &mut Watch, retry_at: Option<Instant>, pause: Duration) -> Result<()> {
    match retry_at {
        Some(at) => drop(timeout_at(at, changed.changed()).await.ok().transpose()?),
        None => drop(changed.changed().await?),
    }
    // Every change of an object wakes the collector, so it looks once for many.
    sleep(pause).await;
    Ok(())
}

impl Batch {
    async fn run(self) -> Result<Finished> {
        let Batch { collector, namespace, items } = self;
        let (mut done, mut outcomes) = (Vec::new(), Vec::new());
        for item in items {
            match offload::spare(collector.look(&item)).await {
                Ok(true) => {
                    outcomes.push((item.uid.clone(), Ok(())));
                    done.push(item);
                }
                Ok(false) => {}
                Err(failure) => outcomes.push((item.uid, Err(failure))),
            }
        }
        collector.store.collected(done).await?;
        Ok(Finished { namespace, outcomes })
    }
}

impl Failed {
    fn record(&mut self, uid: String, outcome: Result<()>) {
        let mut backoff = self.0.remove(&uid).map_or(BACKOFF, |(_, backoff)| backoff);
        if let Err(failure) = outcome {
            let pause = backoff.next_delay();
            tracing::warn!(uid, %failure, ?pause, "garbage collection failed; will retry");
            self.0.insert(uid, (Instant::now() + pause, backoff));
        }
    }

    fn waiting(&self, now: Instant) -> Vec<&str> {
        self.0.iter().filter(|(_, (at, _))| *at > now).map(|(uid, _)| uid.as_str()).collect()
    }

    fn next_retry(&self, now: Instant) -> Option<Instant> {
        self.0.values().map(|(at, _)| *at).filter(|at| *at > now).min()
    }

    fn forget_old(&mut self, now: Instant) {
        self.0.retain(|_, (at, backoff)| *at + backoff.limit() > now);
    }
}
