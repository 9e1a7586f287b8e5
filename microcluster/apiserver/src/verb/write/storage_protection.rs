//! Removes the protection finalizer of deleted claims and volumes that are no longer in use.

use serde_json::Value;

use super::admission_plugins::PROTECTED;
use super::delete::release;
use super::target::Target;
use crate::store::kinds::pods::{PODS, grace_seconds};
use crate::store::objects::{Freshness, Place, Store, Stored};
use crate::wire::api_error::Result;
use crate::wire::object::{finalizers, is_deleting, items, text};

/// Looks at the deleted claims and volumes, if `has_changed` says that they or the pods have changed.
pub(crate) async fn release_unused(store: &Store, has_changed: impl Fn(&str) -> bool) -> Result<()> {
    for (resource, finalizer) in PROTECTED {
        if !has_changed(resource) && !has_changed(PODS) {
            continue;
        }
        for stored in store.deleting(resource).await? {
            let target = Target::built_in(store.clone(), resource, &stored.namespace)?;
            let object = target.served.show(&stored)?;
            if !finalizers(&object).contains(&finalizer) || is_in_use(store, &stored, &object).await? {
                continue;
            }
            let kept: Value = finalizers(&object).into_iter().filter(|name| *name != finalizer).collect();
            // If the object has changed meanwhile, that change brings the next look.
            release(&target, &stored, |object| object["metadata"]["finalizers"] = kept).await?;
        }
    }
    Ok(())
}

/// A volume is in use while it is bound, and a claim while a pod on a node may have it mounted.
async fn is_in_use(store: &Store, stored: &Stored, object: &Value) -> Result<bool> {
    let Stored { namespace, name, .. } = stored;
    if namespace.is_empty() {
        return Ok(object["status"]["phase"] == "Bound");
    }
    let mut pods = store.mentioning(PODS, name).await?;
    // The claim of an ephemeral volume belongs to its pod, which does not name it.
    for owner in items(&object["metadata"]["ownerReferences"]).iter().filter(|owner| owner["kind"] == "Pod") {
        pods.extend(
            store.read(Freshness::Newest, Place { resource: PODS, namespace, name: text(owner, "/name") }).await?,
        );
    }
    Ok(pods.iter().filter(|pod| pod.namespace == *namespace).any(|stored| {
        let pod: Value = serde_json::from_str(&stored.body).unwrap_or_default();
        let is_claim = |volume: &Value| match volume["ephemeral"].is_object() {
            true => format!("{}-{}", stored.name, text(volume, "/name")) == *name,
            false => text(volume, "/persistentVolumeClaim/claimName") == name,
        };
        let is_stopped = text(&pod, "/spec/nodeName").is_empty() || (is_deleting(&pod) && grace_seconds(&pod) == 0);
        !is_stopped && items(&pod["spec"]["volumes"]).iter().any(is_claim)
    }))
}
