//! Defaults of built-in types that depend on other fields. Constant defaults are in `kind/crd/fields.yaml`.
//!
//! Controllers compare desired and stored state, so the values must match those of Kubernetes. Defaulting runs before
//! validation, so any field can have any type.

use serde_json::{Value, json};

use super::server_fields::TEMPLATE_GENERATION;
use super::{compute_resources, config_maps_and_secrets, namespaces, services};
use crate::kind::crd::OTHER_METRICS;
use crate::wire::object::{as_map, items_mut, name, provide, text};
use crate::wire::types::Type;

/// Sets the defaults of one object, without those of the objects within it.
pub(super) fn apply(of: &Type, object: &mut Value) {
    compute_resources::round(object, quantity_maps(of.name));
    match of.name {
        "ConfigMap" => config_maps_and_secrets::complete_config_map(object),
        "Container" | "EphemeralContainerCommon" => {
            let policy = pull_policy(text(object, "/image"));
            provide(object, &["imagePullPolicy"], policy);
        }
        // The server replaces the value, but the client becomes its manager.
        "DaemonSet" => provide(object, &["metadata", "annotations", TEMPLATE_GENERATION], "0"),
        "DaemonSetUpdateStrategy" => rolling_update(object, 0.into(), 1.into()),
        "DeploymentStrategy" => rolling_update(object, "25%".into(), "25%".into()),
        "DeviceSubRequest" | "ExactDeviceRequest" if object["allocationMode"] != "All" => {
            provide(object, &["count"], 1)
        }
        "HorizontalPodAutoscaler"
            if object["apiVersion"] == "autoscaling/v1"
                && object["metadata"]["annotations"][OTHER_METRICS].is_null() =>
        {
            provide(object, &["spec", "targetCPUUtilizationPercentage"], 80);
        }
        "HorizontalPodAutoscalerBehavior" => scaling_rules(object),
        "ImageVolumeSource" => {
            let policy = pull_policy(text(object, "/reference"));
            provide(object, &["pullPolicy"], policy);
        }
        "Job" => job(object),
        "LimitRangeItem" if object["type"] == "Container" => {
            inherit_entries(object, "max", "default");
            inherit_entries(object, "default", "defaultRequest");
            inherit_entries(object, "min", "defaultRequest");
        }
        "LoadBalancerIngress" if !object["ip"].is_null() => provide(object, &["ipMode"], "VIP"),
        "Namespace" if !name(object).is_empty() => namespaces::complete(object, None),
        "NetworkPolicySpec" => {
            let types = if object["egress"].is_null() { json!(["Ingress"]) } else { json!(["Ingress", "Egress"]) };
            provide(object, &["policyTypes"], types);
        }
        "NodeStatus" => inherit(object, "/capacity", &["allocatable"]),
        "Pod" => pod(object),
        "PodSpec" => {
            // The older name of the same field.
            inherit(object, "/serviceAccount", &["serviceAccountName"]);
            if let Some(name) = object.get("serviceAccountName").cloned() {
                object["serviceAccount"] = name;
            }
        }
        "PodStatus" => {
            inherit(object, "/podIPs/0/ip", &["podIP"]);
            if object["podIP"] != object["podIPs"][0]["ip"] {
                object["podIPs"] = json!([{"ip": object["podIP"]}]);
            }
        }
        "ReplicationController" => {
            inherit(object, "/spec/template/metadata/labels", &["spec", "selector"]);
            inherit(object, "/spec/template/metadata/labels", &["metadata", "labels"]);
        }
        "Secret" => config_maps_and_secrets::complete_secret(object),
        "ServicePort" => inherit(object, "/port", &["targetPort"]),
        "ServiceSpec" => service(object),
        "StatefulSetSpec" => {
            for claim in items_mut(object, "volumeClaimTemplates").iter_mut().filter(|claim| claim.is_object()) {
                (claim["apiVersion"], claim["kind"]) = ("v1".into(), "PersistentVolumeClaim".into());
            }
        }
        "Subject" if object["kind"] != "ServiceAccount" => provide(object, &["apiGroup"], "rbac.authorization.k8s.io"),
        "Volume" if object.as_object().is_some_and(|fields| fields.len() == 1) => {
            provide(object, &["emptyDir"], json!({}));
        }
        _ => {}
    }
}

/// The maps of a type whose quantities are rounded.
fn quantity_maps(of: &str) -> &'static [&'static str] {
    match of {
        "LimitRangeItem" => &["default", "defaultRequest", "max", "maxLimitRequestRatio", "min"],
        "NodeStatus" | "PersistentVolumeClaimStatus" | "PersistentVolumeSpec" => &["allocatable", "capacity"],
        "PodSpec" => &["overhead"],
        "ResourceQuotaSpec" | "ResourceQuotaStatus" => &["hard", "used"],
        "ResourceRequirements" | "VolumeResourceRequirements" => &["limits", "requests"],
        _ => &[],
    }
}

