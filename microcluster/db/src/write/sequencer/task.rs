//! The sequencer's task: serves one turn after the other, with one log entry in flight at a time.
//!
//! If no other write is waiting or expected, a caller passes its write to the writer thread without waking this task.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::{Either, ready};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, Interval, MissedTickBehavior};

use super::lock_queue::{BATCH_REQUESTS_MAX, GroupProposal, Lease, Member, Queue, QueuedWrite, Turn};
use super::{NOT_LEADER, Sequencer};
use crate::entry::{
    Batch, Claimant, Command, Execution, LockGrant, LockReply, PostcardWriteError, Request, RequestId, Shares,
    SubmitError,
};
use crate::raft::{GroupCommit, Status};
use crate::state::{BATCH_TIME_MAX, Candidate, Executed, Level, ResponseSender, Writer, WriterError};
use crate::support::errors::chain;
use crate::write::durations::{CATCH_UP_MAX, LONG_TURN, QUEUE_CHECK_INTERVAL};
use crate::write::fairness::add_usage;

pub(super) struct SequencerTask {
    sequencer: Sequencer,
    writer: Arc<Writer>,
    status: watch::Receiver<Status>,
    checks: Interval,
    group_commit: GroupCommit,
    /// The term in which this member is known to have applied every request in its log.
    caught_up_term: Option<u64>,
    /// When the followers should have applied the last long write.
    caught_up_at: Instant,
}

/// What the sequencer waits for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Awaiting {
    /// A statement or a transaction, which has a deadline of its own.
    Sql,
    /// Raft. If that takes long, the cluster cannot commit.
    Raft,
}

impl SequencerTask {
    pub fn new(sequencer: Sequencer, writer: Arc<Writer>) -> SequencerTask {
        let mut checks = tokio::time::interval(QUEUE_CHECK_INTERVAL);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let status = sequencer.consensus.status_watch.clone();
        let group_commit = GroupCommit::new();
        SequencerTask {
            sequencer,
            writer,
            status,
            checks,
            group_commit,
            caught_up_term: None,
            caught_up_at: Instant::now(),
        }
    }

    pub async fn run(mut self) {
        let queue = Arc::clone(&self.sequencer.queue);
        loop {
            if self.serve_next(&queue).await.is_none() {
                // The callers send the same requests to the next leader.
                self.caught_up_term = None;
                self.sequencer.shared.waiters.close();
                queue.expire_lease(Duration::ZERO);
                queue.reject(|_, _| Some(NOT_LEADER));
            }
        }
    }

    /// Waits for the next turn, and serves it. Meanwhile, the caller of a lone write may pass it to the writer thread
    /// itself, which saves a thread switch. Only this task proposes entries.
    ///
    /// This and the following methods return `None` if this member is no longer the leader.
    async fn serve_next(&mut self, queue: &Queue) -> Option<()> {
        if let Some(term) = self.caught_up_term.filter(|_| !self.group_commit.expects_several())
            && let Some((execution, executed)) = self.writer.reserve_execution((term, self.sequencer.consensus.node_id))
        {
            queue.offer_turn(execution);
            let mut executed = pin!(executed);
            let result = tokio::select! {
                biased;
                result = &mut executed => Some(result),
                () = queue.wait() => None,
            };
            if let Some(write) = queue.end_offer() {
                let started = write.queued_at;
                let executed = result.map_or(Either::Left(executed), |result| Either::Right(ready(result)));
                self.log_executed(term, [write].into(), started, executed).await?;
                self.note_served(1, started);
                queue.end_writes_turn();
                return Some(());
            }
        } else {
            queue.wait().await;
        }
        self.serve_queued(queue).await
    }

