//! Disruption budgets, which limit evictions. Kubernetes' disruption controller computes their status.

use serde_json::{Value, json};

use super::delete::release;
use super::target::Target;
use crate::kind::selector::Selector;
use crate::kind::selector_string::label_text;
use crate::store::objects::Stored;
use crate::wire::api_error::{ApiError, Result};
use crate::wire::object::{is_deleting, items, map, name, set_condition, text, timestamp};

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
pub(super) async fn charge(pods: &Target, pod: &Value, is_dry_run: bool) -> Result<Disruption> {
    if is_deleting(pod) || ["Failed", "Pending", "Succeeded"].contains(&text(pod, "/status/phase")) {
        return Ok(Disruption::Free);
    }
    let budgets = Target::built_in(pods.store.clone().with_admission(None), BUDGETS, &pods.namespace)?;
    let Some((stored, budget)) = find(&budgets, pod, pods.features.is_graceful).await? else {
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
async fn find(budgets: &Target, pod: &Value, waits: bool) -> Result<Option<(Stored, Value)>> {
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
