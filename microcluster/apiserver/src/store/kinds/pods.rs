//! Pods. The server stores them but does not run them.

use serde_json::{Value, json};

use crate::wire::object::{is_deleting, map, set_condition, timestamp};

/// The kind of pods.
pub(crate) const PODS: &str = "pods";

/// Assigns a pod to a node.
pub(crate) fn assign(pod: &mut Value, node: &str, now: time::OffsetDateTime) {
    map(pod, "spec").insert("nodeName".into(), node.into());
    set_condition(pod, json!({"type": "PodScheduled", "status": "True", "lastTransitionTime": timestamp(now)}));
}

/// Tells the controller of a pod that it has not failed by itself.
pub(crate) fn mark_evicted(pod: &mut Value, now: time::OffsetDateTime) {
    let condition = json!({
        "type": "DisruptionTarget", "status": "True", "reason": "EvictionByEvictionAPI",
        "message": "Eviction API: evicting", "lastTransitionTime": timestamp(now),
    });
    set_condition(pod, condition);
}

/// The grace period of an object that is being deleted. Only pods have one.
pub(crate) fn grace_seconds(object: &Value) -> i64 {
    object["metadata"]["deletionGracePeriodSeconds"].as_i64().unwrap_or_default().max(0)
}

/// The grace period of a pod after a deletion that asks for one, or not. A second deletion can only shorten it.
pub(crate) fn grace_period(pod: &Value, requested: Option<i64>) -> i64 {
    let positive = |seconds: i64| if seconds < 0 { 1 } else { seconds };
    if is_deleting(pod) {
        return requested.map_or(i64::MAX, positive).min(grace_seconds(pod));
    }
    let is_finished = pod["status"]["phase"] == "Failed" || pod["status"]["phase"] == "Succeeded";
    if is_finished || pod["spec"]["nodeName"].is_null() {
        return 0;
    }
    requested.or(pod["spec"]["terminationGracePeriodSeconds"].as_i64()).map_or(0, positive)
}
