//! Horizontal pod autoscalers (HPAs), which scale a replica set according to the load of its pods.

use kube::CustomResource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Column, Kind, Metadata, Selector};

/// The workload to scale, the target load, and the replica limits.
#[derive(CustomResource, Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[kube(group = "minik8s.example.org", version = "v1", kind = "Hpa", plural = "hpa", singular = "hpa")]
#[kube(namespaced, status = "HpaStatus")]
#[serde(default, rename_all = "camelCase")]
pub struct HpaSpec {
    /// The minimum number of replicas.
    pub min_replicas: i64,
    /// The maximum number of replicas.
    pub max_replicas: i64,
    /// The replica set, or one of its pods.
    pub workload: Workload,
    /// The minimum interval between two changes, in nanoseconds.
    pub adjust_interval: i64,
    /// Selects the pods to measure. If empty, the workload's pods are used.
    pub selector: Selector,
    /// The target load per pod.
    pub metrics: Metrics,
}

/// The object to scale.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Workload {
    /// Its API version.
    pub api_version: String,
    /// `ReplicaSet` or `Pod`.
    pub kind: String,
    /// Its name, and its namespace if that differs.
    pub metadata: Metadata,
}

/// Target load values. A value of 0 is ignored.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Metrics {
    /// The fraction of a node's CPU, from 0 to 1.
    pub cpu_percent: f64,
    /// The fraction of a node's memory, from 0 to 1.
    pub mem_percent: f64,
}

/// The observed state of an HPA.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct HpaStatus {
    /// The current number of pods.
    pub current_replicas: i64,
    /// Their mean CPU usage.
    #[serde(rename = "curCPUPercent")]
    pub cur_cpu_percent: f64,
    /// Their mean memory usage.
    pub cur_mem_percent: f64,
    /// Why the workload cannot be scaled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
}

impl Kind for Hpa {
    type Status = HpaStatus;
    const COLUMNS: &[Column] =
        &[("Workload", "string", ".spec.workload.metadata.name"), ("Replicas", "integer", ".status.currentReplicas")];
}
