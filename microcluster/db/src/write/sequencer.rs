//! The leader's sequencer, which owns the cluster's write lock and makes all log entries.
//!
//! Members that want to run transactions, and the plain writes as a whole, take [fair](super::fairness) turns. A turn
//! starts once the leader has applied its whole log, and makes one entry, or one more for each flush.
//!
//! Only one entry with writes is uncommitted at a time, and the detection of rollbacks relies on that. A leader that
//! truncates several entries does not show a rollback, because elections and membership changes also leave several
//! uncommitted. Only a later write of the same leader proves that a write was committed.
//!
//! A group can be resent after a failover. The new leader has granted no lease for it, so it logs a conflict for each
//! of the group's requests. A request that was already applied keeps its first outcome. Any other can no longer be
//! applied, so its member runs the transaction again.

mod lock_queue;
mod task;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::disk_reserve::may_use_reserve;
use super::lock_metrics::LockMetrics;
use crate::entry::{
    Body, Failure, LockCall, LockReply, Outcomes, Request, Scope, Submission, SubmitError, Terms, TransactionGroup,
    WriteResponse,
};
use crate::raft::Consensus;
use crate::state::work_unit::TIMEOUT_MAX;
use crate::state::{Replica, ResponseSender, Writer};
use lock_queue::{GroupProposal, Queue, QueuedWrite};
use task::SequencerTask;

/// How many bytes of plain writes may wait or be in flight.
const BYTES_MAX: usize = 64 << 20;
/// This much of each write does not count, so that one client's large writes cannot keep small ones out.
const FREE_BYTES: usize = 4 << 10;
const NOT_LEADER: SubmitError = SubmitError::NotLeader { leader: None };

/// A handle on the sequencer's task.
#[derive(Clone)]
pub(crate) struct Sequencer {
    queue: Arc<Queue>,
    pub(super) consensus: Arc<Consensus>,
    shared: Arc<Replica>,
    /// How many more bytes of plain writes may wait or be in flight.
    bytes: Arc<Semaphore>,
    pub metrics: Arc<LockMetrics>,
}

impl Sequencer {
    /// The handle, and its task for the database to spawn.
    pub fn new(
        consensus: Arc<Consensus>,
        shared: Arc<Replica>,
        writer: Arc<Writer>,
        cancelled: CancellationToken,
    ) -> (Sequencer, impl Future<Output = ()> + Send) {
        let bytes = Arc::new(Semaphore::new(BYTES_MAX));
        let sequencer = Sequencer { queue: Arc::default(), consensus, shared, bytes, metrics: Arc::default() };
        let handle = sequencer.clone();
        let task = async move {
            cancelled.run_until_cancelled(SequencerTask::new(handle, writer).run()).await;
        };
        (sequencer, task)
    }

    /// Queues a plain write and waits until this member has applied it.
    pub async fn submit(&self, submission: Submission, terms: Terms) -> Result<WriteResponse, SubmitError> {
        let (reply, response) = ResponseSender::channel();
        self.enqueue(submission, terms, reply);
        response.await.unwrap_or(Err(SubmitError::Lost))
    }

    /// Queues a plain write, or rejects it through `reply`.
    pub(super) fn enqueue(&self, submission: Submission, terms: Terms, reply: ResponseSender) {
        match self.admit(&submission.request) {
            Ok(permit) => self.queue.push_write(QueuedWrite::new(submission, terms, reply, permit), || {
                (self.consensus.term(), self.shared.clock.now_ms())
            }),
            Err(error) => reply.send(Err(error)),
        }
    }

