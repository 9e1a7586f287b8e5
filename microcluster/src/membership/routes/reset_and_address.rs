//! Handlers that reset a daemon's cluster state, and change a member's address.

use std::time::Duration;

use axum::Extension;
use http::Method;
use microcluster_client::{AddressRequest, Empty, ResetRequest};

use crate::api::context::RequestContext;
use crate::api::core_action::{CONTROL_BODY_MAX, Chapter, Route, TLS, core_action, post};
use crate::api::envelope::{ApiResponse, EMPTY};
use crate::api::extract::{Body, PathName};
use crate::error::{Error, Fatal, Result};
use crate::membership::changes::{Move, Moved, QUEUE_TIMEOUT};
use crate::membership::local::dns::Advertised;
use crate::membership::upgrade::Replica;
use crate::node::Node;
use crate::state::{InitError, LifecycleError, Need, Order, State};
use crate::tasks::blocking;

/// How long the cluster may take to store a new address, apart from any wait in a queue. After that, the member returns
/// to its old address.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(20);

pub(crate) fn routes() -> Vec<Route> {
    Chapter::Control.routes([
        post("/core/control/reset", "Reset the daemon's cluster state", daemon_reset)
            .on_socket()
            .allowed_before_init()
            .body_limit(CONTROL_BODY_MAX)
            .details(
                "The daemon responds before the reset, and can be initialised again afterwards. The cluster is not \
                 notified, so also remove the member from it. The database is kept in `database.removed`.",
            )
            .fails(
                409,
                "The daemon is a member of a working cluster and `force` is not set, or a join or rebuild is in \
                 progress.",
            ),
        post("/core/control/address", "Change the member's cluster address", address_set)
            .need(Need::Member(Replica::Open))
            .on_socket()
            .body_limit(CONTROL_BODY_MAX)
            .details(
                "The daemon responds once the cluster has recorded the new address. The member's connections are \
                 closed during the change.",
            )
            .fails(400, "The address is invalid or does not resolve, or this machine does not have it.")
            .fails(
                409,
                "The address is in use, or the cluster cannot reach the member there. The member keeps its old \
                 address.",
            ),
        core_action(Method::PUT, "/core/internal/cluster/{name}/address", member_moved)
            .need(Need::Member(Replica::Open))
            .on(TLS)
            .body_limit(CONTROL_BODY_MAX),
    ])
}

/// This daemon forgets its cluster, without asking the other members. It responds before the reset is done.
async fn daemon_reset(state: State, Body(request): Body<ResetRequest>) -> Result<ApiResponse<Empty>> {
    let node = match state.member() {
        Ok(node) => node,
        Err(LifecycleError::Uninitialised) => return Ok(EMPTY),
        Err(LifecycleError::Initialising) => {
            return Err(Error::conflict(
                "this daemon is joining or being rebuilt; to cancel that, stop the daemon and run `microctl reset` \
                 again",
            ));
        }
        Err(other) => return Err(other.into()),
    };
    if !request.force {
        check_not_needed(&node).await?;
    }
    tracing::warn!(delete_data = request.delete_data, "resetting this member's cluster state at an operator's request");
    // Recorded on disk first, so that the next start finishes the reset after a crash.
    let dir = state.dir().clone();
    let mark = move || if request.delete_data { dir.mark_reset() } else { dir.mark_reset_keeping_database() };
    let unrecorded = |e| Error::internal("cannot record the reset").caused_by(e);
    blocking("reset marker", mark).await?.map_err(unrecorded)?;
    state.order(Order::Reset { force: true }).await?;
    Ok(EMPTY)
}

/// Rejects the reset of a member that has a quorum, because that is probably a mistake.
async fn check_not_needed(node: &Node) -> Result<()> {
    let (has_quorum, _) = node.probe_condition().await;
    if !has_quorum {
        return Ok(());
    }
    let name = &node.name;
    let (_, members) = node.own_role().await?;
    Err(Error::conflict(match members {
        0 | 1 => format!("{name} is the only member of a working cluster; to reset it anyway, use --force"),
        _ => format!(
            "{name} is a member of a working cluster; remove it with `microctl cluster remove {name}`, which resets it \
             too, and add --keep-rows if it will join again. With --force it is only reset, and must be removed from \
             the cluster afterwards"
        ),
    }))
}

/// This member gets another cluster address.
async fn address_set(
    state: State,
    Body(AddressRequest { address, .. }): Body<AddressRequest>,
) -> Result<ApiResponse<Empty>> {
    let before = state.node()?.advertised();
    let to = Advertised::of(&address, state.settings().listen, Some(before.address)).await;
    let to = to.map_err(Error::bad_request)?;
    state.order(Order::Move(to.clone())).await?;
    if to != before {
        confirm_or_revert(&state, before).await?;
    }
    Ok(EMPTY)
}

/// Moves back unless the cluster records the new address, because the operator may have mistyped it.
async fn confirm_or_revert(state: &State, before: Advertised) -> Result<(), InitError> {
    let node = state.member()?;
    let announced = node.config.wait_until_announced(ANNOUNCE_TIMEOUT, QUEUE_TIMEOUT);
    let announced = state.stopping().run_until_cancelled(announced).await.ok_or(InitError::Interrupted)?;
    let Err(reason) = announced else { return Ok(()) };
    let kept = InitError::address_kept(before.address, node.address, &reason);
    tracing::warn!(reason = %kept, "reverting this member to its old address");
    match state.order(Order::Move(before)).await {
        Ok(_) => Err(kept),
        Err(e @ (InitError::NotNow(_) | InitError::Interrupted)) => Err(e),
        Err(e) => {
            state.report(Order::Fail(Fatal::new("cannot revert this member to its old address").caused_by(e))).await;
            Err(InitError::Interrupted)
        }
    }
}

/// A member reports its new address. Never forwarded, because the certificate of the connection proves which member it
/// is.
async fn member_moved(
    state: State,
    PathName(name): PathName,
    Extension(context): Extension<RequestContext>,
    Body(moved): Body<Move>,
) -> Result<ApiResponse<Moved>> {
    Ok(ApiResponse(state.node()?.membership.accept_move(name, context.connection.certificate, moved).await?))
}
