//! Replica sets, which maintain a number of identical pods.

use kube::CustomResource;
use microcluster::client::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Column, Kind, Metadata, PodSpec, Selector};

/// The desired number of pods, and their template.
#[derive(CustomResource, Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[kube(group = "minik8s.example.org", version = "v1", kind = "ReplicaSet", namespaced, status = "ReplicaSetStatus")]
#[kube(scale(spec_replicas_path = ".spec.replicas", status_replicas_path = ".status.replicas"))]
#[kube(shortname = "rs")]
#[serde(default)]
pub struct ReplicaSetSpec {
    /// The desired number of pods.
    pub replicas: i64,
    /// The labels of its pods.
    pub selector: Selector,
    /// The labels and the containers of each pod.
    pub template: PodTemplate,
}

/// The template for the pods of a set.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct PodTemplate {
    /// Their labels and annotations.
    pub metadata: Metadata,
    /// The containers of the pods.
    pub spec: PodSpec,
}

/// The observed state of a replica set.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct ReplicaSetStatus {
    /// The current number of pods.
    pub replicas: i64,
    /// The number of running pods.
    pub ready_replicas: i64,
    /// Conditions, such as a rejected template.
    pub conditions: Vec<Condition>,
}

/// A condition of a replica set.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Condition {
    /// The name of the condition.
    #[serde(rename = "type")]
    pub kind: String,
    /// `True`, `False` or `Unknown`.
    pub status: String,
    /// When it was last changed.
    pub last_update_time: Timestamp,
    /// A machine-readable reason.
    pub reason: String,
    /// A human-readable message.
    pub message: String,
}

impl Kind for ReplicaSet {
    type Status = ReplicaSetStatus;
    const COLUMNS: &[Column] = &[
        ("Desired", "integer", ".spec.replicas"),
        ("Current", "integer", ".status.replicas"),
        ("Ready", "integer", ".status.readyReplicas"),
    ];
}
