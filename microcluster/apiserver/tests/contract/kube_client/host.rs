//! The kind that the tests use.

use kube::CustomResource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[derive(CustomResource, Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[kube(group = "fleet.example", version = "v1", kind = "Host", namespaced, status = "HostStatus")]
#[serde(rename_all = "camelCase")]
pub struct HostSpec {
    pub zone: String,
    pub disks: Option<u32>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct HostStatus {
    pub up: bool,
}

pub fn host(name: &str, zone: &str) -> Host {
    Host::new(name, HostSpec { zone: zone.into(), disks: None })
}
