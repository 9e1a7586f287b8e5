//! The pod subresources used by schedulers and `kubectl drain`: binding and eviction.

use microcluster::axum::http::StatusCode;
use serde_json::{Value, json};

use super::attempts::Attempts;
use super::decode::check_name;
use super::delete::{delete, delete_stored, release};
use super::pipeline::{Current, Origin, Pipeline};
use super::subresource::Subresource;
use super::target::Target;
use crate::kind::metadata_validation;
use crate::kind::selector::Selector;
use crate::kind::selector_string::label_text;
use crate::store::kinds::pods;
use crate::store::objects::Stored;
use crate::wire::api_error::{ApiError, Result};
use crate::wire::object::{is_deleting, items, map, name, set_condition, text, timestamp};
use crate::wire::request::{WriteParameters, delete_options};
use crate::wire::response::ApiResponse;
use crate::{Cause, FieldError};

/// Assigns a pod to the node that a `Binding` names.
pub(crate) async fn bind(
    target: &Target,
    name: &str,
    options: WriteParameters,
    binding: &Value,
) -> Result<ApiResponse> {
    let binding = &target.admit_part(("v1", "Binding"), name, None, binding, options.dry_run).await?;
    let (node, uid) = (text(binding, "/target/name"), text(binding, "/metadata/uid"));
    if node.is_empty() {
        let error = FieldError::new("target.name", Cause::Required, "Required value");
        return Err(ApiError::invalid(target.served.kind.content(name), vec![error]));
    }
    let mut attempts = Attempts::new(target, name);
    while attempts.next().await {
        let current = Current::read(target, name).await?;
        let conflict = |reason: String| Err(ApiError::conflict(target.subject(name), &format!("pod {name} {reason}")));
        match (text(&current.object, "/metadata/uid"), text(&current.object, "/spec/nodeName")) {
            (present, _) if !uid.is_empty() && uid != present => {
                return Err(ApiError::other_uid(target.subject(name), uid, present));
            }
            _ if is_deleting(&current.object) => {
                return conflict("is being deleted, cannot be assigned to a host".into());
            }
            (_, "") => {}
            (_, other) => return conflict(format!("is already assigned to node {other:?}")),
        }
        let mut new = current.object.clone();
        pods::assign(&mut new, node, target.store.now());
        // Webhooks pass facts about the node to the pod in this way.
        for field in ["annotations", "labels"] {
            for (key, value) in binding["metadata"][field].as_object().into_iter().flatten() {
                map(&mut new["metadata"], field).insert(key.clone(), value.clone());
            }
        }
        metadata_validation::normalize(&mut new)?;
        let (part, origin) = (Subresource::Binding, &Origin::Sent);
        let steps = Pipeline { target, part, options: &options, current: Some(&current), origin };
        if steps.run(new).await?.written().is_some() {
            return Ok(done());
        }
    }
    Err(ApiError::modified(target.subject(name)))
}

/// Deletes a pod with the options that an `Eviction` has, if its disruption budget allows that.
pub(crate) async fn evict(
    target: &Target,
    name: &str,
    options: WriteParameters,
    eviction: &Value,
) -> Result<ApiResponse> {
    check_name(eviction, name)?;
    let eviction = target.admit_part(("policy/v1", "Eviction"), name, None, eviction, options.dry_run).await?;
    let mut deletion = delete_options(&eviction["deleteOptions"])?;
    deletion.dry_run |= options.dry_run;
    deletion.is_eviction = true;
    let target = &Target { admitter: None, ..target.clone() };
    let mut attempts = Attempts::across_objects(target);
    while attempts.next().await {
        let Current { stored, object } = Current::read(target, name).await?;
        match charge_disruption_budget(target, &object, deletion.dry_run).await? {
            Disruption::Charged => return delete(target, name, &deletion).await.map(|_| done()),
            // That holds only for this version of the pod.
            Disruption::Free if delete_stored(target, &stored, &deletion).await?.is_some() => return Ok(done()),
            Disruption::Free | Disruption::Stale => {}
        }
    }
    Err(ApiError::too_many("the pod or its disruption budget keeps changing; try again"))
}

fn done() -> ApiResponse {
    let status = json!({"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success", "code": 201});
    ApiResponse { status: StatusCode::CREATED, ..ApiResponse::ok(status) }
}

