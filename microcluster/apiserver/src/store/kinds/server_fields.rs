//! The fields of built-in kinds that the server sets after admission. No client owns them.
//!
//! This runs before validation, so any field can have any type.

use serde_json::{Value, json};
use time::OffsetDateTime;

use super::{compute_resources, namespaces, null_fields, services};
use crate::kind::crd::Kind;
use crate::wire::api_error::{ApiError, Result};
use crate::wire::object::{append, as_map, copy, items, map, name, provide, set_condition, text, timestamp};

/// The annotation that counts the changes of a daemon set's template. Its controller labels the pods with it.
pub(super) const TEMPLATE_GENERATION: &str = "deprecated.daemonset.template.generation";

/// Completes a new object, which has its name and its uid. `is_unlabelled` says that the client has sent no labels.
pub(crate) fn creation(kind: &Kind, object: &mut Value, now: OffsetDateTime, is_unlabelled: bool) {
    drop_unstored(kind, object);
    match kind.object_type().map_or("", |of| of.name) {
        "DaemonSet" => set_template_generation(object, template_generation(object).unwrap_or_default().max(1)),
        "Job" => {
            // A job without labels of its own has those of its pods.
            let labels = &object["metadata"]["labels"];
            let shares_labels = is_unlabelled && *labels == object["spec"]["template"]["metadata"]["labels"];
            select_pods_of_job(object, shares_labels);
        }
        "Namespace" => {
            namespaces::complete(object, None);
            namespaces::add_finalizer(object);
        }
        "PersistentVolume" => provide(object, &["status", "lastPhaseTransitionTime"], timestamp(now)),
        "PersistentVolumeClaim" => pair_data_sources(object, &Value::Null),
        "Pod" => {
            let labels = object["metadata"]["labels"].clone();
            kind.object_type().into_iter().for_each(|of| of.visit(object, &|_, term| merge_label_keys(term, &labels)));
            let class = compute_resources::quality_of_service(&object["spec"]);
            provide(object, &["status", "qosClass"], class);
            if !items(&object["spec"]["schedulingGates"]).is_empty() {
                let gated = json!({
                    "type": "PodScheduled", "status": "False", "reason": "SchedulingGated",
                    "message": "Scheduling is blocked due to non-empty scheduling gates",
                    "lastTransitionTime": timestamp(now),
                });
                set_condition(object, gated);
            }
        }
        _ => {}
    }
}

/// Completes a changed object. `subresource` is empty for the object itself.
pub(crate) fn update(kind: &Kind, object: &mut Value, old: &Value, subresource: &str) {
    drop_unstored(kind, object);
    match (kind.object_type().map_or("", |of| of.name), subresource) {
        // A manifest lacks the requester, so Kubernetes ignores the spec of an update instead of rejecting it.
        ("CertificateSigningRequest", _) => copy("spec", old, object),
        ("DaemonSet", _) => {
            let is_changed = object["spec"]["template"] != old["spec"]["template"];
            // An earlier release has not counted.
            match template_generation(old).or(is_changed.then_some(1)) {
                Some(generation) => set_template_generation(object, generation.saturating_add(is_changed.into())),
                None => remove_template_generation(object),
            }
        }
        ("Namespace", _) => namespaces::complete(object, Some(old)),
        // A claim that an earlier release has stored with only one of the two stays as it is.
        ("PersistentVolumeClaim", "")
            if old["spec"]["dataSource"].is_null() == old["spec"]["dataSourceRef"].is_null() =>
        {
            pair_data_sources(object, old);
        }
        ("Pod", "status") => provide(object, &["status", "qosClass"], old["status"]["qosClass"].clone()),
        ("Service", "") => services::carry_over(object, old),
        _ => {}
    }
}

/// Whether a change of the metadata starts a new generation. A deployment passes its annotations to its replica sets.
pub(crate) fn counts_metadata(kind: &Kind, new: &Value, old: &Value) -> bool {
    let field = match kind.object_type().map(|of| of.name) {
        Some("Deployment") => "annotations",
        Some("EndpointSlice") => "labels",
        _ => return false,
    };
    new["metadata"][field] != old["metadata"][field]
}

