//! `post_stop` runs once at the daemon's exit for each `pre_start` that has succeeded.

use std::sync::{Arc, Mutex};

use microcluster::testing::{Cluster, address_free};
use microcluster::{Daemon, Error, Hooks, Result, State};

use crate::lifecycle::journal::{remove, wait_ready};

/// The calls of all services, as lines such as `a pre_start`.
#[derive(Clone, Default)]
struct Calls(Arc<Mutex<Vec<String>>>);

/// The services `unstartable` and `panicking` fail as their names say.
struct Service {
    name: &'static str,
    calls: Calls,
}

impl Calls {
    fn service(&self, name: &'static str) -> Service {
        Service { name, calls: self.clone() }
    }

    fn take(&self) -> Vec<String> {
        std::mem::take(&mut *self.0.lock().unwrap())
    }
}

impl Service {
    fn record(&self, hook: &str) {
        self.calls.0.lock().unwrap().push(format!("{} {hook}", self.name));
    }
}

impl Hooks for Service {
    async fn pre_start(&self, _: &State) -> Result<()> {
        self.record("pre_start");
        if self.name == "unstartable" { Err(Error::internal("on purpose")) } else { Ok(()) }
    }

    async fn on_stop(&self, _: &State) -> Result<()> {
        self.record("on_stop");
        Ok(())
    }

    async fn post_stop(&self, state: &State) -> Result<()> {
        assert!(state.database().is_err() && !state.cancellation().is_cancelled());
        // The exit waits for the hook.
        tokio::task::yield_now().await;
        self.record("post_stop");
        assert_ne!(self.name, "panicking", "on purpose");
        Ok(())
    }
}

/// A cluster of two, in which only the second member has a service.
async fn cluster() -> (Cluster, Calls) {
    let calls = Calls::default();
    let shared = calls.clone();
    let cluster = Cluster::start_each(2, move |index, builder| match index {
        1 => builder.hooks(shared.service("a")),
        _ => builder,
    })
    .await;
    wait_ready(cluster.member(1)).await;
    assert_eq!(calls.take(), ["a pre_start"]);
    (cluster, calls)
}

#[tokio::test(flavor = "multi_thread")]
async fn it_runs_last_with_and_without_a_quorum() {
    let (mut cluster, calls) = cluster().await;
    cluster.member_mut(1).stop().await;
    assert_eq!(calls.take(), ["a on_stop", "a post_stop"]);
    cluster.member_mut(0).kill();
    cluster.member_mut(1).start().await;
    cluster.member_mut(1).stop().await;
    assert_eq!(calls.take(), ["a pre_start", "a post_stop"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_and_a_removal_run_neither_it_nor_pre_start() {
    let (mut cluster, calls) = cluster().await;
    cluster.member(1).client().set_address(address_free()).await.unwrap();
    remove(cluster.member(0), cluster.member(1), false).await;
    assert_eq!(calls.take(), [""; 0]);
    cluster.member_mut(1).stop().await;
    assert_eq!(calls.take(), ["a on_stop", "a post_stop"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_start_stops_the_started_services_in_reverse_order() {
    let (dir, calls) = (tempfile::tempdir().unwrap(), Calls::default());
    let services = ["a", "panicking", "unstartable", "skipped"].map(|name| calls.service(name));
    let builder = services.into_iter().fold(Daemon::builder(dir.path()), |builder, service| builder.hooks(service));
    let error = builder.start().await.unwrap_err().to_string();
    assert!(error.contains("pre_start"), "{error}");
    let expected =
        ["a pre_start", "panicking pre_start", "unstartable pre_start", "panicking post_stop", "a post_stop"];
    assert_eq!(calls.take(), expected);
}
