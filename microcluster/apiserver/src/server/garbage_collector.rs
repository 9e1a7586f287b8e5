//! Garbage collector: deletes objects whose owners are gone, and empties terminating namespaces. Runs on one member.
//!
//! Database triggers maintain its work queue, so a new leader resumes where the previous one stopped.
//!
//! In an aggregated cluster, the host's collector alone handles the custom kinds, because only it sees all owners and
//! dependents.
//!
//! It works on up to 16 namespaces concurrently. `default` and `kube-system` are never deleted.

mod cascading_deletion;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use microcluster::State;
use microcluster::client::Backoff;
use microcluster::db::Watch;
use serde_json::Value;
use tokio::time::{Instant, sleep, timeout_at};

use crate::auth::host_cluster::is_delegated;
use crate::kind::crd::{Builtin, Kind};
use crate::store::kinds::namespaces;
use crate::store::kinds::pods::PODS;
use crate::store::objects::{Collectable, Found, NAMESPACES, Store};
use crate::verb::kind_registry::Registry;
use crate::verb::kind_snapshot::Catalog;
use crate::verb::served_version::Served;
use crate::verb::write::{self, Features, Target};
use crate::wire::api_error::{ApiError, Result};
use crate::wire::object::{finalizers, map};
use crate::wire::offload;

/// The finalizer of an owner that waits for its dependents to be deleted.
const FOREGROUND: &str = "foregroundDeletion";
/// The finalizer of an owner that leaves its dependents behind.
const ORPHAN: &str = "orphan";

/// Looks at one list of objects.
struct Collector {
    store: Store,
    kinds: Arc<Catalog>,
    is_aggregated: bool,
    features: Features,
}

/// Collects for as long as this member runs the jobs.
pub(crate) async fn collect(
    registry: &Registry,
    features: Features,
    state: &State,
    has_host: bool,
) -> microcluster::Result<()> {
    let store = Store::new(state.database()?);
    if has_host {
        store.mark_aggregated().await?;
    } else if store.is_aggregated().await? {
        tracing::warn!(
            "the cluster is aggregated, but this member has no host cluster; custom kinds are not collected"
        );
    }
    tokio::select! {
        () = state.cancelled() => Ok(()),
        result = collect_all(registry, features, &store) => {
            result.map_err(|failure| microcluster::Error::internal(failure.to_string()))
        }
    }
}

/// Deletes old events.
pub(crate) async fn expire_events(state: State) -> microcluster::Result<()> {
    let store = Store::new(state.database()?);
    let failed = |failure: ApiError| microcluster::Error::internal(failure.to_string());
    loop {
        let events = store.expired_events().await.map_err(failed)?;
        if events.is_empty() {
            return Ok(());
        }
        microcluster_db::internal::periodic(store.delete_all("events", events)).await.map_err(failed)?;
    }
}

/// Deletes the empty stand-ins for the namespaces of a host cluster.
pub(crate) async fn delete_unused_namespaces(state: State) -> microcluster::Result<()> {
    Ok(microcluster_db::internal::periodic(Store::new(state.database()?).delete_unused_namespaces()).await?)
}

impl Collector {
    /// Does what there is to do about an object. `false` if it has to look again.
    async fn look(&self, item: &Collectable) -> Result<bool> {
        let uid = item.uid.as_str();
        let found = self.store.find(uid).await?.filter(|found| found.is_deleting);
        // A reference can be wrong although its owner is there.
        let Some(found) = found else { return self.delete_dependents(uid, item.is_gone).await };
        let Some(target) = self.own_target(&found.resource, &found.stored.namespace) else { return Ok(true) };
        let object = target.served.show(&found.stored)?;
        let has = |finalizer| finalizers(&object).contains(&finalizer);
        if has(ORPHAN) {
            return Ok(self.leave_dependents(uid).await? && self.release(&target, &found, ORPHAN).await?);
        }
        if has(FOREGROUND) {
            // The last dependent that blocks the deletion puts the owner on the list again.
            return Ok(self.delete_dependents(uid, false).await?
                && (self.store.is_blocked(&found, uid).await? || self.release(&target, &found, FOREGROUND).await?));
        }
        if found.resource == NAMESPACES { self.empty(&target, &found).await } else { Ok(true) }
    }

    /// Takes one finalizer away.
    async fn release(&self, target: &Target, found: &Found, finalizer: &str) -> Result<bool> {
        let remove = |object: &mut Value| {
            let kept: Vec<Value> = finalizers(object)
                .into_iter()
                .filter(|finalizer_name| *finalizer_name != finalizer)
                .map(Into::into)
                .collect();
            map(object, "metadata").insert("finalizers".into(), kept.into());
        };
        write::release(target, &found.stored, remove).await
    }

