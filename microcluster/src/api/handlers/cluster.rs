//! Handlers that list, show and remove members, and that serve joining and removed members.

pub(in crate::api) mod removal_forwarding;

use std::time::Duration;

use axum::Extension;
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use microcluster_client::{
    ClusterSettings, ClusterSettingsUpdate, Empty, JoinRequest, JoinResponse, Member, MemberUpdate, RoleWish,
    UpgradeReport, UpgradeRequest,
};

use self::removal_forwarding::{MaybeBegun, follow_leader};
use super::go_joiner;
use super::operations::add_running_requests;
use crate::api::ListenerKind;
use crate::api::caller::Caller;
use crate::api::context::RequestContext;
use crate::api::envelope::{ApiResponse, EMPTY};
use crate::api::extract::{Body, BothBodies, Flags, PathName, StrictBody};
use crate::api::openapi::{Describe, Types};
use crate::api::route::Outcome;
use crate::cluster::fleet::filter::members_where;
use crate::cluster::join::{Claim, JoinerVersions};
use crate::cluster::{ConfirmError, Confirmation, HookRejection, JoinerState, Membership, Node, Removal, RemoveError};
use crate::error::{Error, Result};
use crate::state::State;
use crate::tasks::blocking;

/// How often a removal is tried on this member, and the pause in between.
const REMOVAL_ATTEMPTS: u32 = 10;
const REMOVAL_PAUSE: Duration = Duration::from_millis(50);

/// GET `/core/1.0/cluster`, with `?filter=EXPRESSION` only some of the members.
pub async fn members_list(state: State, flags: Flags) -> Result<MemberList> {
    let node = state.node()?;
    let index = node.trust_refresher.list_header();
    let members = match flags.text("filter") {
        Some(filter) => members_where(&node, &node.liveness, filter).await?,
        None => node.liveness.members().await?,
    };
    Ok(MemberList { members, index })
}

/// The members, with the header that tells another member how new the list is.
pub struct MemberList {
    members: Vec<Member>,
    index: (HeaderName, HeaderValue),
}

impl IntoResponse for MemberList {
    fn into_response(self) -> Response {
        ([self.index], ApiResponse(self.members)).into_response()
    }
}

impl Describe for MemberList {
    fn describe_response(types: &mut Types) {
        ApiResponse::<Vec<Member>>::describe_response(types);
    }
}

/// GET `/core/1.0/cluster/{name}`
pub async fn member_show(state: State, PathName(name): PathName) -> Result<ApiResponse<Member>> {
    let node = state.node()?;
    let mut member = node.liveness.member(&name).await?;
    if member.is_none() {
        // The local replica may lack a new member.
        node.system_db.linearize().await?;
        member = node.liveness.member(&name).await?;
    }
    member.map(ApiResponse).ok_or_else(|| RemoveError::NotFound { name }.into())
}

/// PATCH `/core/1.0/cluster/{name}`: labels that are left out stay as they are.
pub async fn member_change(
    state: State,
    PathName(name): PathName,
    StrictBody(update): StrictBody<MemberUpdate>,
) -> Result<ApiResponse<Member>> {
    state.node()?.fleet.update_labels(name.clone(), update).await?;
    member_show(state, PathName(name)).await
}

/// PUT `/core/1.0/cluster/{name}/role`: whether the member may vote and lead.
pub async fn member_role_set(
    state: State,
    PathName(name): PathName,
    StrictBody(wish): StrictBody<RoleWish>,
) -> Result<ApiResponse<Empty>> {
    state.node()?.fleet.set_role(name, wish).await?;
    Ok(EMPTY)
}

/// The response to a removal. Its envelope names the requests that the removal has interrupted.
#[derive(serde::Serialize)]
struct Removed {
    #[serde(flatten)]
    envelope: microcluster_client::Envelope<Empty>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
}