    async fn serve_queued(&mut self, queue: &Queue) -> Option<()> {
        // Another entry would renew the lease whose end a leadership transfer is waiting for.
        let is_leaving = self.sequencer.consensus.leadership.transferring.load(Ordering::Acquire);
        let term = if is_leaving { None } else { self.catch_up().await };
        match (term, queue.next_turn()) {
            (_, None) => Some(()),
            (term, Some(Turn::Writes)) => {
                let served = match term {
                    Some(term) => self.serve_writes(term).await,
                    None => None,
                };
                queue.end_writes_turn();
                served
            }
            (Some(term), Some(Turn::Member(member))) => {
                let (started, is_cluster) = (Instant::now(), member.claimants.contains(&Claimant::Cluster));
                let served = self.serve_member(term, member).await;
                self.sequencer.metrics.turns.observe(started.elapsed().as_secs_f64());
                // Members report only long turns, but the cluster has to give up its priority after each.
                if is_cluster {
                    queue.charge(&[(Claimant::Cluster, started.elapsed().min(BATCH_TIME_MAX))]);
                }
                served
            }
            (None, Some(Turn::Member(_))) => None,
        }
    }

    /// Waits until this leader has applied the entries that this task did not propose, and returns its term.
    async fn catch_up(&mut self) -> Option<u64> {
        if self.caught_up_term != Some(self.sequencer.consensus.term()) {
            let (consensus, mut applied) =
                (self.sequencer.consensus.clone(), self.sequencer.shared.applied.subscribe());
            let (term, last_index) = self.wait(Awaiting::Raft, consensus.term_and_last_index()).await??;
            let caught_up = async { applied.wait_for(|applied| *applied >= last_index).await.is_ok() };
            self.wait(Awaiting::Raft, caught_up).await?.then_some(())?;
            self.caught_up_term = Some(term);
        }
        self.caught_up_term
    }

    /// Grants the lock to a member, and logs its transactions.
    async fn serve_member(&mut self, term: u64, member: Member) -> Option<()> {
        let Sequencer { consensus, queue, shared, .. } = self.sequencer.clone();
        let mut handover = self.wait(Awaiting::Raft, consensus.reconfiguration.lock()).await?;
        if handover.has_pending_entry {
            self.caught_up_term = None;
            self.catch_up().await.filter(|current| *current == term)?;
            handover.has_pending_entry = false;
        }
        // The application's transactions wait for a leader with correct rows. The repair needs the cluster's own.
        let is_client = |claimant: &Claimant| matches!(claimant, Claimant::Client(_));
        if shared.divergence.is_withdrawn()
            && member.claimants.iter().any(is_client)
            && !member.claimants.contains(&Claimant::Cluster)
        {
            drop(member.grant.send(Err(NOT_LEADER)));
            return Some(());
        }
        // A flush and its retry can be waiting.
        let (id, (groups, mut committed)) = (rand::random(), mpsc::channel(2));
        debug_assert!(self.caught_up_term == Some(term), "the lock is granted on a state with all earlier entries");
        queue.grant(Lease { id, term, renewed_at: Instant::now(), groups });
        let mut index = *shared.applied.borrow();
        let (grant, catch_up) = (LockGrant { lease: id, index }, self.caught_up_at - Instant::now());
        let reply = LockReply::Claimed(grant, Shares { yielding: queue.yielding(&member.claimants), catch_up });
        if member.grant.send(Ok(reply)).is_err() {
            queue.take_lease(id);
        }
        loop {
            let next = async {
                if let Some(closed) = &member.closed {
                    if let Some(group) = closed.run_until_cancelled(committed.recv()).await {
                        return group;
                    }
                    queue.take_lease(id);
                }
                committed.recv().await
            };
            let Some(GroupProposal { requests, responders, is_isolated }) = self.wait(Awaiting::Sql, next).await?
            else {
                return Some(());
            };
            assert!(
                *shared.applied.borrow() == index || consensus.term() != term,
                "a group directly follows the state that it ran on"
            );
            debug_assert!(requests.len() == responders.len(), "each transaction of a group has one caller");
            queue.return_overtaken(requests.iter().map(|request| request.id));
            self.sequencer.metrics.requests_per_commit.observe(requests.len() as f64);
            let callers = ids(&requests).into_iter().zip(responders);
            // Until the conversion, the version that has written the cluster may still have to apply the entry.
            let has_succeeded = shared.has_version(Level::FLOOR);
            let command = Batch { requests }.encode_executed(Execution { is_group: true, is_isolated, has_succeeded });
            self.replicate(encoded(command)?, callers).await?;
            index += 1;
        }
    }

