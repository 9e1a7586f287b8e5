//! Handlers that list, show and remove members, and that serve joining and removed members.

mod go_joiner;
pub(crate) mod internal;
pub(crate) mod other_side;
mod partner_recovery;
pub(crate) mod raft_transport;
mod removal_forwarding;
pub(crate) mod reset_and_address;

use std::time::Duration;

use axum::Extension;
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use http::{HeaderMap, HeaderName, HeaderValue, Method};
use microcluster_client::{
    ClusterSettings, ClusterSettingsUpdate, Empty, JoinRequest, JoinResponse, Member, MemberUpdate, RoleWish,
};

use self::removal_forwarding::{KEEP_ROWS, MaybeBegun, follow_leader};
use crate::api::context::RequestContext;
use crate::api::core_action::{
    APPROVERS, CONTROL_BODY_MAX, Chapter, FILTER_ERRORS, Route, RouteAccess, Success, TLS, VIEWERS, core_action,
    delete, get, patch, put,
};
use crate::api::envelope::{ApiResponse, EMPTY};
use crate::api::extract::{Body, BothBodies, Flags, PathName, StrictBody};
use crate::api::openapi::{Describe, Types};
use crate::api::route::{ListenerKind, Outcome};
use crate::error::{Error, Result};
use crate::membership::changes::{DeletionReport, Removal, RemoveError};
use crate::membership::filter::members_where;
use crate::membership::hooks::calls::{Confirmation, HookRejection};
use crate::membership::join::{Claim, ConfirmError, JoinerState, JoinerVersions};
use crate::membership::observation::trust::Membership;
use crate::membership::upgrade::Replica;
use crate::state::{Need, Order, State};
use crate::tasks::blocking;

/// The header of a removal that must not run a recovery. Unlike a parameter, members of earlier versions ignore it.
pub const NO_RECOVERY: HeaderName = HeaderName::from_static("microcluster-no-recovery");
/// How often a removal is tried on this member, and the pause in between.
const REMOVAL_ATTEMPTS: u32 = 10;
const REMOVAL_PAUSE: Duration = Duration::from_millis(50);

