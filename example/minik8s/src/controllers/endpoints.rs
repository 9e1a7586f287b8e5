//! Keeps the endpoints of each service in sync with its ready pods.

use kube::{Api, Client, ResourceExt as _};
use serde_json::json;

use super::set_status;
use crate::kinds::{Endpoint, Pod, Service, selects};

pub(super) async fn pass(client: Client) -> kube::Result<()> {
    let services = Api::<Service>::all(client.clone()).list(&Default::default()).await?;
    let pods = Api::<Pod>::all(client.clone()).list(&Default::default()).await?;
    for service in &services {
        let selected = pods.iter().filter(|pod| pod.namespace() == service.namespace() && pod.is_ready());
        let selected = selected.filter(|pod| selects(&service.spec.selector, *pod));
        let endpoints: Vec<Endpoint> = selected.filter_map(endpoint).collect();
        if service.status.clone().unwrap_or_default().endpoints != endpoints {
            set_status(&client, service, json!({"Endpoints": endpoints})).await?;
        }
    }
    Ok(())
}

/// The way to a pod. `None` until the pod has an address.
fn endpoint(pod: &Pod) -> Option<Endpoint> {
    let ip = pod.status.as_ref().map(|status| status.pod_ip.clone()).filter(|ip| !ip.is_empty())?;
    let ports = pod.spec.containers.iter().flat_map(|container| &container.ports);
    let ports = ports.map(|port| port.container_port.clone()).collect();
    Some(Endpoint { pod_uuid: pod.uid().unwrap_or_default(), ip, ports })
}