    /// Makes one entry of the waiting plain writes.
    async fn serve_writes(&mut self, term: u64) -> Option<()> {
        let queue = Arc::clone(&self.sequencer.queue);
        self.group_commit.wait(|| queue.waiting_writes(), |count| queue.gather_writes(count)).await;
        let mut writes = queue.take_writes();
        let Some(first) = writes.front() else { return Some(()) };
        let (count, is_sql) = (writes.len(), !first.submission.request.write.body.is_alone());
        let (time_ms, started) = (self.sequencer.shared.clock.now_ms(), Instant::now());
        writes.iter_mut().for_each(|write| write.stamp(time_ms));
        if is_sql {
            let (writer, leader) = (Arc::clone(&self.writer), (term, self.sequencer.consensus.node_id));
            let executed = writer.execute(writes.iter_mut().map(QueuedWrite::take_candidate).collect(), leader);
            self.log_executed(term, writes, started, executed).await?;
        } else {
            self.log_alone(writes).await?;
        }
        self.note_served(count, started);
        Some(())
    }

    /// Notes a turn with `count` plain writes.
    fn note_served(&mut self, count: usize, started: Instant) {
        self.group_commit.sent(started);
        self.sequencer.metrics.turns.observe(started.elapsed().as_secs_f64());
        // After a full batch, more requests are ready, so the next one need not wait.
        let expected = if count < BATCH_REQUESTS_MAX { count + self.sequencer.waiting() } else { 0 };
        self.group_commit.done(expected.min(BATCH_REQUESTS_MAX), Instant::now());
    }

    /// Logs the writes once the writer thread has executed them.
    async fn log_executed(
        &mut self,
        term: u64,
        mut writes: VecDeque<QueuedWrite>,
        started: Instant,
        executed: impl Future<Output = Result<Executed, WriterError>>,
    ) -> Option<()> {
        let (command, unexecuted) = match self.wait(Awaiting::Sql, executed).await {
            // In a later term, the entry might not follow the state that it ran on.
            Some(Ok(executed)) if self.sequencer.consensus.term() == term => executed,
            failed => {
                if let Some(Err(error)) = failed
                    && !matches!(error, WriterError::Diverged)
                {
                    tracing::warn!(error = %chain(&error), "the leader cannot execute writes");
                }
                writes.into_iter().for_each(|write| write.fail(NOT_LEADER));
                return None;
            }
        };
        debug_assert!(unexecuted.len() < writes.len(), "each turn executes at least one write");
        let mut later = writes.split_off(writes.len() - unexecuted.len());
        for (write, Candidate { request, client, preconditions, .. }) in later.iter_mut().zip(unexecuted) {
            (write.submission.request, write.terms.client, write.terms.preconditions) =
                (request, client, preconditions);
        }
        self.sequencer.queue.put_back(later);
        let (time, metrics) = (started.elapsed(), &self.sequencer.metrics);
        metrics.requests_per_commit.observe(writes.len() as f64);
        writes.iter().for_each(|write| metrics.waits.observe((started - write.queued_at).as_secs_f64()));
        // The permits stay in `writes` until the entry is applied.
        self.replicate(command, writes.iter_mut().filter_map(QueuedWrite::take_caller)).await?;
        self.sequencer.queue.return_overtaken(writes.iter().map(|write| write.submission.request.id));
        self.sequencer.queue.charge(&usage(&writes, time));
        if (LONG_TURN..CATCH_UP_MAX).contains(&time) {
            self.caught_up_at = Instant::now() + time * 2;
        }
        Some(())
    }