pub(crate) fn routes() -> Vec<Route> {
    Chapter::Cluster.routes([
        // A joiner looks up the owners of unknown certificates here.
        get("/core/1.0/cluster", "List the members", members_list)
            .need(Need::Member(Replica::Open))
            .without_quorum()
            .reserved()
            .groups(&[VIEWERS, APPROVERS])
            .callers(RouteAccess::Joiner)
            .details(
                "Includes each member's current `status`. The daemon probes all members concurrently, with a short \
                 timeout.",
            )
            .query(
                "filter",
                "A CEL expression, such as `member.labels['rack'] == 'a1'`. `member` has the fields of the response, \
                 plus `time_since_heartbeat`, measured from the member's reply to this request's probe.",
            )
            .fails_with(FILTER_ERRORS),
        get("/core/1.0/cluster/{name}", "Show one member", member_show)
            .need(Need::Member(Replica::Open))
            .groups(&[VIEWERS])
            .fails(404, "There is no member of that name."),
        patch("/core/1.0/cluster/{name}", "Change a member's labels", member_change)
            .groups(&[APPROVERS])
            .body_limit(CONTROL_BODY_MAX)
            .details("`null` removes a label. Omitted labels are unchanged.")
            .fails(400, "The member would have too many labels.")
            .fails(404, "There is no member of that name."),
        put("/core/1.0/cluster/{name}/role", "Set whether a member may vote and lead", member_role_set)
            .body_limit(CONTROL_BODY_MAX)
            .details("For the name of an unused join token, the setting applies to the member that joins with it.")
            .fails(404, "There is no member or join token of that name.")
            .fails(409, "No other member may vote."),
        delete("/core/1.0/cluster/{name}", "Remove a member", member_remove)
            .without_quorum()
            .leader_through(removal_forwarding::to_leader)
            .details(
                "Any member can be removed, including the leader and the member that receives the request. The \
                 removed daemon resets its cluster state and can join again. Without `force`, the removal waits for \
                 the member's requests up to its drain timeout, and the envelope's `warnings` name those that remain. \
                 On the control socket, the forced removal of a lost member from a cluster of two runs a recovery. \
                 For an absent machine in `core_machines`, the request only deletes its rows.",
            )
            .flag(
                "force",
                "`1` or `true`: remove the member even if it is unreachable or its hook `pre_remove` fails; the \
                 `warnings` then say so. An unreachable member resets its cluster state when it returns.",
            )
            .flag(
                "keep-rows",
                "`1` or `true`: keep the machine's row in `core_machines`, and the rows that refer to it. The \
                 application's constraints then cannot veto the removal.",
            )
            .query(
                "address",
                "The member's expected cluster address. If its address differs, the member is not removed.",
            )
            .flag(
                "delete-data",
                "`1` or `true`: the member deletes its database, and the cluster's backups in its default directory. \
                 The `warnings` name the copies that stay. Otherwise, or if the member is unreachable, it keeps the \
                 database in the directory `database.removed`.",
            )
            .returns(Success::of::<Empty>())
            .fails(400, "The `address` parameter is invalid or does not match the member's address.")
            .fails(404, "There is no member of that name.")
            .fails(409, "It is the only member, the remaining voters lack a majority, or its rows cannot be deleted.")
            .fails(428, "The removal needs a recovery, and the request has the header `Microcluster-No-Recovery`.")
            .fails(503, "The member is unreachable and `force` is not set, or other removals are still running.")
            .fails(504, "The removal was interrupted, and may still complete. Repeat the request."),
        put("/core/1.0/leader/{name}", "Transfer leadership to a voter", leader_set)
            .leader_only()
            .details("Returns when the member leads. Writes and linearizable reads wait during the transfer.")
            .fails(404, "There is no member of that name.")
            .fails(409, "The member is not a voter, never leads, or is outside the preferred failure domain.")
            .fails(503, "The member is unreachable, is behind, or cannot serve as the leader now."),
        get("/core/1.0/settings", "Show the cluster settings", settings_show).groups(&[VIEWERS]).details(
            "The target numbers of voters and stand-bys, which apply once the cluster has enough members, and the \
             preferred failure domain of the leader. All members share these settings.",
        ),
        patch("/core/1.0/settings", "Change the cluster settings", settings_change)
            .details("Omitted fields are unchanged. Returns the new settings. The leader reassigns roles immediately.")
            .fails(400, "The number of voters is even, or no member is in the failure domain `leader_domain`."),
        core_action(Method::POST, "/core/internal/cluster", joiner_admit)
            .callers(RouteAccess::Token)
            .leader_only()
            .body_limit(CONTROL_BODY_MAX),
        core_action(Method::POST, "/core/internal/cluster/{name}/confirm", joiner_confirm)
            .callers(RouteAccess::Token)
            .leader_only()
            .body_limit(CONTROL_BODY_MAX)
            .on(TLS),
        core_action(Method::POST, "/core/internal/cluster/{name}/drop", joiner_drop)
            .callers(RouteAccess::Token)
            .leader_only()
            .body_limit(CONTROL_BODY_MAX)
            .on(TLS),
        core_action(Method::PUT, "/core/internal/cluster/{name}", member_reset).on(TLS),
    ])
}

