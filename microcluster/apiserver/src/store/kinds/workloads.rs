//! Validates kinds that contain pods or pod templates, to catch common mistakes.

use std::collections::HashSet;

use serde_json::Value;

use crate::kind::label_text::label_text;
use crate::kind::selector::Selector;
use crate::wire::object::{items, name, text};
use crate::wire::validation::is_dns_label;
use crate::{Cause, FieldError};

/// What is wrong with an object of the kind with this name.
pub(super) fn check(kind: &str, object: &Value) -> Vec<FieldError> {
    const ALWAYS: &[&str] = &["Always"];
    const ENDING: &[&str] = &["Never", "OnFailure"];
    let (path, restarts) = match kind {
        "Pod" => ("spec", &[][..]),
        "PodTemplate" => ("template.spec", &[][..]),
        "CronJob" => ("spec.jobTemplate.spec.template.spec", ENDING),
        "Job" => ("spec.template.spec", ENDING),
        "DaemonSet" | "Deployment" | "ReplicaSet" | "ReplicationController" | "StatefulSet" => {
            ("spec.template.spec", ALWAYS)
        }
        _ => return Vec::new(),
    };
    let spec = path.split('.').fold(object, |value, field| &value[field]);
    let mut errors = check_containers(spec, items(&object["spec"]["volumeClaimTemplates"]));
    if spec.is_object() && !restarts.is_empty() && !restarts.contains(&text(spec, "/restartPolicy")) {
        errors.push(FieldError::new(
            "restartPolicy",
            Cause::NotSupported,
            format!("must be {}", restarts.join(" or ")),
        ));
    }
    errors.into_iter().map(|error| error.within(path)).chain(check_selector(&object["spec"])).collect()
}

/// `claims` are the templates of a `StatefulSet`, each of which becomes a volume.
fn check_containers(spec: &Value, claims: &[Value]) -> Vec<FieldError> {
    let volumes = items(&spec["volumes"]).iter().map(|volume| text(volume, "/name"));
    let volumes: HashSet<&str> = volumes.chain(claims.iter().map(name)).collect();
    let (mut errors, mut names) = (Vec::new(), HashSet::new());
    for list in ["containers", "initContainers", "ephemeralContainers"] {
        for (index, container) in items(&spec[list]).iter().enumerate() {
            let mut refuse = |field: &str, cause, message: &str| {
                errors.push(FieldError::new(format!("{list}[{index}].{field}"), cause, message));
            };
            match text(container, "/name") {
                // The schema refuses that.
                "" => {}
                name if !is_dns_label(name) => {
                    refuse("name", Cause::Invalid, "must be at most 63 lowercase letters, digits and hyphens");
                }
                name if !names.insert(name) => refuse("name", Cause::Duplicate, "another container has this name"),
                _ => {}
            }
            if container["image"].is_null() {
                refuse("image", Cause::Required, "Required value");
            }
            for (index, mount) in items(&container["volumeMounts"]).iter().enumerate() {
                if !volumes.contains(text(mount, "/name")) {
                    refuse(&format!("volumeMounts[{index}].name"), Cause::Invalid, "the pod has no such volume");
                }
            }
        }
    }
    errors
}

/// A controller whose selector misses its own pods would create them without end.
fn check_selector(spec: &Value) -> Option<FieldError> {
    let selector = label_text(spec.get("selector")?);
    let (field, message) = match Selector::parse(&selector, "", &[]) {
        Err(failure) => ("spec.selector", failure.to_string()),
        Ok(selector) if selector.is_empty() => ("spec.selector", "must select by at least one label".into()),
        Ok(selector) if selector.accepts_labels(&spec["template"]["metadata"]["labels"]) => return None,
        Ok(_) => ("spec.template.metadata.labels", "`selector` does not match template `labels`".into()),
    };
    Some(FieldError::new(field, Cause::Invalid, message))
}