/// DELETE `/core/1.0/cluster/{name}`. A leader that is being removed first transfers leadership, and the new leader
/// removes it. With `force`, one of two members can remove the other even without a quorum.
pub async fn member_remove(
    state: State,
    PathName(name): PathName,
    flags: Flags,
    mut request: Request,
) -> Result<Response> {
    let node = state.node()?;
    let (id, address) = (flags.number("id")?, flags.address("address")?);
    let (force, delete_data) = (flags.has("force"), flags.has("delete-data"));
    let removal = Removal { name, id, address, force, delete_data };
    let is_on_socket = RequestContext::of(request.extensions())?.connection.listener == ListenerKind::Unix;
    for _ in 0..REMOVAL_ATTEMPTS {
        let maybe_begun = request.extensions().get::<MaybeBegun>().is_some();
        match node.membership.remove(&removal).await {
            Ok(warnings) => {
                let envelope = microcluster_client::Envelope::success(Empty {});
                return Ok(axum::Json(Removed { envelope, warnings }).into_response());
            }
            // Allowed only on the control socket, because the cluster address is closed meanwhile.
            Err(RemoveError::LostPartner { id, .. }) if is_on_socket => {
                if let Some(other) = node.liveness.continuing_side(id).await? {
                    return Err(Error::conflict(format!(
                        "{} is not removed: the cluster continues with {} ({}) on the other side of a quorum recovery, \
                         and this removal would start a second cluster; follow `microctl status`, or stop that daemon \
                         if it is a test copy",
                        removal.name, other.name, other.address
                    )));
                }
                // The member could neither stop nor say why.
                if let Some(fault) = crate::backup::storage_fault(&node).await {
                    let message = format!("this member cannot write to its disk: {fault}; free space, and try again");
                    return Err(Error::new(StatusCode::INSUFFICIENT_STORAGE, message));
                }
                state.continue_alone(id).await?;
                state.node()?.membership.remove(&removal).await?;
                return Ok(EMPTY.into_response());
            }
            Err(RemoveError::Interrupted { .. }) => {}
            Err(RemoveError::Database { .. }) if maybe_begun => break,
            Err(e) => return Err(e.into()),
        }
        tokio::time::sleep(REMOVAL_PAUSE).await;
        match follow_leader(&node, request).await? {
            Outcome::Responded(response) => return Ok(response),
            Outcome::Here(again) => request = again,
        }
    }
    Err(RemoveError::Interrupted { name: removal.name }.into())
}

/// PUT `/core/1.0/leader/{name}`
pub async fn leader_set(state: State, PathName(name): PathName) -> Result<ApiResponse<Empty>> {
    crate::cluster::make_leader(&state.node()?.local, name).await?;
    Ok(EMPTY)
}

/// GET `/core/1.0/settings`
pub async fn settings_show(state: State) -> Result<ApiResponse<ClusterSettings>> {
    let node = state.node()?;
    let mut settings = node.settings.get().await?;
    settings.name = node.settings.cluster_name().await?;
    Ok(ApiResponse(settings))
}

/// PATCH `/core/1.0/settings`: missing fields stay as they are.
pub async fn settings_change(
    state: State,
    StrictBody(update): StrictBody<ClusterSettingsUpdate>,
) -> Result<ApiResponse<ClusterSettings>> {
    let node = state.node()?;
    let mut settings = node.settings.update(update).await?;
    if let Some(name) = update.name {
        node.settings.set_cluster_name(name).await?;
    }
    settings.name = node.settings.cluster_name().await?;
    Ok(ApiResponse(settings))
}

/// GET `/core/1.0/upgrade`
pub async fn upgrade_show(state: State, caller: Caller) -> Result<ApiResponse<UpgradeReport>> {
    let node = state.node()?;
    let mut report = node.upgrades.report().await?;
    if report.is_settled && report.error.is_none() {
        check_application(&mut report, &state, &node).await;
    }
    add_running_requests(&mut report, &node, &caller).await;
    Ok(ApiResponse(report))
}

/// A member has finished its step only once its application works, unless it has to wait for the others.
async fn check_application(report: &mut UpgradeReport, state: &State, node: &Node) {
    if node.upgrades.check_serving().is_err() {
        report.untested.push("the member waits for the others, so its member jobs have not run".to_owned());
        return;
    }
    let checks = state.components().health.failed_checks(state).await;
    state.components().member_jobs.add_unproven(report, node.upgrades.coming().is_some());
    let failures = checks.into_iter().map(|(name, reason)| format!("the readiness check {name:?} fails: {reason}"));
    report.application_problems.extend(failures);
    report.is_settled = report.application_problems.is_empty();
}

