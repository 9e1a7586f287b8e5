//! Converts autoscalers between the storage version `v2` and `v1`, which supports only CPU utilization.

use serde_json::{Value, json};

use super::Builtin;
use crate::kind::conversion::Conversions;
use crate::wire::object::{as_map, items, map, metadata};

pub(super) const KIND: &str = "HorizontalPodAutoscaler";
/// The annotation in which `v1` has the other metrics, so that a new target for CPUs does not remove them.
pub(crate) const OTHER_METRICS: &str = "cluster.microcluster/other-metrics";

pub(super) fn conversions() -> Conversions {
    let mut conversions = Conversions::default();
    conversions.add("v2", "v1", |autoscaler| Ok(to_v1(autoscaler)));
    conversions.add("v1", "v2", |autoscaler| Ok(to_v2(autoscaler)));
    conversions
}

/// The schema of `v1` removes the fields of `v2` afterwards.
fn to_v1(mut autoscaler: Value) -> Value {
    let mut metrics = items(&autoscaler["spec"]["metrics"]).to_vec();
    if let Some(index) = metrics.iter().position(|metric| utilization(metric, "target").is_some()) {
        let target = utilization(&metrics.remove(index), "target");
        map(&mut autoscaler, "spec").insert("targetCPUUtilizationPercentage".into(), target.into());
    }
    if !metrics.is_empty() {
        let annotations = metadata(&mut autoscaler).entry("annotations").or_insert(Value::Null);
        as_map(annotations).insert(OTHER_METRICS.into(), Value::from(metrics).to_string().into());
    }
    let current = items(&autoscaler["status"]["currentMetrics"]).iter().find_map(|one| utilization(one, "current"));
    if let Some(current) = current {
        map(&mut autoscaler, "status").insert("currentCPUUtilizationPercentage".into(), current.into());
    }
    autoscaler
}

fn to_v2(mut autoscaler: Value) -> Value {
    let mut metrics = take_other_metrics(&mut autoscaler).unwrap_or_default();
    if let Some(target) = map(&mut autoscaler, "spec").remove("targetCPUUtilizationPercentage") {
        metrics.push(of_processors("target", json!({"type": "Utilization", "averageUtilization": target})));
    }
    if !metrics.is_empty() {
        map(&mut autoscaler, "spec").insert("metrics".into(), metrics.into());
    }
    if let Some(current) = autoscaler["status"].get("currentCPUUtilizationPercentage").cloned() {
        let metric = of_processors("current", json!({"averageUtilization": current}));
        map(&mut autoscaler, "status").insert("currentMetrics".into(), json!([metric]));
    }
    autoscaler
}

/// Removes the annotation, and returns its metrics unless a client has made them invalid.
fn take_other_metrics(autoscaler: &mut Value) -> Option<Vec<Value>> {
    let annotations = metadata(autoscaler).get_mut("annotations")?.as_object_mut()?;
    let text = annotations.remove(OTHER_METRICS)?;
    if annotations.is_empty() {
        metadata(autoscaler).remove("annotations");
    }
    let metrics: Vec<Value> = serde_json::from_str(text.as_str()?).ok()?;
    let stored = Builtin::Kubernetes.find("autoscaling", "horizontalpodautoscalers")?.version("v2")?;
    let sample = json!({"spec": {"maxReplicas": 1, "metrics": metrics}});
    stored.schema.validate(&sample, None).is_empty().then_some(metrics)
}

/// The use of CPUs in percent, if the metric is that. `side` is `target` or `current`.
fn utilization(metric: &Value, side: &str) -> Option<i64> {
    let is_of_processors = metric["type"] == "Resource" && metric["resource"]["name"] == "cpu";
    metric["resource"][side]["averageUtilization"].as_i64().filter(|_| is_of_processors)
}

fn of_processors(side: &str, value: Value) -> Value {
    json!({"type": "Resource", "resource": {"name": "cpu", side: value}})
}
