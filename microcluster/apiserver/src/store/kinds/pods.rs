//! Pods. The server stores them but does not run them.

use serde_json::{Value, json};

use crate::wire::object::{as_map, is_deleting, items, items_mut, map, set_condition, timestamp};
use crate::{Cause, FieldError};

/// The kind of pods.
pub(crate) const PODS: &str = "pods";

/// The fields of the spec that an update can change, beside the images.
const MUTABLE: [&str; 4] = ["activeDeadlineSeconds", "schedulingGates", "terminationGracePeriodSeconds", "tolerations"];

/// The shortest and the longest lifetime that a pod can ask for its certificate, in seconds.
const LIFETIMES: (i64, i64) = (3600, 91 * 24 * 3600);

/// Checks the lifetimes of the certificates in the volumes of a pod, in the words of Kubernetes.
pub(super) fn check_certificates(pod: &Value) -> Vec<FieldError> {
    let ((shortest, longest), mut errors) = (LIFETIMES, Vec::new());
    for (volume_index, volume) in items(&pod["spec"]["volumes"]).iter().enumerate() {
        for (index, source) in items(&volume["projected"]["sources"]).iter().enumerate() {
            let bound = match source["podCertificate"]["maxExpirationSeconds"].as_i64() {
                Some(seconds) if seconds < shortest => format!(">= {shortest}"),
                Some(seconds) if seconds > longest => format!("<= {longest}"),
                _ => continue,
            };
            let field =
                format!("spec.volumes[{volume_index}].projected.sources[{index}].podCertificate.maxExpirationSeconds");
            let message = format!("if provided, maxExpirationSeconds must be {bound}");
            errors.push(FieldError::new(field, Cause::Invalid, message));
        }
    }
    errors
}

/// A node has started the pod by its spec, so little of that can change.
pub(super) fn check_change(new: &Value, old: &Value) -> Option<FieldError> {
    let fixed = |pod: &Value| {
        let mut spec = pod["spec"].clone();
        for list in ["containers", "initContainers"] {
            items_mut(&mut spec, list).iter_mut().for_each(|container| drop(as_map(container).remove("image")));
        }
        as_map(&mut spec).retain(|field, _| !MUTABLE.contains(&field.as_str()));
        spec
    };
    let message = || format!("pod updates may not change fields other than the images, {}", MUTABLE.join(", "));
    (fixed(new) != fixed(old)).then(|| FieldError::new("spec", Cause::Forbidden, message()))
}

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