/// POST `/core/1.0/upgrade`: continues the upgrade without unresponsive members.
pub async fn upgrade_continue(
    state: State,
    caller: Caller,
    StrictBody(request): StrictBody<UpgradeRequest>,
) -> Result<ApiResponse<UpgradeReport>> {
    state.node()?.upgrades.skip_members(&request.without).await?;
    upgrade_show(state, caller).await
}

/// POST `/core/internal/cluster`: a joiner asks for admission with its token. In the query: `answering` if it responds
/// at its address already, `clock` for its time, `sqlite` for its version of SQLite.
pub async fn joiner_admit(
    state: State,
    headers: HeaderMap,
    flags: Flags,
    BothBodies(request, further): BothBodies<JoinRequest, JoinerVersions>,
) -> Result<ApiResponse<JoinResponse>> {
    go_joiner::reject(&state, &headers, &request.secret).await?;
    let joiner = JoinerState {
        answering: flags.has("answering"),
        clock_ms: flags.number("clock")?,
        sqlite: flags.number("sqlite")?,
        further,
    };
    Ok(ApiResponse(state.node()?.joins.admit(request, joiner).await?))
}

/// POST `/core/internal/cluster/{name}/confirm`: an admitted joiner has its database open.
pub async fn joiner_confirm(
    state: State,
    PathName(name): PathName,
    Body(claim): Body<Claim>,
) -> Result<ApiResponse<Confirmation>> {
    match state.node()?.joins.confirm(name, claim).await {
        Ok(()) => Ok(ApiResponse(Confirmation::default())),
        // Respond with success, because the joiner retries after an error, and here it must undo its join instead.
        Err(ConfirmError::Hook { hook, .. }) => {
            let refused = Error::from(hook);
            let (code, message) = (refused.status().as_u16(), refused.message().to_owned());
            Ok(ApiResponse(Confirmation { refused: Some(HookRejection { code, message }) }))
        }
        Err(e) => Err(e.into()),
    }
}

/// POST `/core/internal/cluster/{name}/drop`: an admitted joiner gives up.
pub async fn joiner_drop(
    state: State,
    PathName(name): PathName,
    Body(claim): Body<Claim>,
) -> Result<ApiResponse<Empty>> {
    state.node()?.joins.drop_joiner(name, claim.member_id, claim.secret).await?;
    Ok(EMPTY)
}

/// GET `/core/internal/membership`: whether the caller's certificate belongs to a member. A member that was removed
/// while it was down learns of its removal here.
pub async fn membership_show(
    state: State,
    Extension(context): Extension<RequestContext>,
) -> Result<ApiResponse<Membership>> {
    let certificate =
        context.connection.certificate.ok_or_else(|| Error::forbidden("no client certificate was presented"))?;
    Ok(ApiResponse(state.node()?.trust_refresher.membership(certificate).await?))
}

/// PUT `/core/internal/cluster/{name}`: this member was removed and forgets the cluster. Its database stays in
/// `database.removed`, unless `?delete-data=1` deletes it.
pub async fn member_reset(state: State, PathName(name): PathName, flags: Flags) -> Result<ApiResponse<Empty>> {
    let node = state.node()?;
    let member_name = &node.name;
    if *member_name != name {
        return Err(Error::not_found(format!("this is the member {member_name}, not {name}")));
    }
    if flags.number("id")?.is_some_and(|id| id != node.id) {
        return Err(Error::not_found(format!("the member {member_name} has since rejoined with a different ID")));
    }
    // Recorded on disk before the response, so that the next start finishes the reset after a crash.
    let (dir, delete_data) = (state.dir().clone(), flags.has("delete-data"));
    blocking("reset marker", move || if delete_data { dir.mark_reset() } else { dir.mark_reset_keeping_database() })
        .await?
        .map_err(|e| Error::internal("cannot record the reset").caused_by(e))?;
    node.reached("reset decided");
    state.reset(flags.has("force")).await?;
    Ok(EMPTY)
}
