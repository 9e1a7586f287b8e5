//! The pod subresources used by schedulers and `kubectl drain`: binding and eviction.

use microcluster::axum::http::StatusCode;
use serde_json::{Value, json};

use super::attempts::Attempts;
use super::decode::check_name;
use super::delete::{delete, delete_stored};
use super::disruption_budgets::{self, Disruption};
use super::pipeline::{Current, Origin, Pipeline};
use super::subresource::Subresource;
use super::target::Target;
use crate::kind::metadata_validation;
use crate::store::kinds::pods;
use crate::wire::api_error::{ApiError, Result};
use crate::wire::object::{is_deleting, map, text};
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
        match disruption_budgets::charge(target, &object, deletion.dry_run).await? {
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
