//! The transactions that wait for this member to get the write lock, in a [fair](crate::write::fairness) order.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use super::interactive::Commands;
use super::run::lock_lost;
use super::{Body, CLOSURES_MAX, Returned, Transactions, group};
use crate::entry::{Claimant, Error, Precondition, Scope};
use crate::raft::Lag;
use crate::state::activity::has_tag;
use crate::support::client_key::ClientKey;
use crate::write::WriteContext;
use crate::write::durations::LONG_TURN;
use crate::write::fairness::Ledger;
use crate::write::forwarder::BUSY;
use crate::write::lock_metrics::{LockMetrics, Rollback};
use crate::write::request_effects::{Effect, record_outcome};
use crate::write::task_scope::{Repetition, Requester};
use crate::write::write_context::{Unsettled, WriteOrder};

/// How many transactions may wait.
const WAITING_MAX: usize = 4_096;
/// How many of their claimants are reported to the leader.
const CLAIMANTS_MAX: usize = 32;

/// How often a waiting transaction checks whether the disk hangs.
const DISK_CHECK_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(super) struct Queue {
    jobs: Mutex<Jobs>,
    pushed: Notify,
    next_id: AtomicU64,
}

#[derive(Default)]
struct Jobs {
    waiting: VecDeque<Job>,
    ledger: Ledger,
    is_closed: bool,
}

/// A transaction that needs the write lock.
pub(super) struct Job {
    id: u64,
    pub work: Work,
    pub caller: WriteContext,
    pub client: String,
    pub account: Option<ClientKey>,
    pub claimant: Claimant,
    pub preconditions: Vec<Precondition>,
    pub queued_at: Instant,
    done: oneshot::Sender<Result<Returned, Error>>,
    /// See [`Queued::note_commit`].
    _commit: Arc<OnceLock<Unsettled>>,
}

pub(super) enum Work {
    Closure(Body),
    /// From `begin()`. It shares a group only with its like, and runs only once. `None` once it has started.
    Interactive(Option<Commands>),
}

/// The caller's side of a job. If it is dropped before the job starts, the job is skipped.
pub(super) struct Queued {
    transactions: Arc<Transactions>,
    id: u64,
    deadline: Instant,
    done: oneshot::Receiver<Result<Returned, Error>>,
    /// For the transaction of a session.
    commit: Option<(WriteOrder, Arc<OnceLock<Unsettled>>)>,
}

impl Transactions {
    pub(super) fn enqueue(
        self: &Arc<Self>,
        caller: &WriteContext,
        preconditions: Vec<Precondition>,
        work: Work,
    ) -> Result<Queued, Error> {
        group::check_not_inside(self)?;
        Repetition::admit_write()?;
        if caller.scope == Scope::User && self.group_threads.load(Ordering::Relaxed) > CLOSURES_MAX {
            return Err(Error::Busy {
                detail: "too many closures on this member have not returned after their deadline",
            });
        }
        let (id, (sender, done)) = (self.queue.next_id.fetch_add(1, Ordering::Relaxed), oneshot::channel());
        let caller = WriteContext { is_dry_run: Repetition::applies(caller.scope), ..caller.clone() };
        let (client, queued_at) = (caller.client(), Instant::now());
        let slot = Arc::default();
        let commit = caller.order.clone().map(|order| (order, Arc::clone(&slot)));
        let job = Job {
            id,
            work,
            account: caller.account(),
            claimant: caller.claimant(),
            preconditions,
            caller,
            client,
            queued_at,
            done: sender,
            _commit: slot,
        };
        let queued = Queued { transactions: Arc::clone(self), id, deadline: job.deadline(), done, commit };
        let mut jobs = self.queue.jobs.lock();
        if jobs.is_closed {
            return Err(Error::ShuttingDown);
        }
        if jobs.waiting.len() >= WAITING_MAX {
            return Err(BUSY);
        }
        jobs.waiting.push_back(job);
        self.queue.pushed.notify_one();
        Ok(queued)
    }

    /// How many transactions wait for the lock.
    pub fn waiting(&self) -> usize {
        self.queue.jobs.lock().waiting.len()
    }

    /// Fails the waiting transactions with this tag.
    pub fn withdraw(&self, tag: u32) {
        self.queue.fail(|job| has_tag(&job.client, tag), || BUSY);
    }
}

impl Queued {
    /// From now on the transaction may commit without its caller, so the session's next statement waits for the job.
    pub fn note_commit(&mut self) {
        if let Some((order, slot)) = self.commit.take() {
            slot.get_or_init(|| order.begin_write());
        }
    }

    /// Like [`Queued::outcome`], for a transaction that is allowed to commit.
    pub async fn commit_outcome(&mut self) -> Result<Returned, Error> {
        let effect = Effect::begin();
        let outcome = self.outcome().await;
        record_outcome(effect, outcome.as_ref().map(|returned| returned.is_ok && !returned.is_void));
        outcome
    }

    /// Waits until the transaction has been committed or has failed. Cancel-safe.
    pub async fn outcome(&mut self) -> Result<Returned, Error> {
        let outcome = self.finished().await;
        if !outcome.as_ref().is_ok_and(|returned| returned.is_ok) {
            Requester::note_failure();
        }
        outcome
    }

