//! Computes the quota usage of one object.

use microcluster_rules::formats::quantity_nanos;
use serde_json::Value;

use crate::store::kinds::compute_resources::{Amounts, ONE, add, has_pod_resources, merge, pod_amounts};
use crate::store::kinds::pods::PODS;
use crate::store::kinds::services::SERVICES;
use crate::wire::object::{items, text};

const CLAIMS: &str = "persistentvolumeclaims";
/// The kinds whose number also has a key without `count/`.
pub(super) const PLAIN: [&str; 7] =
    ["configmaps", CLAIMS, PODS, "replicationcontrollers", "resourcequotas", "secrets", SERVICES];
pub(super) const COMPUTE: [&str; 3] = ["cpu", "ephemeral-storage", "memory"];
const OF_CLASS: &str = ".storageclass.storage.k8s.io/";
/// The older way to name the class of a claim, which takes precedence.
pub(super) const CLASS_ANNOTATION: &str = "volume.beta.kubernetes.io/storage-class";
const DEVICE_CLAIMS: &str = "resourceclaims.resource.k8s.io";
const OF_DEVICE_CLASS: &str = ".deviceclass.resource.k8s.io/devices";
/// The most devices that one claim can get.
const DEVICES_MAX: u64 = 32;

/// The kind whose objects count for a key of a quota.
pub(super) fn counted_kind(key: &str) -> Option<&str> {
    match key {
        _ if key.starts_with("count/") => key.strip_prefix("count/"),
        _ if PLAIN.contains(&key) => Some(key),
        _ if key == "requests.storage" || key.contains(OF_CLASS) => Some(CLAIMS),
        _ if key.ends_with(OF_DEVICE_CLASS) => Some(DEVICE_CLAIMS),
        "services.loadbalancers" | "services.nodeports" => Some(SERVICES),
        _ if key.starts_with("requests.") || key.starts_with("hugepages-") => Some(PODS),
        _ => COMPUTE.contains(&key.strip_prefix("limits.").unwrap_or(key)).then_some(PODS),
    }
}

/// Whether the usage depends on the content of the objects, and not only on their number.
pub(super) fn is_measured(resource: &str) -> bool {
    [CLAIMS, DEVICE_CLAIMS, PODS, SERVICES].contains(&resource)
}

pub(super) fn usage(resource: &str, object: &Value) -> Amounts {
    let mut usage = Amounts::from([(format!("count/{resource}"), ONE)]);
    if resource == PODS && ["Failed", "Succeeded"].contains(&text(object, "/status/phase")) {
        return usage;
    }
    if PLAIN.contains(&resource) {
        usage.insert(resource.into(), ONE);
    }
    let spec = &object["spec"];
    match resource {
        PODS => {
            for (key, amount) in pod_amounts(spec, "requests") {
                if COMPUTE.contains(&key.as_str()) || key.starts_with("hugepages-") {
                    usage.insert(key.clone(), amount);
                }
                usage.insert(format!("requests.{key}"), amount);
            }
            let limits = pod_amounts(spec, "limits").into_iter().filter(|(key, _)| COMPUTE.contains(&key.as_str()));
            usage.extend(limits.map(|(key, amount)| (format!("limits.{key}"), amount)));
        }
        SERVICES => {
            let node_ports = items(&spec["ports"]).iter().filter(|port| port["nodePort"].is_u64()).count();
            usage.insert("services.nodeports".into(), node_ports as i128 * ONE);
            usage.insert("services.loadbalancers".into(), i128::from(spec["type"] == "LoadBalancer") * ONE);
        }
        CLAIMS => {
            let storage = quantity_nanos(text(spec, "/resources/requests/storage")).unwrap_or_default().max(0);
            usage.insert("requests.storage".into(), storage);
            let annotated = object["metadata"]["annotations"][CLASS_ANNOTATION].as_str();
            if let Some(class) = annotated.or(spec["storageClassName"].as_str()) {
                usage.insert(format!("{class}{OF_CLASS}{CLAIMS}"), ONE);
                usage.insert(format!("{class}{OF_CLASS}requests.storage"), storage);
            }
        }
        DEVICE_CLAIMS => {
            items(&spec["devices"]["requests"]).iter().for_each(|request| add(&mut usage, devices(request)))
        }
        _ => {}
    }
    usage
}