    /// Deletes all objects of a namespace, and then the namespace.
    async fn empty(&self, target: &Target, namespace: &Found) -> Result<bool> {
        let (name, mut failed) = (&namespace.stored.name, None);
        let mut resources = self.store.kinds_in(name).await?;
        resources.sort_by_key(|resource| resource != PODS);
        for resource in resources {
            if let Some(target) = self.own_target(&resource, name) {
                failed = write::delete_all(&target).await.err().or(failed);
            }
            // Pods keep their network policies and secrets until they have stopped.
            if resource == PODS && self.store.kinds_in(name).await?.contains(&resource) {
                break;
            }
        }
        let left = self.store.left_in(name).await?;
        // The last object puts the namespace on the list again.
        let is_shown = write::release(target, &namespace.stored, |object| namespaces::report(object, &left)).await?;
        failed.map_or(Ok(is_shown), Err)
    }

    /// Whether the owners and dependents in this API group are left to a host cluster.
    fn is_left_to_host(&self, group: &str) -> bool {
        self.is_aggregated && is_delegated(group)
    }

    /// `None` also for a kind that is left to a host cluster.
    fn own_target(&self, resource: &str, namespace: &str) -> Option<Target> {
        self.target(resource, namespace).filter(|target| !self.is_left_to_host(&target.served.kind.group))
    }

    /// `None` if clients cannot use the kind.
    fn target(&self, resource: &str, namespace: &str) -> Option<Target> {
        // Some kinds show the objects of another one.
        let is_stored = |kind: &&Arc<Kind>| kind.resource == resource && kind.renamed.is_empty();
        // Another member, or an earlier start, may have served more kinds than this one.
        let kind = self.kinds.iter().find(is_stored).or_else(|| Builtin::Kubernetes.kinds().iter().find(is_stored))?;
        let served = Served::stored(kind.clone())?;
        Some(Target { features: self.features, ..Target::new(self.store.clone(), served, namespace) })
    }
}

// Distributes the garbage collector's queue. Each namespace has at most one worker, and the workers run concurrently,
// so a tenant with much garbage does not delay the deletions of another.

/// Each worker holds a page of objects.
const WORKERS_MAX: usize = 16;
/// Between two looks for work.
const PAUSE: Duration = Duration::from_millis(20);
/// The pause is at least this many times as long as the last look, whose cost grows with the queue.
const PAUSE_FACTOR: u32 = 4;
/// The delay after a failure with one object. Others are collected meanwhile.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_mins(1));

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

async fn collect_all(registry: &Registry, features: Features, store: &Store) -> Result<()> {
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

#[cfg(test)]
mod tests {
    use microcluster::testing::{Cluster, address_free};
    use serde_json::json;

    use super::*;
    use crate::ApiServer;
    use crate::store::objects::{Condition, Freshness, Place};

    #[cfg(feature = "test-server")]
    #[tokio::test(flavor = "multi_thread")]
    async fn only_empty_implicit_namespaces_are_unused() {
        // Bare, so that no namespace gets a service account.
        let cluster = Cluster::start(1, |builder| builder.module(ApiServer::new().bare(true))).await;
        let state = cluster.member(0).state();
        let store = Store::new(state.database().unwrap());
        let namespace = |name| Place { resource: NAMESPACES, namespace: "", name };
        for (name, body) in [("empty", "{}"), ("used", "{}"), ("explicit", r#"{"metadata":{"managedFields":[]}}"#)] {
            store.create(namespace(name), name, body.into(), Condition::None).await.unwrap().unwrap();
        }
        let secret = Place { resource: "secrets", namespace: "used", name: "s" };
        store.create(secret, "s", "{}".into(), Condition::None).await.unwrap().unwrap();
        delete_unused_namespaces(state.clone()).await.unwrap();
        for (name, is_there) in [("empty", false), ("used", true), ("explicit", true), ("default", true)] {
            assert_eq!(store.read(Freshness::Newest, namespace(name)).await.unwrap().is_some(), is_there, "{name}");
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn events_expire_an_hour_after_their_last_change() {
        let address = address_free().to_string();
        let cluster = Cluster::start(1, move |builder| builder.module(ApiServer::new().listen(address.clone()))).await;
        let state = cluster.member(0).state();
        let store = Store::new(state.database().unwrap());
        let (old, now) = ("2020-01-01T00:00:00Z", crate::wire::object::now());
        let now = now.as_str();
        for (name, created, last) in [("old", old, None), ("again", old, Some(now)), ("new", now, None)] {
            let event = json!({"metadata": {"creationTimestamp": created}, "lastTimestamp": last});
            let place = Place { resource: "events", namespace: "default", name };
            assert!(store.create(place, name, event.to_string(), Condition::None).await.unwrap().is_some());
        }
        expire_events(state.clone()).await.unwrap();
        for (name, is_there) in [("old", false), ("again", true), ("new", true)] {
            let place = Place { resource: "events", namespace: "default", name };
            assert_eq!(store.read(Freshness::Newest, place).await.unwrap().is_some(), is_there, "{name}");
        }
    }
}
