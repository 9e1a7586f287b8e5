//! DNS entries, which map the paths of a host name to services.

use kube::{Api, CustomResource};
use microcluster::client::Timestamp;
use microcluster_apiserver::{Change, Kube as _, Refused};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Column, Kind, Service};

/// A host name and its paths.
#[derive(CustomResource, Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[kube(group = "minik8s.example.org", version = "v1", kind = "Dns", plural = "dns", singular = "dns")]
#[kube(namespaced, status = "DnsStatus")]
#[serde(default)]
pub struct DnsSpec {
    /// The host name.
    pub host: String,
    /// The paths and their services.
    pub paths: Vec<DnsPath>,
}

/// A path of a host, and its service.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct DnsPath {
    /// The path prefix to match.
    pub sub_path: String,
    /// The service in the same namespace.
    pub svc_name: String,
    /// The port of the service, as a string.
    pub svc_port: String,
    /// The IP address of the service, set by the server.
    pub svc_ip: String,
}

/// The status of a DNS entry.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct DnsStatus {
    /// Reserved for the component that serves the names.
    pub phase: String,
    /// When it was last changed.
    pub update_time: Timestamp,
}

impl Kind for Dns {
    type Status = DnsStatus;
    const COLUMNS: &[Column] = &[("Host", "string", ".spec.host")];
    const TIME: Option<&str> = Some("updateTime");
}

/// Looks up the address of each service.
pub(super) async fn admit(mut change: Change<Dns>) -> Result<Change<Dns>, Refused> {
    let Some(dns) = &mut change.new else { return Ok(change) };
    let namespace = dns.metadata.namespace.clone().unwrap_or_default();
    let services = Api::<Service>::namespaced(change.state.kube(), &namespace);
    for (index, path) in dns.spec.paths.iter_mut().enumerate() {
        let service = services.get_opt(&path.svc_name).await;
        let service = service.map_err(|error| microcluster::Error::unavailable(error.to_string()))?;
        let Some(service) = service else {
            let message = format!("the namespace {namespace} has no service {:?}", path.svc_name);
            return Err(Refused::field(format!("spec.paths[{index}].svcName"), message));
        };
        path.svc_ip = service.spec.cluster_ip;
    }
    Ok(change)
}
