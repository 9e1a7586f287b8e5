//! How `pre_remove` and `on_stop` wait for member jobs, and how long they may take.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use microcluster::testing::{Cluster, eventually};
use microcluster::{Error, Hooks, Result, State};
use tokio::sync::Notify;
use tokio::time::sleep;

use crate::sdk::member_jobs::{DEADLINE, NEVER, statuses};

#[derive(Default)]
struct Removal {
    entered: Notify,
    may_return: Notify,
    runs: AtomicUsize,
}

impl Hooks for Removal {
    async fn pre_remove(&self, _: &State, _: bool) -> Result<()> {
        self.entered.notify_one();
        self.may_return.notified().await;
        Err(Error::conflict("on purpose"))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn during_pre_remove_only_the_member_itself_starts_its_jobs() {
    let cluster = Cluster::start(2, |builder| {
        let removal = Arc::new(Removal::default());
        builder.hooks(removal.clone()).shared(removal).member_job("count", [""; 0], NEVER, async |state| {
            state.shared::<Removal>().unwrap().runs.fetch_add(1, Ordering::SeqCst);
            Ok(())
        })
    })
    .await;
    let (first, leaver) = (cluster.member(0), cluster.member(1));
    let removal = leaver.state().shared::<Removal>().unwrap();
    let meanwhile = async {
        removal.entered.notified().await;
        let runs = removal.runs.load(Ordering::SeqCst);
        assert_eq!(statuses(first, "count", DEADLINE).await, [200, 503]);
        assert_eq!(removal.runs.load(Ordering::SeqCst), runs);
        assert_eq!(statuses(leaver, "count", DEADLINE).await, [200, 200]);
        assert_eq!(removal.runs.load(Ordering::SeqCst), runs + 1);
        removal.may_return.notify_one();
    };
    let client = first.client();
    tokio::join!(client.remove_cluster_member(leaver.name(), false), meanwhile).0.unwrap_err();
    assert_eq!(statuses(first, "count", DEADLINE).await, [200, 200], "the failure ends the hold immediately");
}

/// A member job that outlasts its cancellation, and hooks that note whether it is running.
#[derive(Default)]
struct Overlap {
    is_running: AtomicBool,
    may_finish: Notify,
    seen: Mutex<Vec<bool>>,
}

impl Hooks for Overlap {
    async fn pre_remove(&self, _: &State, _: bool) -> Result<()> {
        self.seen.lock().unwrap().push(self.is_running.load(Ordering::SeqCst));
        Err(Error::conflict("on purpose"))
    }

    async fn on_stop(&self, _: &State) -> Result<()> {
        self.seen.lock().unwrap().push(self.is_running.load(Ordering::SeqCst));
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hook_waits_for_a_short_run_but_not_for_a_long_one() {
    let mut cluster = Cluster::start(2, |builder| {
        let overlap = Arc::new(Overlap::default());
        builder.hooks(overlap.clone()).shared(overlap).member_job("slow", [""; 0], NEVER, async |state| {
            let overlap = state.shared::<Overlap>().unwrap();
            overlap.is_running.store(true, Ordering::SeqCst);
            state.cancelled().await;
            overlap.may_finish.notified().await;
            overlap.is_running.store(false, Ordering::SeqCst);
            Ok(())
        })
    })
    .await;
    let state = cluster.member(1).state().clone();
    let overlap = state.shared::<Overlap>().unwrap();
    eventually("the job runs", async || overlap.is_running.load(Ordering::SeqCst).then_some(()).ok_or("no")).await;
    cluster.member(0).client().remove_cluster_member(cluster.member(1).name(), false).await.unwrap_err();
    let finish = async {
        state.cancelled().await;
        sleep(Duration::from_millis(50)).await;
        overlap.may_finish.notify_one();
    };
    tokio::join!(cluster.member_mut(1).stop(), finish);
    assert_eq!(*overlap.seen.lock().unwrap(), [true, false]);
}

struct SlowStop(AtomicBool);

impl Hooks for SlowStop {
    async fn on_stop(&self, _: &State) -> Result<()> {
        sleep(Duration::from_secs(1)).await;
        self.0.store(true, Ordering::SeqCst);
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drain_timeout_of_zero_does_not_cut_off_on_stop() {
    let hooks = Arc::new(SlowStop(AtomicBool::new(false)));
    let own = hooks.clone();
    let mut cluster = Cluster::start(1, move |builder| builder.drain_timeout(Duration::ZERO).hooks(own.clone())).await;
    cluster.member_mut(0).stop().await;
    assert!(hooks.0.load(Ordering::SeqCst));
}
