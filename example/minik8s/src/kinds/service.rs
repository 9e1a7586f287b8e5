//! Services: one address for the pods that a selector finds.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use kube::{Api, CustomResource, ResourceExt as _};
use microcluster::State;
use microcluster_apiserver::{Change, Kube as _, Refused};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Column, Kind};

/// The ports of a service, and its pods.
#[derive(CustomResource, Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[kube(group = "minik8s.example.org", version = "v1", kind = "Service", namespaced, status = "ServiceStatus")]
#[kube(shortname = "svc")]
#[serde(default, rename_all = "PascalCase")]
pub struct ServiceSpec {
    /// The labels that its pods have.
    pub selector: BTreeMap<String, String>,
    /// Where it listens.
    pub ports: Vec<ServicePort>,
    /// `ClusterIP` or `NodePort`.
    #[serde(rename = "Type")]
    pub kind: String,
    /// Its address. The server chooses one if it is empty.
    #[serde(rename = "ClusterIP")]
    pub cluster_ip: String,
}

/// A port of a service.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct ServicePort {
    /// Its name.
    pub name: String,
    /// The port of the service.
    pub port: i64,
    /// The port of each node.
    pub node_port: i64,
    /// The port of the pods.
    pub target_port: i64,
    /// `tcp` or `udp`.
    pub protocol: String,
}

/// The observed state of a service.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct ServiceStatus {
    /// An endpoint for each pod with an address.
    pub endpoints: Vec<Endpoint>,
    /// Reserved for the proxy that forwards to the endpoints.
    pub phase: String,
}

/// A pod of a service.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Endpoint {
    /// The id of the pod.
    #[serde(rename = "PodUUID")]
    pub pod_uuid: String,
    /// The address of the pod.
    #[serde(rename = "IP")]
    pub ip: String,
    /// The ports of the pod's containers, as strings.
    pub ports: Vec<String>,
}

impl Kind for Service {
    type Status = ServiceStatus;
    const COLUMNS: &[Column] =
        &[("ClusterIP", "string", ".spec.ClusterIP"), ("First-Endpoint", "string", ".status.Endpoints[0].IP")];
}

/// The first of the 2²⁰ addresses that the server chooses from.
const FIRST_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 96, 0, 0);

/// Gives a service an address, which it keeps, and rejects one that another service has.
pub(super) async fn admit(mut change: Change<Service>) -> Result<Change<Service>, Refused> {
    let old = change.old.as_ref().map(|service| service.spec.cluster_ip.clone()).unwrap_or_default();
    let Some(service) = &mut change.new else { return Ok(change) };
    let service_key = (service.namespace(), service.name_any());
    let address = &mut service.spec.cluster_ip;
    if address.is_empty() {
        *address = old.clone();
    }
    if !address.is_empty() && *address == old {
        return Ok(change);
    }
    let services = Api::<Service>::all(change.state.kube()).list(&Default::default()).await;
    let services = services.map_err(|error| microcluster::Error::unavailable(error.to_string()))?;
    // A service with this name is no obstacle: either it is the same one, or the name is rejected.
    let others = services.iter().filter(|other| (other.namespace(), other.name_any()) != service_key);
    let taken: BTreeSet<_> = others.map(|other| other.spec.cluster_ip.as_str()).collect();
    if taken.contains(address.as_str()) {
        return Err(Refused::field("spec.ClusterIP", format!("another service has the address {address}")));
    }
    if address.is_empty() {
        *address = free_address(&change.state, &taken).await?;
    } else if address.parse::<Ipv4Addr>().is_err() {
        return Err(Refused::field("spec.ClusterIP", "must be an address such as 10.96.0.7, or empty"));
    }
    Ok(change)
}

/// Each address is given once, until all were given. So two services that come together get different ones.
async fn free_address(state: &State, taken: &BTreeSet<&str>) -> microcluster::Result<String> {
    let database = state.database()?;
    loop {
        let last: u32 = database
            .try_transaction(|transaction| {
                transaction.execute("UPDATE minik8s_cluster_ips SET last = (last + 1) % (1 << 20)", ())?;
                transaction.query_row("SELECT last FROM minik8s_cluster_ips", (), |row| row.get(0))
            })
            .await?;
        let address = Ipv4Addr::from_bits(FIRST_ADDRESS.to_bits() + last).to_string();
        if !taken.contains(address.as_str()) {
            return Ok(address);
        }
    }
}
