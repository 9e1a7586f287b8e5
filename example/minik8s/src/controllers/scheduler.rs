//! Assigns pods and jobs to nodes.

use std::collections::BTreeMap;

use kube::{Api, Client, ResourceExt as _};
use serde_json::json;

use super::change;
use crate::kinds::{Job, JobStatus, NODE_LABEL, Node, Pod, has_all};

/// Gives each pod without a node one that is ready and fits, and each unfinished job a ready one.
pub(super) async fn pass(client: Client) -> kube::Result<()> {
    let nodes = Api::<Node>::all(client.clone()).list(&Default::default()).await?;
    let pods = Api::<Pod>::all(client.clone()).list(&Default::default()).await?;
    let jobs = Api::<Job>::all(client.clone()).list(&Default::default()).await?;
    let mut nodes = Nodes::new(nodes.items);
    pods.iter().filter(|pod| pod.is_alive()).for_each(|pod| nodes.add_load(&pod.spec.node_name));

    for pod in pods.iter().filter(|pod| pod.is_alive() && pod.spec.node_name.is_empty()) {
        if let Some(node) = nodes.choose(&pod.spec.node_selector) {
            change(&client, pod, json!({"spec": {"nodeName": node}})).await?;
        }
    }
    for job in jobs.iter().filter(|job| !job.status.as_ref().is_some_and(JobStatus::is_over)) {
        let has_node = job.labels().get(NODE_LABEL).is_some_and(|node| nodes.is_ready(node));
        if let (false, Some(node)) = (has_node, nodes.choose(&BTreeMap::new())) {
            change(&client, job, json!({"metadata": {"labels": {NODE_LABEL: node}}})).await?;
        }
    }
    Ok(())
}

/// The nodes that are ready, each with its number of pods.
struct Nodes(Vec<(Node, usize)>);

impl Nodes {
    fn new(nodes: Vec<Node>) -> Nodes {
        Nodes(nodes.into_iter().filter(Node::is_ready).map(|node| (node, 0)).collect())
    }

    fn is_ready(&self, name: &str) -> bool {
        self.0.iter().any(|(node, _)| node.name_any() == name)
    }

    fn add_load(&mut self, name: &str) {
        if let Some((_, load)) = self.0.iter_mut().find(|(node, _)| node.name_any() == name) {
            *load += 1;
        }
    }

    /// The node with the fewest pods that has all these labels. It gets one more.
    fn choose(&mut self, labels: &BTreeMap<String, String>) -> Option<String> {
        let fitting = self.0.iter_mut().filter(|(node, _)| has_all(node, labels));
        let (node, load) = fitting.min_by_key(|(_, load)| *load)?;
        *load += 1;
        Some(node.name_any())
    }
}
