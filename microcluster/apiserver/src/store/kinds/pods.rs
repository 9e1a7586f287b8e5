//! Pods. The server stores them but does not run them.

use serde_json::{Value, json};

use crate::wire::object::{as_map, items, items_mut, map, timestamp};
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
    let others = items(&pod["status"]["conditions"]).iter().filter(|condition| condition["type"] != "PodScheduled");
    let scheduled = json!({"type": "PodScheduled", "status": "True", "lastTransitionTime": timestamp(now)});
    let conditions = others.cloned().chain([scheduled]).collect();
    map(pod, "status").insert("conditions".into(), conditions);
}