/// The most devices of each class that a request can get. It gets only one of its alternatives.
fn devices(request: &Value) -> Amounts {
    let mut most = Amounts::new();
    for alternative in request.get("exactly").into_iter().chain(items(&request["firstAvailable"])) {
        let count = alternative["count"].as_u64().filter(|_| alternative["allocationMode"] != "All");
        let key = format!("{}{OF_DEVICE_CLASS}", text(alternative, "/deviceClassName"));
        merge(&mut most, Amounts::from([(key, i128::from(count.unwrap_or(DEVICES_MAX)) * ONE)]), i128::max);
    }
    most
}

/// The keys for CPUs and memory that some containers of a pod do not name, each with these containers.
pub(super) fn unspecified<'a>(resource: &str, pod: &Value, keys: impl Iterator<Item = &'a str>) -> Option<String> {
    let spec = &pod["spec"];
    let missing = keys.filter(|_| resource == PODS && !has_pod_resources(spec)).filter_map(|key| {
        let (list, name) = key.split_once('.').unwrap_or(("requests", key));
        let containers = items(&spec["containers"]).iter().chain(items(&spec["initContainers"]));
        let without = containers.filter(|container| container["resources"][list][name].is_null());
        let names: Vec<&str> = without.map(|container| text(container, "/name")).collect();
        (["cpu", "memory"].contains(&name) && !names.is_empty()).then(|| format!("{key} for: {}", names.join(",")))
    });
    Some(missing.collect::<Vec<_>>().join("; ")).filter(|missing| !missing.is_empty())
}

/// Whether an object is in all scopes of a quota.
pub(super) fn is_in_scope(quota: &Value, resource: &str, object: &Value) -> bool {
    let spec = &object["spec"];
    let is_in = |scope: &Value, operator: &str, values: &Value| {
        let selects = |classes: &[&Value]| {
            let is_listed = |class: &&Value| items(values).contains(class);
            match operator {
                "In" => classes.iter().any(is_listed),
                "NotIn" => classes.is_empty() || !classes.iter().all(is_listed),
                operator => classes.is_empty() == (operator == "DoesNotExist"),
            }
        };
        let selects = |classes: &[&Value]| {
            selects(&classes.iter().copied().filter(|class| class.is_string()).collect::<Vec<_>>())
        };
        match (resource, scope.as_str().unwrap_or_default()) {
            (PODS, "Terminating") => !spec["activeDeadlineSeconds"].is_null(),
            (PODS, "NotTerminating") => spec["activeDeadlineSeconds"].is_null(),
            (PODS, "BestEffort") => object["status"]["qosClass"] == "BestEffort",
            (PODS, "NotBestEffort") => object["status"]["qosClass"] != "BestEffort",
            (PODS, "PriorityClass") => selects(&[&spec["priorityClassName"]]),
            (PODS, "CrossNamespacePodAffinity") => looks_at_other_namespaces(&spec["affinity"]),
            (CLAIMS, "VolumeAttributesClass") => selects(&[
                &spec["volumeAttributesClassName"],
                &object["status"]["currentVolumeAttributesClassName"],
                &object["status"]["modifyVolumeStatus"]["targetVolumeAttributesClassName"],
            ]),
            _ => false,
        }
    };
    let selected = items(&quota["spec"]["scopeSelector"]["matchExpressions"]);
    items(&quota["spec"]["scopes"]).iter().all(|scope| is_in(scope, "Exists", &Value::Null))
        && selected.iter().all(|scope| is_in(&scope["scopeName"], text(scope, "/operator"), &scope["values"]))
}

fn looks_at_other_namespaces(affinity: &Value) -> bool {
    [&affinity["podAffinity"], &affinity["podAntiAffinity"]].into_iter().any(|rules| {
        let preferred = items(&rules["preferredDuringSchedulingIgnoredDuringExecution"]).iter();
        let required = items(&rules["requiredDuringSchedulingIgnoredDuringExecution"]).iter();
        let mut terms = required.chain(preferred.map(|weighted| &weighted["podAffinityTerm"]));
        terms.any(|term| !term["namespaces"].is_null() || !term["namespaceSelector"].is_null())
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_pod_counts_with_its_peak() {
        let container =
            |cpu: &str, restart: &str| json!({"resources": {"requests": {"cpu": cpu}}, "restartPolicy": restart});
        let cpu = |init: &str| {
            let init = [container("1", "Always"), container(init, "")];
            let spec = json!({"initContainers": init, "containers": [container("2", ""), container("-9", "")]});
            usage(PODS, &json!({"spec": spec}))["requests.cpu"] / ONE
        };
        assert_eq!([cpu("1"), cpu("4")], [3, 5]);
    }
}
