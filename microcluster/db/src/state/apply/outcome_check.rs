//! Notices that a request fails here although it has succeeded in its first run, for example because this binary lacks
//! an SQL function. Clients have seen the first result, so this replica is the one that has diverged.

use super::{Applier, ApplyError, RequestPosition};
use crate::entry::{Body, Error, Failure, Request};
use crate::state::divergence::Divergence;
use crate::state::execution::determinism::unknown_name;

/// What an [`Applier`] does with such a request.
#[derive(Clone, Copy, Debug)]
pub(crate) enum OnDivergence {
    /// Fails before the request, because nothing would repair the result.
    Stop,
    /// Records the divergence and continues, so that the member keeps its vote until it is rebuilt.
    ///
    /// The only member of a cluster stops instead at the entries up to `inherited_until`, which an earlier process has
    /// logged. The binary of that process can still apply them.
    Record { inherited_until: u64 },
}

impl Applier {
    pub fn divergence(&self) -> Option<&Divergence> {
        self.divergence.as_ref()
    }

    /// Replaces or removes the stored divergence, in a transaction of its own.
    pub fn set_divergence(&mut self, divergence: Option<&Divergence>) -> Result<(), ApplyError> {
        if self.divergence() == divergence {
            return Ok(());
        }
        self.discard_pending()?;
        self.executor.engine_execute("BEGIN IMMEDIATE", [])?;
        Divergence::store(self.executor.engine(), divergence)?;
        self.executor.commit()?;
        self.reopen()
    }

    /// Whether the first run of a request has passed the point at which it has just failed.
    pub(super) fn contradicts_first_run(&self, request: &Request, place: RequestPosition, failure: &Failure) -> bool {
        // A transaction's fence, and the checks after its last statement, run only when it is applied.
        let is_new_check = place.is_in_group() && (self.executor.has_run_all_statements() || failure.is_closed_fence());
        // Isolated SQL sees other counters on its new connection, so all members may fail alike, but not for a name.
        let lacks_name = matches!(failure, Failure::Sql { message } if unknown_name(message).is_some());
        place.execution.is_some_and(|execution| execution.has_succeeded && (lacks_name || !execution.is_isolated))
            && !matches!(request.body.sql(), Body::Rejected(_))
            && !is_new_check
    }

    /// Acts on a failure that contradicts the first run, after the rollback. Returns the request's outcome.
    pub(super) fn diverge(&mut self, index: u64, failure: Failure) -> Result<Failure, ApplyError> {
        let cause = Error::from(failure).to_string();
        let is_only_correct_copy = self.divergence.is_none() && self.position.membership.nodes().count() == 1;
        let stops = match self.on_divergence {
            OnDivergence::Stop => true,
            OnDivergence::Record { inherited_until } => is_only_correct_copy && index <= inherited_until,
        };
        if stops {
            return Err(ApplyError::Diverged { index, cause });
        }
        if self.divergence.is_none() {
            let reason = format!("it could not repeat the write of log entry {index} ({cause})");
            self.set_divergence(Some(&Divergence { index, reason, failed_on: self.node_id }))?;
        }
        Ok(Failure::Diverged)
    }
}
