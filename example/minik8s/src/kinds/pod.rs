//! Pods: containers that run together on a node.

use std::collections::BTreeMap;

use kube::CustomResource;
use microcluster::client::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Column, Kind};

/// What a pod runs, and where.
#[derive(CustomResource, Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[kube(group = "minik8s.example.org", version = "v1", kind = "Pod", namespaced, status = "PodStatus")]
#[kube(selectable = ".spec.nodeName")]
#[kube(shortname = "po")]
#[serde(default, rename_all = "camelCase")]
pub struct PodSpec {
    /// `Always`, which is the default, `OnFailure` or `Never`.
    pub restart_policy: String,
    /// The node that runs the pod. The scheduler sets it.
    pub node_name: String,
    /// The containers of the pod, which the node runs as processes.
    pub containers: Vec<Container>,
    /// The labels that the node must have.
    pub node_selector: BTreeMap<String, String>,
    /// Directories of the node for the containers.
    pub volumes: Vec<Volume>,
}

/// A container in a pod.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Container {
    /// Its name, which is unique in the pod.
    pub name: String,
    /// The container image.
    pub image: String,
    /// When to pull the image.
    pub image_pull_policy: String,
    /// The command and its initial arguments.
    pub command: Vec<String>,
    /// Further arguments.
    pub args: Vec<String>,
    /// Environment variables.
    #[serde(rename = "Env")]
    pub env: Vec<Variable>,
    /// Resource limits and requests.
    #[serde(rename = "Resources")]
    pub resources: Resources,
    /// The ports that it listens on.
    #[serde(rename = "Ports")]
    pub ports: Vec<ContainerPort>,
    /// The liveness probe.
    #[serde(rename = "LivenessProbe")]
    pub liveness_probe: Probe,
    /// Lifecycle hooks.
    pub lifecycle: Lifecycle,
    /// The volumes to mount.
    pub volume_mounts: Vec<VolumeMount>,
    /// Whether it has a terminal.
    pub tty: bool,
}

/// An environment variable.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Variable {
    /// Its name.
    pub name: String,
    /// Its value.
    pub value: String,
}

/// The resource limits and requests of a container.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Resources {
    /// The most that it may use.
    pub limits: Amounts,
    /// The amounts that the container needs.
    pub requests: Amounts,
}

/// CPU and memory amounts.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Amounts {
    /// CPU time.
    pub cpu: i64,
    /// Memory in bytes.
    pub memory: i64,
}

/// A port of a container. Port numbers are strings.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct ContainerPort {
    /// Its name.
    pub name: String,
    /// The port of the node.
    pub host_port: String,
    /// The port of the container.
    pub container_port: String,
    /// `tcp` or `udp`.
    pub protocol: String,
    /// The address of the node.
    #[serde(rename = "hostIP")]
    pub host_ip: String,
}

/// A health check for a container.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Probe {
    /// The HTTP request that must succeed.
    pub http_get: HttpGet,
    /// The delay before the first request.
    pub initial_delay_seconds: i64,
    /// The request timeout.
    pub timeout_seconds: i64,
    /// The interval between requests.
    pub period_seconds: i64,
}

/// A request of a probe.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct HttpGet {
    /// Its path.
    pub path: String,
    /// The port of the container.
    pub port: i64,
    /// The host to connect to. Defaults to the pod's IP address.
    pub host: String,
    /// `http` or `https`.
    pub scheme: String,
}

/// The lifecycle hooks of a container.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Lifecycle {
    /// Runs after the container starts.
    pub post_start: Handler,
    /// Runs before the container stops.
    pub pre_stop: Handler,
}

/// The action of a lifecycle hook.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Handler {
    /// Runs a command.
    pub exec: Exec,
}

/// A command in a container.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Exec {
    /// The program and its arguments.
    pub command: Vec<String>,
}

/// A volume mounted in a container.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct VolumeMount {
    /// The name of the volume.
    pub name: String,
    /// The path in the container.
    pub mount_path: String,
    /// Whether the mount is read-only.
    pub read_only: bool,
}

/// A directory of the node for containers.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Volume {
    /// Its name, which is unique in the pod.
    pub name: String,
    /// The directory.
    pub host_path: HostPath,
}

/// A directory or a file of the node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct HostPath {
    /// Its path.
    pub path: String,
    /// The kind of file that the path must have.
    #[serde(rename = "type")]
    pub kind: String,
}

/// The status that a pod's node reports.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct PodStatus {
    /// Its address.
    #[serde(rename = "podIP")]
    pub pod_ip: String,
    /// `Pending`, `Running`, `Succeeded`, `Failed`, or `Unknown` if the node is unresponsive.
    pub phase: String,
    /// The state of each container.
    pub container_statuses: Vec<ContainerStatus>,
    /// When the node last reported.
    pub last_update_time: Timestamp,
    /// The fraction of the node's CPU that it uses, from 0 to 1.
    pub cpu_percent: f64,
    /// The fraction of the node's memory that it uses, from 0 to 1.
    pub mem_percent: f64,
}

impl Default for PodStatus {
    fn default() -> PodStatus {
        PodStatus {
            pod_ip: String::new(),
            phase: "Pending".into(),
            container_statuses: Vec::new(),
            last_update_time: Timestamp::default(),
            cpu_percent: 0.0,
            mem_percent: 0.0,
        }
    }
}

/// The state of a container, in Docker's format.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct ContainerStatus {
    /// `created`, `running` or `exited`.
    pub status: String,
    /// Whether it is running.
    pub running: bool,
    /// Whether it is paused.
    pub paused: bool,
    /// Whether it is restarting.
    pub restarting: bool,
    /// Whether it was killed because it ran out of memory.
    #[serde(rename = "OOMKilled")]
    pub oom_killed: bool,
    /// Whether it cannot be started or removed.
    pub dead: bool,
    /// The process ID.
    pub pid: i64,
    /// The exit code of the process.
    pub exit_code: i64,
    /// Why it is not running.
    pub error: String,
    /// When it started.
    pub started_at: String,
    /// When it exited.
    pub finished_at: String,
}

impl Kind for Pod {
    type Status = PodStatus;
    const COLUMNS: &[Column] = &[
        ("Phase", "string", ".status.phase"),
        ("IP", "string", ".status.podIP"),
        ("Node", "string", ".spec.nodeName"),
    ];
    const TIME: Option<&str> = Some("lastUpdateTime");
}

impl Pod {
    pub(crate) fn phase(&self) -> &str {
        self.status.as_ref().map_or("Pending", |status| &status.phase)
    }

    /// Whether all containers that the node reports are running. The phase stays `Running` between their restarts.
    pub(crate) fn is_ready(&self) -> bool {
        let mut containers = self.status.iter().flat_map(|status| &status.container_statuses);
        self.phase() == "Running" && containers.all(|state| state.running && !state.restarting && !state.paused)
    }

    /// Whether the pod runs, or will run.
    pub(crate) fn is_alive(&self) -> bool {
        ["Pending", "Running"].contains(&self.phase())
    }
}