/// Rejects a counter that is no number, although the server replaces it.
pub(super) fn check_template_generation(set: &Value) -> Result<()> {
    match (set["metadata"]["annotations"].get(TEMPLATE_GENERATION), template_generation(set)) {
        (Some(_), None) => {
            Err(ApiError::bad_request(format!("the annotation {TEMPLATE_GENERATION} must be an integer")))
        }
        _ => Ok(()),
    }
}

/// Drops the values that get a manager, but are not stored.
fn drop_unstored(kind: &Kind, object: &mut Value) {
    for list in null_fields::empty_lists(kind, object) {
        as_map(object).remove(list);
    }
}

/// Adds a pod's own labels to the selector of an affinity term or a spread constraint, as far as that names their keys.
fn merge_label_keys(term: &mut Value, labels: &Value) {
    if !term["labelSelector"].is_object() {
        return;
    }
    for (list, operator) in [("matchLabelKeys", "In"), ("mismatchLabelKeys", "NotIn")] {
        let keys = term[list].clone();
        for (key, value) in items(&keys).iter().filter_map(|key| Some((key, labels.get(key.as_str()?)?))) {
            let requirement = json!({"key": key, "operator": operator, "values": [value]});
            append(&mut term["labelSelector"], "matchExpressions", requirement);
        }
    }
}

fn template_generation(set: &Value) -> Option<i64> {
    set["metadata"]["annotations"][TEMPLATE_GENERATION].as_str()?.parse().ok()
}

fn set_template_generation(set: &mut Value, generation: i64) {
    map(&mut set["metadata"], "annotations").insert(TEMPLATE_GENERATION.into(), generation.to_string().into());
}

fn remove_template_generation(set: &mut Value) {
    let annotations = map(&mut set["metadata"], "annotations");
    annotations.remove(TEMPLATE_GENERATION);
    if annotations.is_empty() {
        map(set, "metadata").remove("annotations");
    }
}

/// Labels the pods of a new job with its uid, and selects them by that, unless the job has a selector of its own.
fn select_pods_of_job(job: &mut Value, shares_labels: bool) {
    if job["spec"]["manualSelector"] == true {
        return;
    }
    let (name, uid) = (name(job).to_owned(), text(job, "/metadata/uid").to_owned());
    for prefix in ["", "batch.kubernetes.io/"] {
        for (label, value) in [("job-name", name.as_str()), ("controller-uid", uid.as_str())] {
            let label = format!("{prefix}{label}");
            provide(job, &["spec", "template", "metadata", "labels", &label], value);
            if shares_labels {
                provide(job, &["metadata", "labels", &label], value);
            }
        }
    }
    provide(job, &["spec", "selector", "matchLabels", "batch.kubernetes.io/controller-uid"], uid);
}

/// `dataSourceRef` is the newer form of `dataSource`, which alone can name only a claim or a snapshot.
fn pair_data_sources(claim: &mut Value, old: &Value) {
    let Some(spec) = claim.get_mut("spec") else { return };
    // Kubernetes drops a new reference with a namespace, because its feature gate is off.
    if !text(spec, "/dataSourceRef/namespace").is_empty() && old["spec"]["dataSourceRef"].is_null() {
        as_map(spec).remove("dataSourceRef");
    }
    let (source, reference) = (spec["dataSource"].clone(), spec["dataSourceRef"].clone());
    let is_known = matches!(
        (text(&source, "/apiGroup"), text(&source, "/kind")),
        ("", "PersistentVolumeClaim") | ("snapshot.storage.k8s.io", "VolumeSnapshot")
    );
    if reference.is_object() && reference["namespace"].is_null() {
        provide(spec, &["dataSource"], reference);
    } else if is_known {
        provide(spec, &["dataSourceRef"], source);
    } else if source.is_object() && reference.is_null() {
        as_map(spec).remove("dataSource");
    }
}
