//! The transactions that wait for this member to get the write lock, in FIFO order.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use super::interactive::Commands;
use super::run::lock_lost;
use super::{Body, CLOSURES_MAX, Returned, Transactions, group};
use crate::entry::{Error, Scope};
use crate::state::activity::has_tag;
use crate::support::client_key::ClientKey;
use crate::write::Caller;
use crate::write::forwarder::BUSY;

/// How many transactions may wait.
const WAITING_MAX: usize = 4_096;

#[derive(Default)]
pub(super) struct Queue {
    jobs: Mutex<Jobs>,
    pushed: Notify,
    next_id: AtomicU64,
}

#[derive(Default)]
struct Jobs {
    waiting: VecDeque<Job>,
    is_closed: bool,
}

/// A transaction that needs the write lock.
pub(super) struct Job {
    id: u64,
    pub work: Work,
    pub caller: Caller,
    pub client: String,
    pub account: Option<ClientKey>,
    pub queued_at: Instant,
    done: oneshot::Sender<Result<Returned, Error>>,
}

pub(super) enum Work {
    Closure(Body),
    /// From `begin()`. It runs alone in its group, and only once. `None` once it has started.
    Interactive(Option<Commands>),
}

/// The caller's side of a job. If it is dropped before the job starts, the job is skipped.
pub(super) struct Queued {
    transactions: Arc<Transactions>,
    id: u64,
    deadline: Instant,
    done: oneshot::Receiver<Result<Returned, Error>>,
}

impl Transactions {
    pub(super) fn enqueue(self: &Arc<Self>, caller: &Caller, work: Work) -> Result<Queued, Error> {
        group::check_not_inside(self)?;
        caller.check_access()?;
        if caller.scope == Scope::User && self.group_threads.load(Ordering::Relaxed) > CLOSURES_MAX {
            return Err(Error::Busy {
                detail: "too many closures on this member have not returned after their deadline",
            });
        }
        let (id, (sender, done)) = (self.queue.next_id.fetch_add(1, Ordering::Relaxed), oneshot::channel());
        let (client, caller, queued_at) = (caller.client(), caller.clone(), Instant::now());
        let job = Job { id, work, account: caller.account(), caller, client, queued_at, done: sender };
        let queued = Queued { transactions: Arc::clone(self), id, deadline: job.deadline(), done };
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

    /// Fails the waiting transactions with this tag.
    pub fn withdraw(&self, tag: u32) {
        self.queue.fail(|job| has_tag(&job.client, tag), || BUSY);
    }
}

impl Queued {
    /// Waits until the transaction has been committed or has failed. Cancel-safe.
    pub async fn outcome(&mut self) -> Result<Returned, Error> {
        let done = match tokio::time::timeout_at(self.deadline, &mut self.done).await {
            Ok(done) => done,
            Err(_) => {
                // A job that has started is not in the queue, and is waited for.
                self.transactions.queue.fail(|job| job.id == self.id, || BUSY);
                (&mut self.done).await
            }
        };
        done.unwrap_or(Err(Error::ShuttingDown))
    }
}

impl Job {
    pub fn finish(self, outcome: Result<Returned, Error>) {
        // The caller may have given up.
        drop(self.done.send(outcome));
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

    /// Takes the next job if it is `eligible`.
    pub fn pop(&self, eligible: impl Fn(&Job) -> bool) -> Option<Job> {
        let mut jobs = self.jobs.lock();
        while jobs.waiting.front()?.done.is_closed() {
            jobs.waiting.pop_front();
        }
        eligible(jobs.waiting.front()?).then(|| jobs.waiting.pop_front())?
    }

    /// Queues jobs again whose run was definitely not committed, at the front.
    pub fn repeat(&self, repeated: Vec<Job>) {
        let mut jobs = self.jobs.lock();
        for job in repeated.into_iter().rev() {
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
        *self.jobs.lock() = Jobs { waiting: VecDeque::new(), is_closed: true };
    }
}
