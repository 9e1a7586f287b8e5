//! Pods. The server stores them, and runs none.

use serde_json::{Value, json};

use crate::wire::object::{as_map, items, items_mut, map, timestamp};
use crate::{Cause, FieldError};

/// The kind of pods.
pub(crate) const PODS: &str = "pods";

/// The fields of the spec that an update can change, beside the images.
const MUTABLE: [&str; 4] = ["activeDeadlineSeconds", "schedulingGates", "terminationGracePeriodSeconds", "tolerations"];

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
    let others = items(&pod["status"]["conditions"]).iter().filter(|condition| condition["type"] != "PodScheduled");
    let scheduled = json!({"type": "PodScheduled", "status": "True", "lastTransitionTime": timestamp(now)});
    let conditions = others.cloned().chain([scheduled]).collect();
    map(pod, "status").insert("conditions".into(), conditions);
}
