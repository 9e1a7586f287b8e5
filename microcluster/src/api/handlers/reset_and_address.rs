//! Handlers that reset a daemon's cluster state, and change a member's address.

use axum::Extension;
use microcluster_client::{AddressRequest, Empty, ResetRequest};

use crate::api::context::RequestContext;
use crate::api::envelope::{ApiResponse, EMPTY};
use crate::api::extract::{Body, PathName};
use crate::cluster::dns::Advertised;
use crate::cluster::{DUPLICATE, Move, MoveError, Moved, Node};
use crate::error::{Error, Result};
use crate::state::{InitError, Lifecycle, OnRejection, State};
use crate::tasks::blocking;

/// POST `/core/control/reset`: this daemon forgets its cluster, without asking the other members. It responds before
/// the reset is done.
pub async fn daemon_reset(state: State, Body(request): Body<ResetRequest>) -> Result<ApiResponse<Empty>> {
    let node = match state.lifecycle() {
        Lifecycle::Uninitialised => return Ok(EMPTY),
        Lifecycle::Member(node) => node,
        Lifecycle::Initialising(_) => {
            return Err(Error::conflict(
                "this daemon is joining or being rebuilt; to cancel that, stop the daemon and run `microctl reset` \
                 again",
            ));
        }
        other => return Err(other.not_now().into()),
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
    state.reset(true).await?;
    Ok(EMPTY)
}

/// Rejects the reset of a member that has a quorum, because that is probably a mistake.
async fn check_not_needed(node: &Node) -> Result<()> {
    if !node.has_quorum().await {
        return Ok(());
    }
    let name = &node.name;
    let (_, members) = node.own_role().await?;
    Err(Error::conflict(match members {
        0 | 1 => format!("{name} is the only member of a working cluster; to reset it anyway, use --force"),
        _ => format!(
            "{name} is a member of a working cluster; remove it with `microctl cluster remove {name}`, which resets it \
             too. With --force it is only reset, and must be removed from the cluster afterwards"
        ),
    }))
}

/// POST `/core/control/address`: this member gets another cluster address.
pub async fn address_set(
    state: State,
    Body(AddressRequest { address, .. }): Body<AddressRequest>,
) -> Result<ApiResponse<Empty>> {
    let advertised = Advertised::of(&address, state.settings().listen, Some(state.node()?.address)).await;
    state.set_address(advertised.map_err(InitError::from)?, OnRejection::Revert).await?;
    Ok(EMPTY)
}

/// PUT `/core/internal/cluster/{name}/address`: a member reports its new address. Never forwarded, because the
/// certificate of the connection proves which member it is.
pub async fn member_moved(
    state: State,
    PathName(name): PathName,
    Extension(context): Extension<RequestContext>,
    Body(moved): Body<Move>,
) -> Result<ApiResponse<Moved>> {
    Ok(ApiResponse(state.node()?.membership.accept_move(name, context.connection.certificate, moved).await?))
}

impl From<MoveError> for Error {
    fn from(error: MoveError) -> Error {
        let message = error.to_string();
        match error {
            MoveError::NotItself { .. } => Error::forbidden(message),
            MoveError::Address(_) => Error::bad_request(message),
            MoveError::Unreachable { .. } => Error::conflict(message),
            MoveError::Duplicate { .. } => Error::new(DUPLICATE, message),
            MoveError::Database { source, .. } => source.into(),
        }
    }
}
