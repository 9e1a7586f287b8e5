//! Notices that a request fails here although it has succeeded in its first run, for example because this binary lacks
//! an SQL function. Clients have seen the first result, so this replica is the one that has diverged.

use super::skipping::{cluster_of, without_values};
use super::{Applier, ApplyError, RequestPosition};
use crate::entry::{Body, Error, Execution, Failure, LogEntries, Request};
use crate::state::divergence::Divergence;
use crate::state::execution::determinism::{lacks_read_name, unknown_name};

/// What an [`Applier`] does if a request fails that has succeeded in its first run. It does not apply to the entries
/// that an operator has allowed it to [skip](super::Skipping).
#[derive(Clone, Copy, Debug)]
pub(crate) enum OnDivergence {
    /// Fails before the request, because nothing would repair the result.
    Stop,
    /// Records the divergence and continues, so that the member keeps its vote until it is rebuilt.
    ///
    /// The exception is the only member of a cluster. It stops at an entry up to `inherited_until`, because an earlier
    /// process has logged that entry, and that process's binary can still apply it.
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

    /// Whether the request has just failed at a point that its first run has passed.
    pub(super) fn contradicts_first_run(&self, request: &Request, place: RequestPosition, failure: &Failure) -> bool {
        // A transaction's fence, and the checks after its last statement, run only when it is applied.
        let is_new_check = place.is_in_group() && (self.executor.has_run_all_statements() || failure.is_closed_fence());
        // Isolated SQL sees other counters on its new connection, so it may fail on all members alike. Only a missing
        // name then shows a divergence.
        let lacks_name = matches!(failure, Failure::Sql { message } if unknown_name(message).is_some());
        let contradicts = |execution: Execution| match execution.has_succeeded {
            true => (lacks_name || !execution.is_isolated) && !is_new_check,
            false => lacks_name && self.requires_all_names,
        };
        place.execution.is_some_and(contradicts) && !matches!(request.body.sql(), Body::Rejected(_))
    }

    /// Acts on a failure that contradicts the first run, after the rollback. Returns the request's outcome.
    pub(super) fn diverge(
        &mut self,
        place: RequestPosition,
        statement: Option<String>,
        failure: Failure,
    ) -> Result<Failure, ApplyError> {
        let (index, cause) = (place.log_id.index, Error::from(failure.clone()).to_string());
        let statement =
            statement.map_or_else(|| "the checks after its last statement".into(), |it| without_values(&it));
        let entry = || cluster_of(self.executor.engine()).map(|cluster| LogEntries::one(cluster, place.log_id));
        if !self.skipping.is_off() && self.skipping.allows(&entry()?) {
            // Up to 0.1.15, such a write failed on all members, and the rest of its group was logged again.
            let has_failed_everywhere = place.execution.is_some_and(|it| !it.has_succeeded) && lacks_read_name(&cause);
            self.skipping.note(index, statement, cause);
            return Ok(if has_failed_everywhere { failure } else { Failure::Diverged });
        }
        let is_only_correct_copy = self.divergence.is_none() && self.position.membership.nodes().count() == 1;
        let stops = match self.on_divergence {
            OnDivergence::Stop => true,
            OnDivergence::Record { inherited_until } => is_only_correct_copy && index <= inherited_until,
        };
        if stops {
            return Err(ApplyError::Diverged { index, entry: Box::new(entry()?), statement, cause });
        }
        if self.divergence.is_none() {
            let reason = format!("it could not repeat the write of log entry {index} ({cause})");
            self.set_divergence(Some(&Divergence { index, reason, failed_on: self.node_id }))?;
        }
        Ok(Failure::Diverged)
    }
}