// Disruption budgets, which limit evictions. Kubernetes' disruption controller computes their status.

const BUDGETS: &str = "poddisruptionbudgets.policy";
/// The most evictions that wait for the controller in the status of a budget.
const DISRUPTED_MAX: usize = 2000;

/// What an eviction means for the budget of the pod.
pub(super) enum Disruption {
    /// The pod has no budget, or does not count for it.
    Free,
    /// The budget now allows one disruption less.
    Charged,
    /// The budget has changed meanwhile.
    Stale,
}

/// Takes one disruption from the budget of a pod, or rejects its eviction in the words of Kubernetes.
async fn charge_disruption_budget(pods: &Target, pod: &Value, is_dry_run: bool) -> Result<Disruption> {
    if is_deleting(pod) || ["Failed", "Pending", "Succeeded"].contains(&text(pod, "/status/phase")) {
        return Ok(Disruption::Free);
    }
    let budgets = Target::built_in(pods.store.clone().with_admission(None), BUDGETS, &pods.namespace)?;
    let Some((stored, budget)) = find_disruption_budget(&budgets, pod, pods.features.is_graceful).await? else {
        return Ok(Disruption::Free);
    };
    let status = |field: &str| budget["status"][field].as_i64().unwrap_or_default();
    let (healthy, desired) = (status("currentHealthy"), status("desiredHealthy"));
    let is_ready = |condition: &Value| condition["type"] == "Ready" && condition["status"] == "True";
    let allows_unhealthy =
        budget["spec"]["unhealthyPodEvictionPolicy"] == "AlwaysAllow" || (desired > 0 && healthy >= desired);
    if allows_unhealthy && !items(&pod["status"]["conditions"]).iter().any(is_ready) {
        return Ok(Disruption::Free);
    }
    let rejected = |reason: &str, retry_after| {
        Err(ApiError::disruption_budget(&format!("The disruption budget {} {reason}", stored.name), retry_after))
    };
    let is_backlogged = budget["status"]["disruptedPods"].as_object().is_some_and(|pods| pods.len() > DISRUPTED_MAX);
    if is_backlogged || status("observedGeneration") < budget["metadata"]["generation"].as_i64().unwrap_or_default() {
        return rejected("is still being processed by the server.", Some(10));
    }
    if status("disruptionsAllowed") <= 0 {
        return rejected(&format!("needs {desired} healthy pods and has {healthy} currently"), None);
    }
    let (left, now) = (status("disruptionsAllowed") - 1, timestamp(pods.store.now()));
    let take = |budget: &mut Value| {
        map(budget, "status").insert("disruptionsAllowed".into(), left.into());
        map(&mut budget["status"], "disruptedPods").insert(name(pod).into(), now.as_str().into());
        if left == 0 {
            let condition = json!({
                "type": "DisruptionAllowed", "status": "False", "reason": "InsufficientPods", "message": "",
                "observedGeneration": status("observedGeneration"), "lastTransitionTime": now,
            });
            set_condition(budget, condition);
        }
    };
    Ok(if is_dry_run || release(&budgets, &stored, take).await? { Disruption::Charged } else { Disruption::Stale })
}

/// The budget that selects a pod. One that no controller has observed counts only if deletions wait for controllers:
/// a cluster without one could otherwise evict nothing.
async fn find_disruption_budget(budgets: &Target, pod: &Value, waits: bool) -> Result<Option<(Stored, Value)>> {
    let (mut found, mut after) = (None, None);
    loop {
        let page = budgets.page(&Selector::default(), after, None).await?;
        after = page.objects.last().map(Stored::key);
        for stored in page.objects {
            let budget = budgets.served.show(&stored)?;
            let selector =
                budget["spec"].get("selector").and_then(|given| Selector::parse(&label_text(given), "", &[]).ok());
            let counts = (waits || !budget["status"]["observedGeneration"].is_null())
                && selector.is_some_and(|selector| selector.accepts_labels(&pod["metadata"]["labels"]));
            if counts && found.replace((stored, budget)).is_some() {
                let message =
                    "This pod has more than one PodDisruptionBudget, which the eviction subresource does not support.";
                return Err(ApiError::internal(message));
            }
        }
        if !page.has_more {
            return Ok(found);
        }
    }
}
