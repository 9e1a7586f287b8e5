//! Warnings about valid objects: pod specs that repeat a variable, a port or a secret, and labels or annotations for
//! an admission plugin that this server lacks.

use std::collections::{HashMap, HashSet};

use serde_json::Value;

use crate::wire::field_error::ERRORS_MAX;
use crate::wire::object::{items, text};

/// The warnings for an object of a built-in kind, such as `pods` or `deployments.apps`. A kind without a pod template
/// has none, because a missing field reads as null. The API server returns them in `Warning` headers.
pub(crate) fn pod_warnings(resource: &str, object: &Value) -> Vec<String> {
    let path = match resource {
        "pods" => "spec",
        "podtemplates" => "template.spec",
        "cronjobs.batch" => "spec.jobTemplate.spec.template.spec",
        _ => "spec.template.spec",
    };
    let spec = path.split('.').fold(object, |parent, field| &parent[field]);
    let mut warnings = Vec::new();
    for (index, name) in repeated_names(&spec["imagePullSecrets"]) {
        warnings.push(format!("{path}.imagePullSecrets[{index}].name: duplicate name {name:?}"));
    }
    let mut ports = HashMap::new();
    for list in ["initContainers", "containers"] {
        for (index, container) in items(&spec[list]).iter().enumerate() {
            for (at, name) in repeated_names(&container["env"]) {
                // A repetition such as `PATH=$(PATH):/opt` extends the earlier value on purpose.
                if !text(&container["env"][at], "/value").contains(&format!("$({name})")) {
                    let warning =
                        format!("hides previous definition of {name:?}, which may be dropped when using apply");
                    warnings.push(format!("{path}.{list}[{index}].env[{at}]: {warning}"));
                }
            }
            for (at, port) in items(&container["ports"]).iter().enumerate() {
                let key = ["containerPort", "protocol", "hostIP", "hostPort"].map(|field| &port[field]);
                let place = format!("{path}.{list}[{index}].ports[{at}]");
                if let Some(other) = ports.insert(key, place.clone()) {
                    warnings.push(format!("{place}: duplicate port definition with {other}"));
                }
            }
        }
    }
    warnings.truncate(ERRORS_MAX);
    warnings
}

/// The index and the name of each item that has the name of an earlier one.
fn repeated_names(list: &Value) -> impl Iterator<Item = (usize, &str)> {
    let mut seen = HashSet::new();
    items(list).iter().map(|item| text(item, "/name")).enumerate().filter(move |(_, name)| !seen.insert(*name))
}

/// The warnings for what a request adds to, or changes in, an object of a built-in kind.
pub(crate) fn plugin_warnings(resource: &str, old: Option<&Value>, new: &Value) -> Vec<String> {
    let changed = |map: &str, key: &str| {
        let value = &new["metadata"][map][key];
        value.as_str().filter(|_| old.is_none_or(|old| old["metadata"][map][key] != *value))
    };
    let default_class = |annotation: &str, field: &str| {
        let warning = || format!("this server ignores the annotation {annotation}; set {field}");
        (changed("annotations", annotation) == Some("true")).then(warning).into_iter().collect()
    };
    match resource {
        "namespaces" => ["enforce", "audit", "warn"]
            .into_iter()
            .map(|mode| format!("pod-security.kubernetes.io/{mode}"))
            // The level `privileged` needs no warning, because it restricts nothing in Kubernetes either.
            .filter(|label| changed("labels", label).is_some_and(|level| level != "privileged"))
            .map(|label| format!("this server ignores the label {label}; check pods with a ValidatingAdmissionPolicy"))
            .collect(),
        "storageclasses.storage.k8s.io" => {
            default_class("storageclass.kubernetes.io/is-default-class", "storageClassName in each claim")
        }
        "ingressclasses.networking.k8s.io" => {
            default_class("ingressclass.kubernetes.io/is-default-class", "ingressClassName in each ingress")
        }
        _ => Vec::new(),
    }
}
