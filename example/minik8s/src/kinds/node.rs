//! Nodes: the machines that run pods and jobs.

use kube::CustomResource;
use microcluster::client::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Column, Kind};

/// The fields of a node that a user sets.
#[derive(CustomResource, Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[kube(group = "minik8s.example.org", version = "v1", kind = "Node", no_spec, status = "NodeStatus")]
#[kube(shortname = "no")]
#[serde(default)]
pub struct NodeSpec {
    /// Its address.
    pub ip: String,
}

/// The status that a node reports.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct NodeStatus {
    /// The name of the machine.
    pub hostname: String,
    /// The address of the machine.
    pub ip: String,
    /// `Ready`, or `Unknown` when the reports have stopped.
    pub condition: String,
    /// CPU utilization, from 0 to 1.
    pub cpu_percent: f64,
    /// Memory utilization, from 0 to 1.
    pub mem_percent: f64,
    /// How many pods it runs.
    pub num_pods: i64,
    /// When it last reported.
    pub update_time: Timestamp,
}

impl Kind for Node {
    type Status = NodeStatus;
    const COLUMNS: &[Column] = &[
        ("Condition", "string", ".status.condition"),
        ("IP", "string", ".status.ip"),
        ("Pods", "integer", ".status.numPods"),
    ];
    const TIME: Option<&str> = Some("updateTime");
}

impl Node {
    /// Whether the node reports, and can run pods.
    pub(crate) fn is_ready(&self) -> bool {
        self.status.as_ref().is_some_and(|status| status.condition == "Ready")
    }
}
