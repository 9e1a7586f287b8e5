//! Detects unresponsive nodes.

use kube::Api;
use kube::api::ListParams;
use microcluster::{Result, State};
use microcluster_apiserver::Kube as _;
use serde_json::json;

use super::{failed, set_status};
use crate::Settings;
use crate::kinds::{Node, Pod};

/// The presence group of the nodes.
pub(crate) const GROUP: &str = "minik8s.nodes";

/// Notes that a node has reported.
pub(crate) async fn beat(state: &State, name: &str) -> Result<()> {
    match state.shared::<Settings>() {
        Some(settings) => state.presence(GROUP).beat(name, settings.node_timeout).await,
        None => Ok(()),
    }
}

/// Runs when a node has not reported in time: nobody knows how it is, and how its pods are.
pub(super) async fn lost(state: State, name: String) -> Result<()> {
    let client = state.kube();
    set_status(&client, &Node::new(&name, Default::default()), json!({"condition": "Unknown"}))
        .await
        .map_err(failed)?;
    let here = ListParams::default().fields(&format!("spec.nodeName={name}"));
    let pods = Api::<Pod>::all(client.clone()).list(&here).await.map_err(failed)?;
    for pod in pods.into_iter().filter(Pod::is_alive) {
        set_status(&client, &pod, json!({"phase": "Unknown"})).await.map_err(failed)?;
    }
    Ok(())
}