/// Gives a missing field the value at a JSON pointer.
fn inherit(object: &mut Value, from: &str, to: &[&str]) {
    let value = object.pointer(from).cloned().unwrap_or_default();
    provide(object, to, value);
}

/// Adds the entries of one map that the other map lacks.
fn inherit_entries(object: &mut Value, from: &str, to: &str) {
    for (key, value) in object[from].as_object().cloned().unwrap_or_default() {
        provide(object, &[to, &key], value);
    }
}

/// Nodes fetch an image each time if its name can stand for another content tomorrow.
fn pull_policy(image: &str) -> &'static str {
    let (name, digest) = image.split_once('@').unwrap_or((image, ""));
    let tag = name.rsplit('/').next().and_then(|last| last.split_once(':')).map(|(_, tag)| tag);
    let is_latest = tag.map_or(digest.is_empty() && !name.is_empty(), |tag| tag == "latest");
    if is_latest { "Always" } else { "IfNotPresent" }
}

fn rolling_update(strategy: &mut Value, surge: Value, unavailable: Value) {
    if strategy["type"] == "RollingUpdate" {
        provide(strategy, &["rollingUpdate", "maxSurge"], surge);
        provide(strategy, &["rollingUpdate", "maxUnavailable"], unavailable);
    }
}

/// The template in a `CronJob` does not get these.
fn job(job: &mut Value) {
    inherit(job, "/spec/template/metadata/labels", &["metadata", "labels"]);
    let Some(spec) = job.get_mut("spec") else { return };
    if spec["parallelism"].is_null() {
        provide(spec, &["completions"], 1);
    }
    let retries = if spec["backoffLimitPerIndex"].is_null() { 6 } else { i32::MAX };
    let replacement = if spec["podFailurePolicy"].is_null() { "TerminatingOrFailed" } else { "Failed" };
    provide(spec, &["backoffLimit"], retries);
    provide(spec, &["completionMode"], "NonIndexed");
    provide(spec, &["manualSelector"], false);
    provide(spec, &["parallelism"], 1);
    provide(spec, &["podReplacementPolicy"], replacement);
    provide(spec, &["suspend"], false);
}

/// Templates of pods do not get these.
fn pod(pod: &mut Value) {
    let Some(spec) = pod.get_mut("spec") else { return };
    let has_host_network = spec["hostNetwork"] == true;
    for list in ["containers", "initContainers"] {
        for container in items_mut(spec, list) {
            container.get_mut("resources").into_iter().for_each(|wanted| inherit_entries(wanted, "limits", "requests"));
            if has_host_network {
                items_mut(container, "ports")
                    .iter_mut()
                    .for_each(|port| inherit(port, "/containerPort", &["hostPort"]));
            }
        }
    }
    compute_resources::default_pod_requests(spec);
}

fn service(spec: &mut Value) {
    if spec["sessionAffinity"] == "ClientIP" {
        provide(spec, &["sessionAffinityConfig", "clientIP", "timeoutSeconds"], 10_800);
    } else {
        as_map(spec).remove("sessionAffinityConfig");
    }
    if spec["type"] != "ExternalName" {
        provide(spec, &["internalTrafficPolicy"], "Cluster");
    }
    if services::is_load_balancer(spec) {
        provide(spec, &["allocateLoadBalancerNodePorts"], true);
    }
    if services::is_external(spec) {
        provide(spec, &["externalTrafficPolicy"], "Cluster");
    }
}

/// The rules of an autoscaler that has a `behavior`.
fn scaling_rules(behavior: &mut Value) {
    let policy = |unit: &str, value: u32| json!({"type": unit, "value": value, "periodSeconds": 15});
    provide(behavior, &["scaleUp", "policies"], json!([policy("Pods", 4), policy("Percent", 100)]));
    provide(behavior, &["scaleUp", "selectPolicy"], "Max");
    provide(behavior, &["scaleUp", "stabilizationWindowSeconds"], 0);
    provide(behavior, &["scaleDown", "policies"], json!([policy("Percent", 100)]));
    provide(behavior, &["scaleDown", "selectPolicy"], "Max");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn images_without_a_fixed_name_are_always_pulled() {
        let images = ["a", "a:latest", "host:5000/a", "a:1", "host:5000/a:1", "a@sha256:00", ""];
        assert_eq!(images.map(|image| pull_policy(image) == "Always"), [true, true, true, false, false, false, false]);
    }
}