    /// Logs a mark or a restore. It has no SQL that could run first.
    async fn log_alone(&mut self, mut writes: VecDeque<QueuedWrite>) -> Option<()> {
        debug_assert!(writes.len() == 1, "a mark or a restore has an entry of its own");
        let requests = writes.iter().map(|write| write.submission.request.clone()).collect();
        self.replicate(encoded(Batch { requests }.encode())?, writes.iter_mut().filter_map(QueuedWrite::take_caller))
            .await
    }

    /// Proposes an entry, and returns once it is applied. The writer thread responds to the callers.
    ///
    /// Members conclude from a write in their log that the previous one of its leader is committed. Two writes in
    /// flight would make an ordinary election look like a rollback.
    async fn replicate(
        &mut self,
        command: Command,
        callers: impl IntoIterator<Item = (RequestId, ResponseSender)>,
    ) -> Option<()> {
        self.sequencer.shared.waiters.register(callers);
        let applied = self.sequencer.consensus.propose(command).await?;
        self.wait(Awaiting::Raft, applied).await?.map(drop)
    }

    /// Waits for `work`, and meanwhile enforces the deadlines of the lease and the queue.
    async fn wait<T>(&mut self, awaiting: Awaiting, work: impl Future<Output = T>) -> Option<T> {
        let SequencerTask { sequencer: Sequencer { queue, consensus, shared, .. }, status, checks, .. } = self;
        let (mut work, mut progress_at) = (pin!(work), Instant::now());
        loop {
            tokio::select! {
                biased;
                done = &mut work => return Some(done),
                // A deposed leader may not learn for long what has become of its entry.
                _ = status.wait_for(|status| !status.is_leader()) => return None,
                // A leader that was stalled could not receive renewals, so that time does not count.
                due_at = checks.tick() => queue.extend_lease(due_at.elapsed()),
            }
            if queue.expire_lease(consensus.timeouts.write_lock()) {
                tracing::warn!(
                    "the member that holds the write lock has not renewed it; its transactions are rolled back"
                );
            }
            let is_applying = shared.activity.is_applying() && !shared.has_shortage();
            if awaiting == Awaiting::Sql || is_applying || consensus.awaits_long_write() {
                progress_at = Instant::now();
            }
            let (stalled, limit) = (progress_at.elapsed(), consensus.timings.request);
            if stalled >= limit {
                shared.waiters.close();
            }
            let has_quorum = status.borrow().has_quorum;
            queue.reject(|waited, timeout| match !has_quorum || waited.min(stalled) >= limit {
                true => Some(SubmitError::NoQuorum),
                false => (waited >= timeout).then_some(SubmitError::Busy),
            });
        }
    }
}

impl Drop for SequencerTask {
    fn drop(&mut self) {
        self.sequencer.queue.close();
        self.sequencer.shared.waiters.close();
    }
}

/// Divides the execution time of a batch. No write starts after [`BATCH_TIME_MAX`], so the rest is the last one's.
fn usage(writes: &VecDeque<QueuedWrite>, time: Duration) -> Vec<(Claimant, Duration)> {
    let (mut usage, shared) = (Vec::new(), time.min(BATCH_TIME_MAX));
    if let Some(last) = writes.back() {
        let each = shared / writes.len() as u32;
        writes.iter().for_each(|write| add_usage(&mut usage, write.terms.claimant, each));
        add_usage(&mut usage, last.terms.claimant, time - shared);
    }
    usage
}

fn ids(requests: &[Request]) -> Vec<RequestId> {
    requests.iter().map(|request| request.id).collect()
}

fn encoded(command: Result<Command, PostcardWriteError>) -> Option<Command> {
    command.inspect_err(|error| tracing::error!(%error, "cannot encode a log entry")).ok()
}
