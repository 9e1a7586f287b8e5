//! Handlers for heartbeats, hooks, votes and hints between members.

use axum::extract::{FromRequest, Path, Request};
use axum::response::{IntoResponse, Response};
use http::Method;
use microcluster_client::{Empty, HeartbeatInfo, Hook, MemberLocal};

use crate::api::caller::Notification;
use crate::api::core_action::{Chapter, Route, core_action};
use crate::api::envelope::{ApiResponse, EMPTY};
use crate::api::extract::{Body, Flags, PathName};
use crate::api::forwarding::leader_forwarding::{self, Outcome};
use crate::error::{Error, Result};
use crate::membership::changes::{Candidacy, Votes};
use crate::membership::hooks::calls::HookError;
use crate::membership::upgrade::Replica;
use crate::state::{Need, State};

pub(crate) fn routes() -> Vec<Route> {
    Chapter::Internal.routes([
        core_action(Method::POST, "/core/internal/heartbeat", heartbeat_run),
        core_action(Method::POST, "/core/internal/hooks/{hook}", hook_run).proxy_target(),
        core_action(Method::GET, "/core/internal/votes", candidacy_show).need(Need::Node(Replica::Open)).reserved(),
        core_action(Method::POST, "/core/internal/votes", votes_transfer).leader_only(),
        core_action(Method::POST, "/core/internal/disconnects/{id}", disconnect_signal).unlogged().attached(),
        core_action(Method::POST, "/core/internal/truststore", trust_nudge).need(Need::Member(Replica::Open)),
        core_action(Method::DELETE, "/core/internal/truststore/{name}", trust_nudge_removed)
            .need(Need::Member(Replica::Open)),
    ])
}

/// With `begin_round`, the leader runs a heartbeat round before the response. Otherwise a hint to read the member table
/// again.
async fn heartbeat_run(state: State, notification: Notification, request: Request) -> Result<Response> {
    let (head, body) = request.into_parts();
    let Body(info) = Body::<HeartbeatInfo>::from_request(Request::from_parts(head.clone(), body), &state).await?;
    let node = state.node()?;
    // Members of the first release forward a round to the leader as a notification.
    if info.begin_round && !notification.0 {
        let body = serde_json::to_vec(&info).map_err(|error| Error::internal(error.to_string()))?;
        if let Outcome::Responded(response) =
            leader_forwarding::to_leader(&state, Request::from_parts(head, body.into())).await?
        {
            node.wake_reconciler();
            return Ok(response);
        }
    }
    if info.begin_round {
        node.hooks.run_heartbeat().await?;
    }
    node.wake_reconciler();
    Ok(EMPTY.into_response())
}

/// Runs a hook of the application, with the arguments in the body. With `join`, the leader names the member that joins
/// or has left.
async fn hook_run(
    state: State,
    Path(hook): Path<String>,
    flags: Flags,
    request: Request,
) -> Result<ApiResponse<Empty>> {
    let hook = match hook.as_str() {
        "pre-remove" => Hook::PreRemove(Body::<_>::from_request(request, &state).await?.0),
        "post-remove" => Hook::PostRemove(Body::<_>::from_request(request, &state).await?.0),
        "on-new-member" => Hook::OnNewMember(Body::<_>::from_request(request, &state).await?.0),
        "on-daemon-config-update" => Hook::OnDaemonConfigUpdate(Body::<_>::from_request(request, &state).await?.0),
        _ => return Err(HookError::Unknown { hook }.into()),
    };
    state.node()?.hooks.run_here(hook, flags.number("join")?).await?;
    Ok(EMPTY)
}

/// Whether this member can take a vote. With `index`, it first waits for that entry. With `peers`, it pings those
/// members.
async fn candidacy_show(state: State, flags: Flags) -> Result<ApiResponse<Candidacy>> {
    let node = state.joined_node()?;
    let peers = flags.text("peers").unwrap_or_default();
    let peers = peers.split_terminator(',').map(str::parse).collect::<Result<_, _>>();
    let peers = peers.map_err(|_| Error::bad_request("query parameter peers is not a list of member IDs"))?;
    Ok(ApiResponse(node.membership.own_candidacy(flags.number("index")?, &peers).await))
}

/// The leader replaces the voters that are stopping.
async fn votes_transfer(state: State) -> Result<ApiResponse<Votes>> {
    Ok(ApiResponse(state.node()?.membership.replace_stopping_voters().await?))
}

/// The client of a request that the caller has forwarded has disconnected, or with `revoked=1` has lost its access.
async fn disconnect_signal(state: State, flags: Flags, Path(id): Path<String>) -> Result<ApiResponse<Empty>> {
    let is_running = id.parse().is_ok_and(|id| state.components().forwarded_clients.signal(id, flags.has("revoked")));
    is_running.then_some(EMPTY).ok_or_else(|| Error::not_found(format!("this member is not running the request {id}")))
}

/// A hint that there is a new member. The member table is authoritative.
async fn trust_nudge(state: State, Body(member): Body<MemberLocal>) -> Result<ApiResponse<Empty>> {
    state.node()?.trust_refresher.accept_introduction(member).await?;
    Ok(EMPTY)
}

/// A hint that a member was removed. The member table is authoritative.
async fn trust_nudge_removed(state: State, PathName(_name): PathName) -> Result<ApiResponse<Empty>> {
    state.node()?.wake_reconciler();
    Ok(EMPTY)
}