    /// Serves a call about the write lock. A lease expires when the caller's connection is `closed`.
    pub async fn lock(&self, call: LockCall, closed: Option<&CancellationToken>) -> Result<LockReply, SubmitError> {
        match call {
            LockCall::Acquire(retired) => match retired {},
            LockCall::Claim { origin, waiting, queue } => {
                self.check_leader()?;
                let grant = self.queue.push_member(origin, waiting, queue.min(TIMEOUT_MAX), closed.cloned())?;
                grant.await.unwrap_or(Err(NOT_LEADER))
            }
            LockCall::Amend { origin, waiting } => {
                self.queue.amend(origin, &waiting);
                Ok(LockReply::Done)
            }
            LockCall::Charge(usage) => {
                self.queue.charge(&usage);
                Ok(LockReply::Done)
            }
            LockCall::Renew { lease } => self.queue.renew(lease, self.consensus.reconfiguration.is_wanted()),
            LockCall::Release { lease } => {
                self.queue.take_lease(lease).map(|_| LockReply::Done).ok_or(SubmitError::Conflict)
            }
            LockCall::Commit(group) => self.commit(group, false).await.map(LockReply::Committed),
            LockCall::Flush(group) => self.commit(group, true).await.map(LockReply::Committed),
        }
    }

    /// How many plain writes wait for the lock.
    pub fn waiting(&self) -> usize {
        self.queue.waiting_writes()
    }

    /// Rejects the waiting plain writes with this tag.
    pub fn withdraw(&self, tag: u32) {
        self.queue.withdraw(tag);
    }

    /// How long a lease lasts without a renewal.
    pub fn lease_time(&self) -> Duration {
        self.consensus.timeouts.write_lock()
    }

    /// Has this member apply entries without delay for a while, because it calls the leader.
    pub fn note_call(&self) {
        self.consensus.group_apply.note_call(Instant::now());
    }

    /// Extends a timeout for a LAN by the distance to the leader and its quorum.
    pub fn extend(&self, timeout: Duration) -> Duration {
        self.consensus.timeouts.extend(timeout)
    }

    /// The permit is held until the request is applied, even if the caller stops waiting.
    fn admit(&self, request: &Request) -> Result<Option<OwnedSemaphorePermit>, SubmitError> {
        self.check_leader()?;
        self.check_space(request.scope, &request.write.body)?;
        let bytes = u32::try_from(request.size().saturating_sub(FREE_BYTES)).unwrap_or(u32::MAX);
        let permit = (bytes > 0).then(|| Arc::clone(&self.bytes).try_acquire_many_owned(bytes));
        permit.transpose().map_err(|_| SubmitError::Busy)
    }

    fn check_leader(&self) -> Result<(), SubmitError> {
        let status = self.consensus.status_watch.borrow();
        if !status.is_leader() || self.consensus.leadership.transferring.load(Ordering::Acquire) {
            return Err(NOT_LEADER);
        }
        if status.has_quorum { Ok(()) } else { Err(SubmitError::NoQuorum) }
    }

    fn check_space(&self, scope: Scope, body: &Body) -> Result<(), SubmitError> {
        let space = *self.shared.space.borrow();
        if space.accepts_writes() || may_use_reserve(scope, body, space) { Ok(()) } else { Err(SubmitError::NoRoom) }
    }
}

/// Commits a member's transactions, or rejects them as a conflict if it has lost the write lock.
///
/// Safety does not depend on a clock. The sequencer proposes nothing while a lease is current, and accepts a member's
/// transactions only under the current lease. So they directly follow the state that they ran on. They also carry the
/// term of the lease, and every member rejects them in any other.
impl Sequencer {
    async fn commit(&self, group: TransactionGroup, is_flush: bool) -> Result<Outcomes, SubmitError> {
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
        requests.iter().try_for_each(|request| self.check_space(request.scope, &request.write.body))?;
        requests.iter_mut().for_each(|request| request.only_in_term = Some(lease.term));
        let (responders, receivers): (Vec<_>, Vec<_>) = requests.iter().map(|_| ResponseSender::channel()).unzip();
        lease.groups.try_send(GroupProposal { requests, responders, is_isolated }).map_err(|_| NOT_LEADER)?;
        outcomes(receivers.into_iter().map(|response| async { response.await.unwrap_or(Err(SubmitError::Lost)) })).await
    }

    /// Decides the outcome of a resent group through the log. Each request gets its first outcome if it has one.
    /// Otherwise a conflict is recorded, which also stops a copy that arrives later.
    async fn decide(&self, requests: Vec<Request>) -> Result<Outcomes, SubmitError> {
        let decide = |request| {
            let request = Request { write: Failure::Conflict.into(), ..request };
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
