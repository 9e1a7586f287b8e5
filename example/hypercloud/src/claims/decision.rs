//! `/1.0/claims`: the routes behind `hypercloudctl claims`, with which operators approve and reject claims.

use kube::api::ListParams;
use kube::{Api, ResourceExt};
use microcluster::client::Empty;
use microcluster::schemars::{self, JsonSchema};
use microcluster::{Error, Json, OrNotFound, Path, Result, State};
use microcluster_apiserver::Kube as _;
use serde::{Deserialize, Serialize};

use super::KIND;
use super::control::set_status;
use super::kind::{ClaimPhase, NamespaceClaim};
use crate::person::Person;
use crate::response::{TRIES, of_kube, overtaken};

/// A claim as operators see it.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ClaimRow {
    /// The name of the claim.
    pub name: String,
    /// The requested namespace.
    pub namespace: String,
    /// The user who created the claim.
    pub owner: String,
    /// The status of the claim.
    pub status: String,
    /// The reason for the status.
    pub reason: String,
}

/// The request body for rejecting a claim.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Rejection {
    /// The reason shown to the owner.
    pub reason: String,
}

/// GET `/1.0/claims`
pub(crate) async fn claims_list(state: State, person: Person) -> Result<Json<Vec<ClaimRow>>> {
    check(&person, "list", KIND)?;
    let claims: Api<NamespaceClaim> = Api::all(state.kube());
    let claims = claims.list(&ListParams::default()).await.map_err(of_kube)?;
    let rows = claims.items.iter().map(|claim| {
        let status = claim.status.clone().unwrap_or_default();
        ClaimRow {
            name: claim.name_any(),
            namespace: claim.resource_name.clone(),
            owner: claim.owner().into(),
            status: serde_json::to_value(status.status)
                .ok()
                .and_then(|text| Some(text.as_str()?.into()))
                .unwrap_or_default(),
            reason: status.reason,
        }
    });
    Ok(Json(rows.collect()))
}

/// POST `/1.0/claims/{name}/approval`
pub(crate) async fn claim_approve(state: State, person: Person, Path(name): Path<String>) -> Result<Json<Empty>> {
    decide(&state, &person, &name, ClaimPhase::Approved, "an operator has approved it").await
}

/// POST `/1.0/claims/{name}/rejection`
pub(crate) async fn claim_reject(
    state: State,
    person: Person,
    Path(name): Path<String>,
    Json(rejection): Json<Rejection>,
) -> Result<Json<Empty>> {
    decide(&state, &person, &name, ClaimPhase::Rejected, &rejection.reason).await
}

/// Decides about a claim. Operators may change their minds until the namespace is there.
async fn decide(state: &State, person: &Person, name: &str, phase: ClaimPhase, reason: &str) -> Result<Json<Empty>> {
    check(person, "update", "namespaceclaims/status.claim.tmax.io")?;
    let client = state.kube();
    let claims: Api<NamespaceClaim> = Api::all(client.clone());
    for _ in 0..TRIES {
        let claim = claims.get_opt(name).await.map_err(of_kube)?.or_not_found("claim", name)?;
        match claim.phase() {
            now if now == phase => return Ok(Json(Empty {})),
            ClaimPhase::Approved | ClaimPhase::NamespaceDeleted => {
                let message =
                    format!("the claim {name} is already approved; delete the namespace {}", claim.resource_name);
                return Err(Error::conflict(message));
            }
            _ => {}
        }
        match set_status(&client, &claim, phase, reason, None).await {
            // The controller can note at this moment that the claim waits.
            Err(kube::Error::Api(status)) if status.is_conflict() => {}
            outcome => return outcome.map(|()| Json(Empty {})).map_err(of_kube),
        }
    }
    Err(overtaken(&format!("the claim {name}")))
}

fn check(person: &Person, verb: &str, resource: &str) -> Result<()> {
    match person.may(verb, resource, None) {
        true => Ok(()),
        false => Err(Error::forbidden(format!("{} may not {verb} {resource}", person.name()))),
    }
}
