//! The priority classes that every cluster has.

use serde_json::{Value, json};

use crate::kind::crd::Kind;
use crate::store::objects::{Condition, Freshness, Place, Store};
use crate::wire::api_error::{ApiError, Result};
use crate::wire::object::{timestamp, uid};

/// The kind of priority classes.
pub(crate) const CLASSES: &str = "priorityclasses.scheduling.k8s.io";
pub(crate) const DEFAULT_POLICY: &str = "PreemptLowerPriority";

const SYSTEM: [(&str, i32, &str); 2] = [
    ("system-cluster-critical", 2_000_000_000, "For pods that the cluster needs on some node"),
    ("system-node-critical", 2_000_001_000, "For pods that their own node needs"),
];

/// The system's class of this name.
pub(crate) fn system_class(name: &str) -> Option<Value> {
    let (_, value, description) = SYSTEM.into_iter().find(|(known, ..)| *known == name)?;
    Some(json!({
        "apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": name, "generation": 1},
        "value": value, "description": description, "preemptionPolicy": DEFAULT_POLICY,
    }))
}

/// Creates the system's classes, unless they are there.
pub(crate) async fn provide_system(store: &Store) -> Result<()> {
    futures_util::future::try_join_all(SYSTEM.map(|(name, ..)| provide(store, name))).await.map(drop)
}

async fn provide(store: &Store, name: &str) -> Result<()> {
    let place = Place { resource: CLASSES, namespace: "", name };
    let (None, Some(mut class)) = (store.read(Freshness::Own, place).await?, system_class(name)) else {
        return Ok(());
    };
    let uid = uid();
    class["metadata"]["uid"] = uid.as_str().into();
    class["metadata"]["creationTimestamp"] = timestamp(store.now()).into();
    store.create(place, &uid, class.to_string(), Condition::None).await.map(drop)
}

/// Rejects the deletion of a class of the system.
pub(crate) fn check_deletion(kind: &Kind, name: &str) -> Result<()> {
    if kind.is_builtin() && kind.resource == CLASSES && system_class(name).is_some() {
        return Err(ApiError::forbidden_for(
            kind.subject(name),
            "this is a system priority class and cannot be deleted",
        ));
    }
    Ok(())
}
