//! Explains why a request gets no new record, unless it repeats an earlier one.

use http::StatusCode;
use microcluster_client::OperationRecord;

use super::key::RecordedRequest;
use super::{limits, owner};
use crate::error::{Error, Result};
use crate::membership::tables::request_records::{KeyRecord, Obstacle};

impl RecordedRequest {
    /// Returns the earlier record if the obstacle is a record of the same request. Any other obstacle is an error.
    pub(super) async fn earlier(&self, obstacle: Obstacle) -> Result<KeyRecord> {
        Err(match obstacle {
            Obstacle::Known(known) => return self.check_repetition(&known).map(|()| known),
            Obstacle::Locked {
                holder: OperationRecord { id, lock, member, request, caller, started_at, .. },
                owner,
            } => {
                let is_own = owner == self.record.owner && owner != owner::ANONYMOUS;
                let is_visible = is_own || owner::sees_all(&self.context.caller());
                let details = if is_visible { format!(" ({request} from {caller})") } else { String::new() };
                Error::conflict(format!(
                    "the lock {:?} is held by operation {id}{details}, on {member} since {started_at}; try again when \
                     it has finished, or see `microctl operations`",
                    lock.unwrap_or_default()
                ))
            }
            Obstacle::Full(excess) => limits::rejection(&self.context.state, &self.record, excess).await?,
            Obstacle::Removed => Error::unavailable("this member is no longer in the cluster; use another member"),
        })
    }

    fn check_repetition(&self, known: &KeyRecord) -> Result<()> {
        let OperationRecord { id, request, member, .. } = &known.record;
        let is_own_run = || self.context.state.name().is_some_and(|name| name.as_str() == member);
        let message = if !known.digests.is_same_request(&self.record.digests) {
            format!(
                "an earlier request has used this Idempotency-Key: operation {id} ({request}), with another method, \
                 path, query or body. This request has not run. A new key may repeat the effect of the earlier one, so \
                 use it only for another request"
            )
        } else if self.key.is_for_each_member && !is_own_run() {
            format!(
                "an earlier request has used this Idempotency-Key on {member}: operation {id} ({request}). This call \
                 of a fan-out has not run; put the member's name into its key"
            )
        } else {
            return Ok(());
        };
        Err(Error::new(StatusCode::UNPROCESSABLE_ENTITY, message))
    }
}
