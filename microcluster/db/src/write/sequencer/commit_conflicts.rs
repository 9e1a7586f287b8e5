//! Commits a member's transactions, or rejects them as a conflict if it has lost the write lock.
//!
//! Safety does not depend on a clock. The sequencer proposes nothing while a lease is current, and accepts a member's
//! transactions only under the current lease. So they directly follow the state that they ran on. They also carry the
//! term of the lease, and every member rejects them in any other.

use super::lock_queue::GroupProposal;
use super::{NOT_LEADER, Sequencer};
use crate::entry::{Body, Failure, Outcomes, Request, Submission, SubmitError, Terms, TransactionGroup, WriteResponse};
use crate::state::ResponseSender;

impl Sequencer {
    pub(super) async fn commit(&self, group: TransactionGroup, is_flush: bool) -> Result<Outcomes, SubmitError> {
        let TransactionGroup { lease, mut requests, is_isolated, resent } = group;
        // From here on, dropping the lease releases the lock, except in a flush.
        let Some(lease) = (if is_flush { self.queue.current_lease(lease) } else { self.queue.take_lease(lease) })
        else {
            return if resent && !requests.is_empty() {
                self.decide(requests).await
            } else {
                Err(SubmitError::Conflict)
            };
        };
        if requests.is_empty() {
            let term = lease.term;
            drop(lease);
            self.consensus.read_index.on_leader().await?;
            return if self.consensus.term() == term { Ok(Outcomes::default()) } else { Err(SubmitError::Conflict) };
        }
        // The lock was granted for the cluster's own transactions, or before this leader diverged.
        if requests.iter().any(|request| self.shared.divergence.check(request.scope).is_err()) {
            return Err(SubmitError::Conflict);
        }
        requests.iter().try_for_each(|request| self.check_space(request.scope, &request.body))?;
        requests.iter_mut().for_each(|request| request.only_in_term = Some(lease.term));
        let (responders, receivers): (Vec<_>, Vec<_>) = requests.iter().map(|_| ResponseSender::channel()).unzip();
        lease.groups.try_send(GroupProposal { requests, responders, is_isolated }).map_err(|_| NOT_LEADER)?;
        outcomes(receivers.into_iter().map(|response| async { response.await.unwrap_or(Err(SubmitError::Lost)) })).await
    }

    /// Decides the outcome of a resent group through the log. Each request gets its first outcome if it has one.
    /// Otherwise a conflict is recorded, which also stops a copy that arrives later.
    async fn decide(&self, requests: Vec<Request>) -> Result<Outcomes, SubmitError> {
        let decide = |request| {
            let request = Request { body: Body::Rejected(Failure::Conflict), ..request };
            self.submit(
                Submission { resent: true, ..Submission::new(request) },
                Terms::anonymous(self.consensus.timings.request),
            )
        };
        outcomes(requests.into_iter().map(decide)).await
    }
}

async fn outcomes(
    responses: impl Iterator<Item = impl Future<Output = Result<WriteResponse, SubmitError>>>,
) -> Result<Outcomes, SubmitError> {
    let responses = futures_util::future::try_join_all(responses).await?;
    let index = responses.iter().map(|response| response.index).max().unwrap_or_default();
    Ok(Outcomes { index, outcomes: responses.into_iter().map(|response| response.outcome).collect() })
}
