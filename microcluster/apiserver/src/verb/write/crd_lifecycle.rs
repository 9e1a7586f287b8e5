//! Additional steps for writes to CRDs.

use serde_json::Value;

use super::target::{ATTEMPTS_MAX, Target};
use crate::Cause;
use crate::kind::crd;
use crate::store::objects::{CLEANUP, Freshness, Place, Store};
use crate::wire::api_error::{ApiError, Result};
use crate::wire::name_syntax::reject;
use crate::wire::object::{finalizers, is_deleting, name, text};

/// Decides which names the definition gets, and returns the newest version among the others of its group.
pub(super) async fn accept(store: &Store, object: &mut Value) -> Result<u64> {
    let (newest, taken) = store.accepted_names(text(object, "/spec/group"), name(object)).await?;
    crd::accept(object, &taken);
    Ok(newest)
}

/// Whether the CRD of the target's kind exists and is not being deleted.
pub(super) async fn is_defined(target: &Target) -> Result<bool> {
    let place = Place { resource: crd::DEFINITIONS, namespace: "", name: &target.served.kind.resource };
    let stored = target.store.read(Freshness::Newest, place).await?;
    Ok(stored.is_some_and(|stored| serde_json::from_str(&stored.body).is_ok_and(|crd: Value| !is_deleting(&crd))))
}

/// Rejects the removal of the finalizer by which a CRD waits for its objects. Nobody could reach them without the CRD.
pub(super) async fn check_finalizer(target: &Target, old: &Value, new: &Value) -> Result<()> {
    if !is_emptying(target, old) || is_emptying(target, new) {
        return Ok(());
    }
    let left = target.store.first_names(name(old)).await?;
    if left.is_empty() {
        return Ok(());
    }
    let detail = format!("the CRD still has objects, such as {}; remove their finalizers instead", left.join(", "));
    let error = reject("metadata.finalizers", Cause::Forbidden, None, &detail);
    Err(ApiError::invalid(target.served.kind.content(name(old)), vec![error]))
}

/// Accepts definitions of a group whose names have become free.
pub(super) async fn accept_again(store: &Store, group: &str) -> Result<()> {
    let store = &store.clone().for_client(None);
    for rejected in store.definitions_in_conflict(group).await? {
        let place = Place { resource: crd::DEFINITIONS, namespace: "", name: &rejected };
        for _ in 0..ATTEMPTS_MAX {
            let Some(stored) = store.read(Freshness::Newest, place).await? else { break };
            let Ok(mut object) = serde_json::from_str::<Value>(&stored.body) else { break };
            if crd::has_names(&object) {
                break;
            }
            let before = object["status"].clone();
            accept(store, &mut object).await?;
            let is_same = object["status"] == before;
            if is_same
                || store.replace(place, stored.version, is_deleting(&object), object.to_string()).await?.is_some()
            {
                break;
            }
        }
    }
    Ok(())
}

/// Whether the definition waits for the objects of its kind. It may wait for others too, who wait for the same.
pub(super) fn is_emptying(target: &Target, object: &Value) -> bool {
    target.served.kind.is_definition() && is_deleting(object) && finalizers(object).contains(&CLEANUP)
}