    async fn finished(&mut self) -> Result<Returned, Error> {
        let Transactions { queue, forwarder, .. } = &*self.transactions;
        loop {
            let check_at = self.deadline.min(Instant::now() + DISK_CHECK_INTERVAL);
            if let Ok(done) = tokio::time::timeout_at(check_at, &mut self.done).await {
                return done.unwrap_or(Err(Error::ShuttingDown));
            }
            // A job that has started is not in the queue, and is waited for.
            if check_at == self.deadline {
                let lag = forwarder.consensus().lag();
                queue.fail(|job| job.id == self.id, || lag.map_or_else(|| forwarder.busy(), Lag::error));
                return (&mut self.done).await.unwrap_or(Err(Error::ShuttingDown));
            }
            if let Err(Error::Busy { detail }) = forwarder.consensus().check_disk_responds() {
                queue.fail(|_| true, || Error::Busy { detail });
            }
        }
    }
}

impl Job {
    pub fn finish(self, outcome: Result<Returned, Error>) {
        let Job { work, _commit: commit, done, .. } = self;
        drop((work, commit));
        // The caller may have given up.
        drop(done.send(outcome));
    }

    pub fn is_interactive(&self) -> bool {
        matches!(self.work, Work::Interactive(_))
    }

    /// Whether the caller of a closure no longer waits for it. An interactive transaction stops its own statement.
    pub fn is_abandoned(&self) -> bool {
        !self.is_interactive() && self.done.is_closed()
    }

    fn deadline(&self) -> Instant {
        self.queued_at + self.caller.timeouts.queue
    }
}

impl Queue {
    /// Waits for a job, and returns when the oldest one was queued and the latest deadline of all.
    pub async fn wait(&self) -> (Instant, Instant) {
        loop {
            {
                let mut jobs = self.jobs.lock();
                jobs.waiting.retain(|job| !job.done.is_closed());
                let oldest = jobs.waiting.iter().map(|job| job.queued_at).min();
                if let Some(times) = oldest.zip(jobs.waiting.iter().map(Job::deadline).max()) {
                    return times;
                }
            }
            self.pushed.notified().await;
        }
    }

    /// The claimants of the waiting jobs.
    pub fn claimants(&self) -> Vec<Claimant> {
        let mut claimants = Vec::new();
        for Job { claimant, .. } in &self.jobs.lock().waiting {
            if (claimants.len() < CLAIMANTS_MAX || *claimant == Claimant::Cluster) && !claimants.contains(claimant) {
                claimants.push(*claimant);
            }
        }
        claimants
    }

    /// If all of `claimants` yield after a long turn, completes with the next job. The leader expects that promptly.
    pub async fn may_be_overtaken(&self, claimants: &[Claimant]) {
        let yields = |claimant: &Claimant| self.jobs.lock().ledger.remaining(*claimant, Instant::now()) > LONG_TURN;
        if claimants.iter().all(yields) { self.pushed.notified().await } else { std::future::pending().await }
    }

    /// Since when a job has been waiting that starts the timeouts of an open transaction.
    pub fn contended_since(&self) -> Option<Instant> {
        let is_urgent = |job: &&Job| job.claimant != Claimant::Periodic && !job.done.is_closed();
        self.jobs.lock().waiting.iter().filter(is_urgent).map(|job| job.queued_at).min()
    }

    /// Notes that these claimants yield for the given durations from now on.
    pub fn charge(&self, usage: &[(Claimant, Duration)]) {
        let (mut jobs, now) = (self.jobs.lock(), Instant::now());
        usage.iter().for_each(|(claimant, time)| jobs.ledger.charge(*claimant, *time, now));
    }

    /// Orders the jobs for a turn.
    pub fn sort(&self) {
        let Jobs { waiting, ledger, .. } = &mut *self.jobs.lock();
        ledger.sort(waiting, |job| (job.claimant, job.queued_at));
    }

    /// Takes the next job, unless it may not join the group: `first` is the claimant of its first job, and whether that
    /// was interactive.
    pub fn pop(&self, first: Option<(Claimant, bool)>) -> Option<Job> {
        let mut jobs = self.jobs.lock();
        while jobs.waiting.front()?.done.is_closed() {
            jobs.waiting.pop_front();
        }
        let next = jobs.waiting.front()?;
        let may_join = first.is_none_or(|(first, is_interactive)| {
            next.is_interactive() == is_interactive && jobs.ledger.may_follow(first, next.claimant)
        });
        may_join.then(|| jobs.waiting.pop_front())?
    }

    /// Queues jobs again whose run was definitely not committed, at the front.
    pub fn repeat(&self, repeated: Vec<Job>, metrics: &LockMetrics) {
        let mut jobs = self.jobs.lock();
        for job in repeated.into_iter().rev() {
            metrics.count_rollback(Rollback::LockLost);
            match job {
                job if job.is_interactive() => job.finish(Err(lock_lost())),
                job if job.deadline() <= Instant::now() => job.finish(Err(BUSY)),
                job => jobs.waiting.push_front(job),
            }
        }
    }

    /// Fails the waiting jobs that are `selected`.
    pub fn fail(&self, selected: impl Fn(&Job) -> bool, error: impl Fn() -> Error) {
        let mut jobs = self.jobs.lock();
        for job in std::mem::take(&mut jobs.waiting) {
            if selected(&job) { job.finish(Err(error())) } else { jobs.waiting.push_back(job) }
        }
    }

    /// Fails all jobs, now and later.
    pub fn close(&self) {
        *self.jobs.lock() = Jobs { is_closed: true, ..Jobs::default() };
    }
}
