//! Notices that a request fails here although it has succeeded in its first run, for example because this binary lacks
//! an SQL function. Clients have seen the first result, so this replica is the one that has diverged.
//!
//! Two kinds of failure are no such evidence, because they can happen on all members:
//!
//! - The commit, a transaction's fence and its final checks run only when the entry is applied.
//! - SQL that needs a new connection sees other counters there than in its first run. Such SQL shows a divergence only
//!   if it fails because a function or collation is missing.
//!
//! A checksum of the changed rows in each entry would not replace the comparison of replicas, because SQLite's hooks
//! miss some changes.

use super::skipping::{cluster_of, first_unrepeatable, without_values};
use super::{Applier, ApplyError, RequestPosition};
use crate::entry::{Body, Error, Execution, Failure, LogEntries, Request};
use crate::state::divergence::Divergence;
use crate::state::execution::determinism::{lacks_read_name, unknown_name};

/// What an [`Applier`] does if a request fails that has succeeded in its first run, unless it
/// [skips](super::Skipping) such requests.
#[derive(Clone, Copy, Debug)]
pub(crate) enum OnDivergence {
    /// Fails before the request, because nothing would repair the result.
    Stop,
    /// Records the divergence and continues, so that the member keeps its vote until it is rebuilt.
    ///
    /// The exception is an entry up to `inherited_until` on a replica that has not diverged yet, because an earlier
    /// process has logged that entry, and that process's binary can still apply it. The only member of a cluster then
    /// stops, and any other waits.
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
        place.execution.is_some_and(contradicts) && !matches!(request.write.body, Body::Rejected(_))
    }

    /// Acts on a failure that contradicts the first run, after the rollback. Returns the request's outcome.
    pub(super) fn diverge(
        &mut self,
        place: RequestPosition,
        statement: Option<String>,
        failure: Failure,
    ) -> Result<Failure, ApplyError> {
        let log_id = place.log_id;
        let index = log_id.index;
        let cause = Error::from(failure.clone()).to_string();
        let statement =
            statement.map_or_else(|| "the checks after its last statement".into(), |it| without_values(&it));
        let entry = || cluster_of(self.executor.engine()).map(|cluster| LogEntries::one(cluster, log_id));
        if let Some(skipping) = &mut self.skipping {
            // Up to 0.1.15, such a write failed on all members, and the rest of its group was logged again.
            let has_failed_everywhere = place.execution.is_some_and(|it| !it.has_succeeded) && lacks_read_name(&cause);
            skipping.skip(entry()?, log_id, statement, cause);
            return Ok(if has_failed_everywhere { failure } else { Failure::Diverged });
        }
        let is_inherited = match self.on_divergence {
            OnDivergence::Stop => false,
            OnDivergence::Record { inherited_until } => self.divergence.is_none() && index <= inherited_until,
        };
        let is_alone = self.position.membership.nodes().count() == 1;
        if matches!(self.on_divergence, OnDivergence::Stop) || is_inherited && is_alone {
            return Err(ApplyError::Diverged(Box::new(first_unrepeatable(entry()?, statement, cause))));
        }
        if is_inherited {
            return Err(ApplyError::Waits { log_id, statement, cause });
        }
        if self.divergence.is_none() {
            let reason = format!("it could not repeat the write of log entry {index} ({cause})");
            self.set_divergence(Some(&Divergence { index, reason, failed_on: self.node_id }))?;
        }
        Ok(Failure::Diverged)
    }
}
