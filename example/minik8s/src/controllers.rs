//! The controllers, which run on the leader and reconcile nodes and pods with the desired state.

mod endpoints;
mod hpa;
pub(crate) mod nodes;
mod replica_sets;
mod scheduler;

use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::select_all;
use kube::api::{ApiResource, DynamicObject, Patch};
use kube::core::PartialObjectMeta;
use kube::runtime::{WatchStreamExt as _, watcher};
use kube::{Api, Client, ResourceExt as _};
use microcluster::{Error, Module, Result, State};
use microcluster_apiserver::Kube as _;
use serde_json::{Value, json};

use crate::kinds::{Job, Kind, Node, Pod, ReplicaSet, Service};

/// The shortest time between two passes, so that many changes cost little.
const PAUSE: Duration = Duration::from_millis(100);
/// How many changes one pass handles at most.
const CHANGES_MAX: usize = 1000;
const HPA_INTERVAL: Duration = Duration::from_secs(1);

/// Adds the jobs to the module.
pub(crate) fn add(module: Module) -> Module {
    module
        .on_absent(nodes::GROUP, nodes::lost)
        .leader_task("minik8s.scheduler", |state| {
            on_change(state, [kind::<Node>(), kind::<Pod>(), kind::<Job>()], scheduler::pass)
        })
        .leader_task("minik8s.replicasets", |state| {
            on_change(state, [kind::<ReplicaSet>(), kind::<Pod>()], replica_sets::pass)
        })
        .leader_task("minik8s.endpoints", |state| on_change(state, [kind::<Service>(), kind::<Pod>()], endpoints::pass))
        .job("minik8s.hpa", HPA_INTERVAL, hpa::pass)
}

fn kind<K: Kind>() -> ApiResource {
    ApiResource::erase::<K>(&())
}

/// Compares what is with what should be: at the beginning, and after changes of objects of these kinds.
async fn on_change<R>(
    state: State,
    kinds: impl IntoIterator<Item = ApiResource>,
    pass: impl Fn(Client) -> R,
) -> Result<()>
where
    R: Future<Output = kube::Result<()>>,
{
    let client = state.kube();
    let watch = |kind| {
        let objects = Api::<PartialObjectMeta<DynamicObject>>::all_with(client.clone(), &kind);
        watcher(objects, Default::default()).default_backoff().boxed()
    };
    let mut changes = select_all(kinds.into_iter().map(watch)).ready_chunks(CHANGES_MAX);
    loop {
        tokio::select! {
            () = state.cancelled() => return Ok(()),
            _ = changes.next() => pass(client.clone()).await.map_err(failed)?,
        }
        tokio::time::sleep(PAUSE).await;
    }
}

fn failed(error: kube::Error) -> Error {
    Error::unavailable(error.to_string())
}

/// Changes an object, unless it is another one by now. Then the next pass looks at it again.
async fn change<K: Kind>(client: &Client, object: &K, mut changes: Value) -> kube::Result<()> {
    changes["metadata"]["resourceVersion"] = json!(object.resource_version());
    let changed = place(client, object).patch(&object.name_any(), &Default::default(), &Patch::Merge(changes)).await;
    match changed {
        Err(kube::Error::Api(status)) if [404, 409].contains(&status.code) => Ok(()),
        changed => changed.map(drop),
    }
}

/// Changes fields of a status, unless the object has gone.
async fn set_status<K: Kind>(client: &Client, object: &K, status: Value) -> kube::Result<()> {
    let status = Patch::Merge(json!({"status": status}));
    match place(client, object).patch_status(&object.name_any(), &Default::default(), &status).await {
        Err(kube::Error::Api(status)) if status.code == 404 => Ok(()),
        changed => changed.map(drop),
    }
}

/// The siblings of this object.
fn place<K: Kind>(client: &Client, object: &K) -> Api<DynamicObject> {
    match object.namespace() {
        Some(namespace) => Api::namespaced_with(client.clone(), &namespace, &kind::<K>()),
        None => Api::all_with(client.clone(), &kind::<K>()),
    }
}
