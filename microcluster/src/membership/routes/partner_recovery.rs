//! Removes the lost member of a cluster of two, which needs a recovery on the other one.

use http::StatusCode;

use crate::db::NodeId;
use crate::error::{Error, Result};
use crate::membership::changes::Removal;
use crate::node::Node;
use crate::repair::storage_probe::storage_fault;
use crate::state::{Order, State};

/// Recovers the cluster without the member `lost`, removes that member, and returns the warnings.
pub(super) async fn remove(
    state: &State,
    node: &Node,
    removal: &Removal,
    lost: NodeId,
    may_recover: bool,
) -> Result<Vec<String>> {
    let (name, survivor) = (&removal.name, &node.name);
    if let Some(other) = node.liveness.continuing_side(lost).await? {
        return Err(Error::conflict(format!(
            "{name} is not removed: the cluster continues with {} ({}) on the other side of a quorum recovery, and \
             this removal would start a second cluster; follow `microctl status`, or stop that daemon if it is a test \
             copy",
            other.name, other.address
        )));
    }
    // The member could neither stop nor say why.
    if let Some(fault) = storage_fault(node).await {
        let message = format!("this member cannot write to its disk: {fault}; free space, and try again");
        return Err(Error::new(StatusCode::INSUFFICIENT_STORAGE, message));
    }
    if !may_recover {
        let message = format!("{name} does not respond, so its removal needs a recovery on {survivor}");
        return Err(Error::new(StatusCode::PRECONDITION_REQUIRED, message));
    }
    let mut warnings = state.order(Order::ContinueWithout(lost)).await?;
    let removed = async { Ok::<_, Error>(state.node()?.membership.remove(removal).await?) }.await;
    warnings.extend(removed.map_err(|error| error.of(&format!("{}. The removal then failed", warnings.join(". "))))?);
    Ok(warnings)
}
