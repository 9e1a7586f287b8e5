//! Namespace claims: a user requests a namespace, and an operator approves or rejects the request.

mod control;
mod decision;
mod kind;
mod quota;

use k8s_openapi::api::core::v1::Namespace;
use kube::api::{ListParams, ObjectList, ObjectMeta, PostParams};
use kube::core::TypeMeta;
use kube::{Api, ResourceExt};
use microcluster::State;
use microcluster::axum::Json;
use microcluster::axum::http::StatusCode;
use microcluster::axum::response::{IntoResponse, Response};
use microcluster_apiserver::{Change, Kube as _, Refused};
use serde_json::json;

use crate::page::page;
use crate::parameters::Parameters;
use crate::person::{Named, Person};
use crate::response::{ErrorResponse, Result, of_kube};

pub(crate) use control::{control, install_roles, new_user_role, role_ref, user};
pub use decision::{ClaimRow, Rejection};
pub(crate) use decision::{claim_approve, claim_reject, claims_list};
pub(crate) use kind::definition;
pub use kind::{ClaimPhase, ClaimSpec, ClaimStatus, NamespaceClaim, OWNER};

const KIND: &str = "namespaceclaims.claim.tmax.io";
/// The name of a claim becomes a label of its namespace.
const NAME_LENGTH_MAX: usize = 63;

/// GET `/namespaceClaim?userId=ann`: all claims with the right to list them; one's own with the right to get them.
pub(crate) async fn namespace_claims_list(state: State, person: Named, parameters: Parameters) -> Result<Response> {
    let sees_all = person.may("list", KIND, None);
    if !sees_all && !person.may("get", KIND, None) {
        let message = format!("{} may neither list nor get namespace claims", person.name());
        // The console shows the list that it gets, also with this status.
        let response = json!({"metadata": {}, "items": [], "message": message});
        return Ok((StatusCode::FORBIDDEN, Json(response)).into_response());
    }
    let selector = ListParams::default().labels(parameters.text("labelSelector").unwrap_or_default());
    let mut list: ObjectList<NamespaceClaim> = Api::all(state.kube()).list(&selector).await?;
    list.types = TypeMeta::list::<NamespaceClaim>();
    for claim in &mut list.items {
        claim.types = TypeMeta::resource::<NamespaceClaim>();
    }
    let list = page(list, &parameters, |claim| sees_all || claim.owner() == person.name())?;
    Ok(Json(list).into_response())
}

/// PUT `/namespaceClaim?namespace=shop`: whether the name can still be claimed. Changes nothing.
pub(crate) async fn namespace_claim_check(
    state: State,
    _person: Person,
    parameters: Parameters,
) -> Result<&'static str> {
    let name = parameters.text("namespace");
    let name =
        name.ok_or_else(|| ErrorResponse::bad_request("namespace is missing: name the namespace that you want"))?;
    check_free(&state, name).await?;
    Ok("Namespace Duplication verify Success")
}

/// Completes a new claim with its owner, keeps others from taking it over, and checks its limits.
pub(crate) async fn admit(mut change: Change<NamespaceClaim>) -> Result<Change<NamespaceClaim>, Refused> {
    let Some(claim) = &mut change.new else { return Ok(change) };
    let is_operator = change.user.is_in("admins") || change.user.is_in("system:masters");
    match &change.old {
        None => {
            if claim.name_any().len() > NAME_LENGTH_MAX {
                let message = format!("a claim name may have at most {NAME_LENGTH_MAX} characters");
                return Err(Refused::field("metadata.name", message));
            }
            if !is_operator || claim.owner().is_empty() {
                claim.annotations_mut().insert(OWNER.into(), change.user.name.clone());
            }
            let free = check_free(&change.state, &claim.resource_name).await;
            free.map_err(|error| Refused::field("resourceName", error.message()))?;
        }
        Some(old) if !is_operator && old.owner() != claim.owner() => {
            return Err(Refused::forbidden("only operators may give a claim to another owner"));
        }
        Some(old) if old.resource_name != claim.resource_name => {
            return Err(Refused::field("resourceName", "is immutable; create a new claim"));
        }
        Some(old) if quota::limits(old) == quota::limits(claim) => return Ok(change),
        Some(old) if !is_operator && old.phase() == ClaimPhase::Approved => {
            return Err(Refused::forbidden("only operators may change the limits of an approved claim"));
        }
        Some(_) => {}
    }
    if let Some(fault) = quota::fault(&change.state.kube(), claim).await.map_err(of_kube)? {
        return Err(Refused::field("spec.hard", fault));
    }
    Ok(change)
}

/// Whether a namespace of this name is possible, does not exist, and is in no other claim that can still become one.
async fn check_free(state: &State, name: &str) -> microcluster::Result<()> {
    let refused = microcluster::Error::bad_request;
    // The API server knows which names are possible and free.
    let dry_run = PostParams { dry_run: true, ..PostParams::default() };
    let metadata = ObjectMeta { name: Some(name.into()), ..ObjectMeta::default() };
    match Api::all(state.kube()).create(&dry_run, &Namespace { metadata, ..Namespace::default() }).await {
        Ok(_) => {}
        Err(kube::Error::Api(status)) if status.code < 500 => return Err(refused(status.message.clone())),
        Err(error) => return Err(of_kube(error)),
    }
    let claims: ObjectList<NamespaceClaim> =
        Api::all(state.kube()).list(&ListParams::default()).await.map_err(of_kube)?;
    let waits = |claim: &&NamespaceClaim| claim.resource_name == name && claim.waits();
    match claims.items.iter().find(waits) {
        Some(claim) => Err(refused(format!("the claim {} waits for a namespace {name} already", claim.name_any()))),
        None => Ok(()),
    }
}
