//! Maintains the desired number of pods for each replica set.

use kube::api::{DeleteParams, ObjectMeta};
use kube::core::Status;
use kube::{Api, Client, Resource as _, ResourceExt as _};
use microcluster::client::Timestamp;
use serde_json::json;

use super::set_status;
use crate::kinds::{Condition, Pod, ReplicaSet, selects};

/// How many pods of a set one pass makes or deletes. The next pass continues.
const STEP_MAX: usize = 100;
/// The condition of a set whose pods the API server rejects.
const FAILURE: &str = "ReplicaFailure";

pub(super) async fn pass(client: Client) -> kube::Result<()> {
    let sets = Api::<ReplicaSet>::all(client.clone()).list(&Default::default()).await?;
    let pods = Api::<Pod>::all(client.clone()).list(&Default::default()).await?;
    for set in sets.iter().filter(|set| set.meta().deletion_timestamp.is_none()) {
        let replicas: Vec<&Pod> = pods.iter().filter(|pod| belongs(pod, set)).collect();
        adjust(&client, set, replicas).await?;
    }
    Ok(())
}

/// Whether a pod counts for a set: the set has made it, or selects it, and no other set has made it.
fn belongs(pod: &Pod, set: &ReplicaSet) -> bool {
    let is_near = pod.namespace() == set.namespace() && pod.meta().deletion_timestamp.is_none();
    is_near
        && match pod.owner_references().first() {
            Some(owner) => Some(&owner.uid) == set.meta().uid.as_ref(),
            None => selects(&set.spec.selector.match_labels, pod),
        }
}

/// Replaces the pods that have ended or are lost, and makes or deletes what is too few or too many.
async fn adjust(client: &Client, set: &ReplicaSet, pods: Vec<&Pod>) -> kube::Result<()> {
    let api = Api::<Pod>::namespaced(client.clone(), &set.namespace().unwrap_or_default());
    let (mut alive, dead): (Vec<&Pod>, Vec<&Pod>) = pods.into_iter().partition(|pod| pod.is_alive());
    // Prefer to keep ready pods, then running ones. Among equal pods, keep the oldest.
    alive.sort_by_key(|pod| (!pod.is_ready(), pod.phase() != "Running", pod.creation_timestamp()));
    let wanted = usize::try_from(set.spec.replicas).unwrap_or_default();
    for pod in dead.iter().chain(alive.iter().skip(wanted)).take(STEP_MAX) {
        match api.delete(&pod.name_any(), &DeleteParams::default()).await {
            Err(kube::Error::Api(status)) if status.code == 404 => {}
            deleted => drop(deleted?),
        }
    }
    let mut failure = None;
    for _ in (alive.len()..wanted).take(STEP_MAX) {
        match api.create(&Default::default(), &new_pod(set)).await {
            Err(kube::Error::Api(status)) if status.code == 422 => {
                failure = Some(causes(&status));
                break;
            }
            // The namespace is being deleted.
            Err(kube::Error::Api(status)) if status.code == 403 => break,
            created => drop(created?),
        }
    }
    tell(client, set, failure).await?;
    // As this pass has found them. What it has changed begins the next one.
    let (count, ready) = (alive.len(), alive.iter().filter(|pod| pod.is_ready()).count());
    let status = set.status.clone().unwrap_or_default();
    if (status.replicas, status.ready_replicas) != (count as i64, ready as i64) {
        set_status(client, set, json!({"replicas": count, "readyReplicas": ready})).await?;
    }
    Ok(())
}

/// Says in the conditions of the set that its template is wrong, or is right again.
async fn tell(client: &Client, set: &ReplicaSet, failure: Option<String>) -> kube::Result<()> {
    let mut conditions = set.status.clone().unwrap_or_default().conditions;
    let known = conditions.iter().find(|condition| condition.kind == FAILURE).map(|condition| &condition.message);
    if known == failure.as_ref() {
        return Ok(());
    }
    conditions.retain(|condition| condition.kind != FAILURE);
    conditions.extend(failure.map(|message| Condition {
        kind: FAILURE.into(),
        status: "True".into(),
        last_update_time: Timestamp::now(),
        reason: "FailedCreate".into(),
        message,
    }));
    set_status(client, set, json!({"conditions": conditions})).await
}

/// The reason why a pod was rejected, without its name, because each try has a new name.
fn causes(status: &Status) -> String {
    let causes = status.details.iter().flat_map(|details| &details.causes);
    let causes: Vec<_> = causes.map(|cause| format!("{}: {}", cause.field, cause.message)).collect();
    causes.join("; ")
}

fn new_pod(set: &ReplicaSet) -> Pod {
    let template = set.spec.template.clone();
    let mut pod = Pod::new("", template.spec);
    pod.metadata = ObjectMeta {
        generate_name: Some(format!("{}-", set.name_any())),
        labels: Some(template.metadata.labels),
        annotations: Some(template.metadata.annotations),
        // The pods go with their set.
        owner_references: Some(set.controller_owner_ref(&()).into_iter().collect()),
        ..ObjectMeta::default()
    };
    pod
}
