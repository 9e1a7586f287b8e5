//! A member's task for its transactions: gets the write lock, runs a group, commits it, and reports the outcomes.
//!
//! The task runs on Raft's runtime and executes no SQL, so neither a statement nor the application can delay a renewal.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use super::Transactions;
use super::group::{Finished, Group};
use super::queue::Job;
use crate::entry::{Error, Failure, Outcome, Scope};
use crate::state::DiskSpace;
use crate::state::work_unit::Stopped;
use crate::write::disk_reserve::may_use_reserve;
use crate::write::durations::{
    AMEND_INTERVAL, CATCH_UP_FREE, CATCH_UP_SAVED_MAX, CATCH_UP_TIMEOUT, CHARGED_MIN, FLUSH_TIMEOUT, RETRY_DELAY,
};
use crate::write::forwarder::Lock;

/// How many renewals fit into the time of a lease.
const RENEWALS_PER_LEASE: u32 = 5;

impl Transactions {
    pub(super) async fn take_turns(self: &Arc<Self>) {
        let timeout = self.forwarder.timeout();
        let (mut served_at, mut share) = (Instant::now(), CatchUpShare::default());
        loop {
            let (oldest, latest_deadline) = self.queue.wait().await;
            match self.take_turn(oldest.max(served_at) + timeout, latest_deadline - Instant::now(), &mut share).await {
                Ok(()) => served_at = Instant::now(),
                // Each job gives up at its own deadline.
                Err(Error::Busy { .. }) => {
                    tokio::time::sleep(RETRY_DELAY).await;
                    served_at = Instant::now();
                }
                Err(error) => {
                    let is_final = !matches!(error, Error::NoQuorum { .. });
                    let has_waited = |job: &Job| is_final || job.queued_at.max(served_at).elapsed() >= timeout;
                    self.queue.fail(has_waited, || copy(&error));
                    tokio::time::sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    /// Fails only if the member did not get the lock.
    async fn take_turn(
        self: &Arc<Self>,
        deadline: Instant,
        queue_timeout: Duration,
        share: &mut CatchUpShare,
    ) -> Result<(), Error> {
        // Until then, the leader's log index may mean another entry here.
        self.forwarder.compared().await?;
        let lock = self.acquire(deadline, queue_timeout).await?;
        let group = Group::new(self);
        tokio::select! {
            biased;
            () = self.use_lock(&lock, &group, share) => {}
            () = self.renew_lease(&lock, &group) => {}
        }
        // Catches up as far as it can without the lock.
        self.has_applied(lock.grant.index, self.forwarder.timeout()).await;
        self.see_own_writes().await;
        share.wait(self.shared.applied.subscribe()).await;
        Ok(())
    }

    async fn acquire(&self, deadline: Instant, queue_timeout: Duration) -> Result<Lock, Error> {
        let mut named = self.queue.claimants();
        let locking = self.forwarder.lock(named.clone(), deadline, queue_timeout);
        let amending = async {
            loop {
                _ = tokio::time::timeout(AMEND_INTERVAL, self.queue.may_be_overtaken(&named)).await;
                let waiting = self.queue.claimants();
                if waiting != named {
                    named.clone_from(&waiting);
                    self.forwarder.amend(waiting).await;
                }
            }
        };
        tokio::select! {
            biased;
            lock = locking => lock,
            never = amending => never,
        }
    }

    async fn use_lock(&self, lock: &Lock, group: &Arc<Group>, share: &mut CatchUpShare) {
        let (granted_at, time_limit) = (Instant::now(), self.forwarder.extend(CATCH_UP_TIMEOUT) + lock.shares.catch_up);
        let is_current = self.forwarder.is_compared() && self.has_applied(lock.grant.index, time_limit).await;
        // A wait takes longer than its limit only if the process was paused. The leader has then taken the lock back.
        share.charge(granted_at, granted_at.elapsed().min(time_limit).saturating_sub(lock.shares.catch_up));
        if !is_current {
            return self.forwarder.release(lock).await;
        }
        self.queue.charge(&lock.shares.yielding);
        self.queue.sort();
        let started = Instant::now();
        let (mut finished, mut suspended) = group.run(None).await;
        while let Some(work_unit) = suspended.as_ref().map(|open| Arc::clone(&open.work_unit)) {
            if !finished.is_empty() {
                let flushed_at = Instant::now();
                match self.flush(lock, finished, share).await {
                    Ok(index) => group.note_flush(index),
                    Err(reason) => work_unit.stop(reason),
                }
                work_unit.discount(flushed_at.elapsed());
            }
            (finished, suspended) = group.run(suspended).await;
        }
        let mut usage = group.take_usage();
        self.queue.charge(&usage);
        usage.retain(|(_, time)| *time >= CHARGED_MIN);
        let finishing = async {
            if finished.is_empty() {
                self.forwarder.release(lock).await;
            } else {
                _ = self.commit(lock, finished, started.elapsed(), false).await;
            }
        };
        // In this order, so that the leader has the charge when it chooses the next turn.
        futures_util::future::join(self.forwarder.charge(lock, usage), finishing).await;
    }

    /// Commits the finished jobs but keeps the lock, and returns their log index once this member has applied it.
    async fn flush(&self, lock: &Lock, finished: Vec<Finished>, share: &mut CatchUpShare) -> Result<u64, Stopped> {
        let index = self.commit(lock, finished, Duration::ZERO, true).await?;
        let committed_at = Instant::now();
        let is_applied = self.has_applied(index, FLUSH_TIMEOUT).await;
        share.charge(committed_at, committed_at.elapsed().min(FLUSH_TIMEOUT));
        if is_applied { Ok(index) } else { Err(Stopped::LockLost) }
    }

    /// Renews the lease until the future is dropped, and stops the group if the lease is lost.
    async fn renew_lease(&self, lock: &Lock, group: &Group) {
        let granted_at = Instant::now();
        loop {
            tokio::time::sleep(self.forwarder.lease_time() / RENEWALS_PER_LEASE).await;
            let Some(waited) = self.forwarder.renew(lock).await else {
                group.close(Stopped::LockLost);
                return std::future::pending().await;
            };
            if let Some(waited) = waited {
                group.contention.note(granted_at + granted_at.elapsed().saturating_sub(waited));
            }
        }
    }

    /// Returns the log index if all jobs were committed and the member still holds the lock.
    async fn commit(
        &self,
        lock: &Lock,
        mut finished: Vec<Finished>,
        ran_for: Duration,
        keeps_lock: bool,
    ) -> Result<u64, Stopped> {
        let is_isolated = finished.iter().any(|finished| finished.ran.is_isolated);
        let needs_space = |finished: &Finished| {
            let writes = finished.ran.writes.as_ref();
            writes.map(|writes| (writes.scope, may_use_reserve(writes.scope, &writes.write.body, DiskSpace::Reserve)))
        };
        let kinds: Vec<Option<(Scope, bool)>> = finished.iter().map(needs_space).collect();
        let writes = finished.iter_mut().filter_map(|finished| finished.ran.writes.take()).collect();
        let mut in_flight = InFlight { jobs: finished, since: Instant::now() };
        let committed = self.forwarder.commit(lock, writes, is_isolated, ran_for * 2, keeps_lock).await;
        let finished = std::mem::take(&mut in_flight.jobs).into_iter().zip(kinds.iter().copied());
        let mut repeated = Vec::new();
        let held_at = match committed {
            Ok((outcomes, held_at)) => {
                let (mut outcomes, mut is_valid) = (outcomes.into_iter(), true);
                // The first outcome shows whether the entry directly follows the state that the group ran on.
                is_valid &= outcomes.as_slice().first() != Some(&Outcome::Failed(Failure::Conflict));
                for (finished, kind) in finished {
                    match kind.and_then(|_| outcomes.next()) {
                        None if is_valid && kind.is_none() => finished.deliver(),
                        Some(outcome) if outcome.is_applied() => {
                            let Finished { job, ran } = finished;
                            let compared = self.compare(&job.client, &ran.seen, &outcome);
                            // Later writes have their own receipts, but what only read on top of this must run again.
                            is_valid &= compared.is_ok();
                            job.finish(compared.and(ran.result));
                        }
                        Some(Outcome::Failed(failure)) if failure != Failure::Conflict => {
                            is_valid = false;
                            let error = finished.job.caller.explain(failure.into());
                            finished.job.finish(Err(error));
                        }
                        _ => {
                            is_valid = false;
                            repeated.push(finished.job);
                        }
                    }
                }
                held_at.filter(|_| is_valid).ok_or(Stopped::LockLost)
            }
            Err(error) => {
                // A leader with a full disk may still accept deletions, and always accepts the cluster's own writes.
                let only_deletes = kinds.iter().flatten().all(|(_, may_use_reserve)| *may_use_reserve);
                for (Finished { job, .. }, kind) in finished {
                    let is_affected = match (&error, kind) {
                        (Error::Conflict { .. }, _) => false,
                        (Error::NoRoom { .. }, kind) => kind.is_some_and(|(scope, may_use_reserve)| {
                            scope == Scope::User && (only_deletes || !may_use_reserve)
                        }),
                        (Error::OutcomeUnknown { .. }, kind) => kind.is_some(),
                        _ => true,
                    };
                    if is_affected { job.finish(Err(copy(&error))) } else { repeated.push(job) }
                }
                Err(if matches!(error, Error::NoRoom { .. }) { Stopped::NoSpace } else { Stopped::LockLost })
            }
        };
        self.queue.repeat(repeated, self.forwarder.metrics());
        held_at
    }
}

/// Jobs whose writes have been sent. If the database closes before the response, their outcome is unknown.
struct InFlight {
    jobs: Vec<Finished>,
    since: Instant,
}

impl Drop for InFlight {
    fn drop(&mut self) {
        let waited = self.since.elapsed();
        self.jobs.drain(..).for_each(|finished| finished.job.finish(Err(Error::OutcomeUnknown { waited })));
    }
}

impl Finished {
    fn deliver(self) {
        self.job.finish(self.ran.result);
    }
}

/// An error of a call to the leader, for each of the jobs that it affects.
fn copy(error: &Error) -> Error {
    match error {
        Error::OutcomeUnknown { waited } => Error::OutcomeUnknown { waited: *waited },
        Error::NoQuorum { detail } => Error::NoQuorum { detail: detail.clone() },
        Error::NoRoom { message } => Error::NoRoom { message: message.clone() },
        Error::Busy { detail } => Error::Busy { detail },
        Error::ShuttingDown => Error::ShuttingDown,
        other => Error::Fatal(other.to_string()),
    }
}

// Limits the time for which a slow member holds the write lock only to catch up with the log.
//
// That time is the member's, not its clients': the same user may write through fast members too.

/// A member may spend at most the time divided by this number catching up under the lock.
const CATCH_UP_SHARE_DIVISOR: u32 = 5;

#[derive(Default)]
struct CatchUpShare {
    /// When the member will have saved [`CATCH_UP_SAVED_MAX`] again.
    full_at: Option<Instant>,
    last: Duration,
}

impl CatchUpShare {
    pub fn charge(&mut self, started_at: Instant, time: Duration) {
        self.last = time.saturating_sub(CATCH_UP_FREE);
        self.full_at =
            Some(self.full_at.map_or(started_at, |at| at.max(started_at)) + self.last * CATCH_UP_SHARE_DIVISOR);
    }

    /// Waits until the member may ask for the lock again, or until the other members have stopped writing.
    pub async fn wait(&mut self, mut applied: watch::Receiver<u64>) {
        while let Some(left) = self.full_at.and_then(|at| (at - Instant::now()).checked_sub(CATCH_UP_SAVED_MAX)) {
            let quiet = self.last * 2 + CATCH_UP_FREE * CATCH_UP_SHARE_DIVISOR;
            if !matches!(timeout_at(Instant::now() + left.min(quiet), applied.changed()).await, Ok(Ok(()))) {
                self.full_at = self.full_at.min(Some(Instant::now() + CATCH_UP_SAVED_MAX));
                return;
            }
        }
    }
}
