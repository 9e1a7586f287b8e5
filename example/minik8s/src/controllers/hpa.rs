//! Scales replica sets according to the load of their pods.

use std::time::Duration;

use kube::{Api, Client, ResourceExt as _};
use microcluster::client::Timestamp;
use microcluster::{Result, State};
use microcluster_apiserver::Kube as _;
use serde_json::json;

use super::{change, failed, set_status};
use crate::kinds::{Hpa, HpaStatus, Metrics, Pod, ReplicaSet, selects};

/// The annotation of an Hpa with the time of its last change.
const CHANGED_AT: &str = "minik8s.example.org/changed-at";
/// A load that differs less from the wanted one is right.
const TOLERANCE: f64 = 0.1;

/// Runs once a second.
pub(super) async fn pass(state: State) -> Result<()> {
    let client = state.kube();
    adjust_all(&client).await.map_err(failed)
}

async fn adjust_all(client: &Client) -> kube::Result<()> {
    let hpas = Api::<Hpa>::all(client.clone()).list(&Default::default()).await?;
    if hpas.items.is_empty() {
        return Ok(());
    }
    let sets = Api::<ReplicaSet>::all(client.clone()).list(&Default::default()).await?;
    let pods = Api::<Pod>::all(client.clone()).list(&Default::default()).await?;
    for hpa in &hpas {
        match sets.iter().find(|set| is_workload(set, hpa, &pods.items)) {
            Some(set) => adjust(client, hpa, set, &pods.items).await?,
            None => report_unscalable(client, hpa).await?,
        }
    }
    Ok(())
}

async fn report_unscalable(client: &Client, hpa: &Hpa) -> kube::Result<()> {
    let name = &hpa.spec.workload.metadata.name;
    let message = format!("{name} is neither a ReplicaSet nor a pod of one; create a ReplicaSet to scale it");
    if hpa.status.as_ref().and_then(|status| status.message.as_ref()) == Some(&message) {
        return Ok(());
    }
    set_status(client, hpa, json!({"message": message})).await
}

/// Whether the Hpa names this set, or one of its pods.
fn is_workload(set: &ReplicaSet, hpa: &Hpa, pods: &[Pod]) -> bool {
    let named = &hpa.spec.workload.metadata;
    let namespace = if named.namespace.is_empty() { hpa.namespace() } else { Some(named.namespace.clone()) };
    let is_named = |name: String| name == named.name && set.namespace() == namespace;
    match hpa.spec.workload.kind.to_lowercase().as_str() {
        "pod" => pods.iter().any(|pod| is_named(pod.name_any()) && is_part(pod, set)),
        _ => is_named(set.name_any()),
    }
}

fn is_part(pod: &Pod, set: &ReplicaSet) -> bool {
    pod.namespace() == set.namespace()
        && pod.owner_references().iter().any(|owner| Some(&owner.uid) == set.metadata.uid.as_ref())
}

async fn adjust(client: &Client, hpa: &Hpa, set: &ReplicaSet, pods: &[Pod]) -> kube::Result<()> {
    let labels = &hpa.spec.selector.match_labels;
    let counts = |pod: &&Pod| {
        let is_selected = labels.is_empty() || selects(labels, *pod);
        pod.phase() == "Running" && is_part(pod, set) && is_selected
    };
    let load = mean(pods.iter().filter(counts));
    let status = HpaStatus {
        current_replicas: set.spec.replicas,
        cur_cpu_percent: load.cpu_percent,
        cur_mem_percent: load.mem_percent,
        message: None,
    };
    if hpa.status.as_ref() != Some(&status) {
        // Only null removes an earlier message.
        let mut patch = json!(status);
        patch["message"] = json!(null);
        set_status(client, hpa, patch).await?;
    }
    let replicas = wanted(hpa, set.spec.replicas, &load);
    if replicas != set.spec.replicas && is_due(hpa) {
        let now = json!({"metadata": {"annotations": {CHANGED_AT: Timestamp::now()}}});
        change(client, hpa, now).await?;
        change(client, set, json!({"spec": {"replicas": replicas}})).await?;
    }
    Ok(())
}

fn mean<'a>(pods: impl Iterator<Item = &'a Pod>) -> Metrics {
    let loads = pods.filter_map(|pod| pod.status.as_ref()).map(|status| (status.cpu_percent, status.mem_percent));
    // A pod that has just begun has none yet.
    let loads: Vec<_> = loads.filter(|load| *load != (0.0, 0.0)).collect();
    let count = loads.len().max(1) as f64;
    let (cpu, memory) = loads.iter().fold((0.0, 0.0), |sum, load| (sum.0 + load.0, sum.1 + load.1));
    Metrics { cpu_percent: cpu / count, mem_percent: memory / count }
}

/// The size at which each pod would have the wanted load. The scarcer of CPU and memory decides.
fn wanted(hpa: &Hpa, replicas: i64, load: &Metrics) -> i64 {
    let (least, goal) = (hpa.spec.min_replicas.max(0), &hpa.spec.metrics);
    let ratios = [(load.cpu_percent, goal.cpu_percent), (load.mem_percent, goal.mem_percent)];
    let ratio = ratios.into_iter().filter(|(_, goal)| *goal > 0.0).map(|(load, goal)| load / goal).reduce(f64::max);
    let replicas = match ratio {
        // Without a report there is no load to go by.
        Some(ratio) if ratio > 0.0 && (ratio - 1.0).abs() > TOLERANCE => (replicas as f64 * ratio).ceil() as i64,
        _ => replicas,
    };
    replicas.clamp(least, hpa.spec.max_replicas.max(least))
}

fn is_due(hpa: &Hpa) -> bool {
    let interval = Duration::from_nanos(hpa.spec.adjust_interval.try_into().unwrap_or_default());
    let last = hpa.annotations().get(CHANGED_AT).and_then(|time| time.parse::<Timestamp>().ok()).unwrap_or_default();
    Timestamp::now().since(last).is_some_and(|past| past >= interval)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kinds::{HpaSpec, PodStatus};

    #[test]
    fn pods_without_a_report_do_not_lower_the_mean() {
        let pods = [(0.0, 0.0), (0.25, 0.0), (0.75, 0.5)].map(|(cpu_percent, mem_percent)| {
            let status = PodStatus { cpu_percent, mem_percent, ..PodStatus::default() };
            Pod { status: Some(status), ..Pod::new("p", Default::default()) }
        });
        assert_eq!(mean(pods.iter()), Metrics { cpu_percent: 0.5, mem_percent: 0.25 });
        assert!(mean(pods[..1].iter()).cpu_percent.is_sign_positive());
    }

    #[test]
    fn the_size_follows_the_load_within_its_limits() {
        let metrics = Metrics { cpu_percent: 0.2, mem_percent: 0.5 };
        let hpa = Hpa::new("h", HpaSpec { min_replicas: 2, max_replicas: 5, metrics, ..HpaSpec::default() });
        for (replicas, cpu_percent, mem_percent, expected) in [
            (2, 0.2, 0.1, 2),
            (2, 0.21, 0.1, 2),
            (2, 0.3, 0.1, 3),
            (2, 0.1, 1.0, 4),
            (4, 0.9, 0.1, 5),
            (4, 0.05, 0.05, 2),
            (3, 0.0, 0.0, 3),
            (1, 0.0, 0.0, 2),
        ] {
            let load = Metrics { cpu_percent, mem_percent };
            assert_eq!(wanted(&hpa, replicas, &load), expected, "{replicas} with {load:?}");
        }
    }
}