async fn members_list(state: State, flags: Flags) -> Result<MemberList> {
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

async fn member_show(state: State, PathName(name): PathName) -> Result<ApiResponse<Member>> {
    let node = state.node()?;
    let mut member = node.liveness.member(&name).await?;
    if member.is_none() {
        // The local replica may lack a new member.
        node.system_db.linearize().await?;
        member = node.liveness.member(&name).await?;
    }
    member.map(ApiResponse).ok_or_else(|| RemoveError::NotFound { name }.into())
}

/// Labels that are left out stay as they are.
async fn member_change(
    state: State,
    PathName(name): PathName,
    StrictBody(update): StrictBody<MemberUpdate>,
) -> Result<ApiResponse<Member>> {
    let node = state.node()?;
    node.update_labels(name.clone(), update).await?;
    // Before the response, so that `wait_for_job` covers the copy. The leader retries and reports a failure.
    node.membership.sync_machines().await.ok();
    member_show(state, PathName(name)).await
}

/// Whether the member may vote and lead.
async fn member_role_set(
    state: State,
    PathName(name): PathName,
    StrictBody(wish): StrictBody<RoleWish>,
) -> Result<ApiResponse<Empty>> {
    state.node()?.set_role(name, wish).await?;
    Ok(EMPTY)
}

/// The response to a removal. Its envelope has the warnings.
#[derive(serde::Serialize)]
struct Removed {
    #[serde(flatten)]
    envelope: microcluster_client::Envelope<Empty>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
}

fn removal_response(warnings: Vec<String>) -> Response {
    axum::Json(Removed { envelope: microcluster_client::Envelope::success(Empty {}), warnings }).into_response()
}

/// A leader that is being removed first transfers leadership, and the new leader removes it. With `force`, one of two
/// members can remove the other even without a quorum.
async fn member_remove(state: State, PathName(name): PathName, flags: Flags, mut request: Request) -> Result<Response> {
    let node = state.node()?;
    flags.reject_unknown(&["force", "delete-data", "keep-rows"], &["address", "id"])?;
    let (id, address) = (flags.number("id")?, flags.address("address")?);
    let (force, delete_data) = (flags.has("force"), flags.has("delete-data"));
    let keep_rows = flags.has("keep-rows") || request.headers().contains_key(KEEP_ROWS);
    let removal = Removal { name, id, address, force, delete_data, keep_rows };
    let is_on_socket = RequestContext::of(request.extensions())?.connection.listener == ListenerKind::Unix;
    for _ in 0..REMOVAL_ATTEMPTS {
        let maybe_begun = request.extensions().get::<MaybeBegun>().is_some();
        match node.membership.remove(&removal).await {
            Ok(warnings) => return Ok(removal_response(warnings)),
            // Allowed only on the control socket, because the cluster address is closed meanwhile.
            Err(RemoveError::LostPartner { id, .. }) if is_on_socket => {
                let may_recover = !request.headers().contains_key(NO_RECOVERY);
                return partner_recovery::remove(&state, &node, &removal, id, may_recover).await.map(removal_response);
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

async fn leader_set(state: State, PathName(name): PathName) -> Result<ApiResponse<Empty>> {
    crate::membership::leader_preference::make_leader(&state.node()?.local, name).await?;
    Ok(EMPTY)
}

async fn settings_show(state: State) -> Result<ApiResponse<ClusterSettings>> {
    let node = state.node()?;
    let mut settings = node.settings.get().await?;
    settings.name = node.settings.cluster_name().await?;
    Ok(ApiResponse(settings))
}

/// Missing fields stay as they are.
async fn settings_change(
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

/// A joiner asks for admission with its token. In the query: `answering` if it responds at its address already, `clock`
/// for its time, `sqlite` for its version of SQLite.
async fn joiner_admit(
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

/// An admitted joiner has its database open.
async fn joiner_confirm(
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

/// An admitted joiner gives up.
async fn joiner_drop(state: State, PathName(name): PathName, Body(claim): Body<Claim>) -> Result<ApiResponse<Empty>> {
    state.node()?.joins.drop_joiner(name, claim.member_id, claim.secret).await?;
    Ok(EMPTY)
}

/// Whether the caller's certificate belongs to a member. A member that was removed while it was down learns of its
/// removal here.
pub async fn membership_show(
    state: State,
    Extension(context): Extension<RequestContext>,
) -> Result<ApiResponse<Membership>> {
    let certificate =
        context.connection.certificate.ok_or_else(|| Error::forbidden("no client certificate was presented"))?;
    Ok(ApiResponse(state.node()?.trust_refresher.membership(certificate).await?))
}

/// This member was removed and forgets the cluster. Its database stays in `database.removed`, unless `?delete-data=1`
/// deletes it.
async fn member_reset(state: State, PathName(name): PathName, flags: Flags) -> Result<ApiResponse<DeletionReport>> {
    let node = state.node()?;
    let member_name = &node.name;
    if *member_name != name {
        return Err(Error::not_found(format!("this is the member {member_name}, not {name}")));
    }
    if flags.number("id")?.is_some_and(|id| id != node.id) {
        return Err(Error::not_found(format!("the member {member_name} has since rejoined with a different ID")));
    }
    let (dir, delete_data) = (state.dir().clone(), flags.has("delete-data"));
    let (report, cluster) = if delete_data { DeletionReport::prepare(&node.local).await? } else { Default::default() };
    let mark = move || match cluster {
        Some(cluster) => dir.mark_reset_deleting_backups(&cluster),
        None if delete_data => dir.mark_reset(),
        None => dir.mark_reset_keeping_database(),
    };
    // Recorded on disk before the response, so that the next start finishes the reset after a crash.
    blocking("reset marker", mark).await?.map_err(|e| Error::internal("cannot record the reset").caused_by(e))?;
    node.reached("reset decided");
    state.order(Order::Reset { force: flags.has("force") }).await?;
    Ok(ApiResponse(report))
}
