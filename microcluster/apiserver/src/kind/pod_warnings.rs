//! Warnings about pod specs that are valid, but repeat a variable, a port or a secret.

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
