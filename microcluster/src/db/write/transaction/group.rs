//! Runs the waiting transactions of a member one after the other, on one thread and in one SQLite transaction.
//!
//! Each has a savepoint and sees the writes of the earlier ones. So no result leaves the group before the group is
//! committed. Only the recorded writes matter afterwards: a transaction that spoils the connection closes the group,
//! but does not affect the earlier ones.

mod rollback_on_error;

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::connection::Session;
use super::queue::Job;
use super::run;
use super::{Returned, Transactions};
use crate::db::entry::Error;
use crate::db::state::Preemptible;
use crate::db::state::activity::{Kind, Listing};
use crate::db::state::operation::{Operation, Stopped};
use crate::db::write::forwarder::Recorded;
use crate::tasks;

/// No further transaction joins a group that has run for this long, so that other members get their turn.
const TIME_MAX: Duration = Duration::from_millis(50);
const TRANSACTIONS_MAX: usize = 512;
const BYTES_MAX: usize = 1 << 20;
/// How long a group waits for the writer thread to release the state file.
const FILE_TIMEOUT: Duration = Duration::from_millis(500);
/// How often the deadline and the cancellation of the running transaction are checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(25);

thread_local! {
    /// The address of the [`Transactions`] whose group runs on this thread, or 0.
    static INSIDE: Cell<usize> = const { Cell::new(0) };
}

pub(super) struct Group {
    transactions: Arc<Transactions>,
    session: Session,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    current: Option<(Job, Listing)>,
    finished: Vec<Finished>,
    /// The job that was running when the lock was lost.
    interrupted: Option<Job>,
    /// No further transaction may start.
    is_closed: bool,
}

/// A transaction that has run, and waits for the commit of its group.
pub(super) struct Finished {
    pub job: Job,
    pub ran: Ran,
}

pub(super) struct Ran {
    pub result: Result<Returned, Error>,
    /// `None` if the transaction only read, or failed.
    pub writes: Option<Recorded>,
    pub is_isolated: bool,
}

impl Group {
    pub fn new(transactions: &Arc<Transactions>) -> Arc<Group> {
        let transactions = Arc::clone(transactions);
        Arc::new(Group { transactions, session: Session::default(), state: Mutex::default() })
    }

    /// Runs the waiting jobs. Returns those that finished, and one that has to run again.
    ///
    /// A closure that is stopped may never return. Its thread is then abandoned, and the next user of the state file
    /// rolls its transaction back.
    pub async fn run(self: &Arc<Self>) -> (Vec<Finished>, Option<Job>) {
        struct Close<'a>(&'a Group);
        impl Drop for Close<'_> {
            fn drop(&mut self) {
                self.0.close(Stopped::Shutdown);
            }
        }
        let _close = Close(self);
        let group = Arc::clone(self);
        let mut thread = std::pin::pin!(tasks::caught(move || group.run_jobs()));
        while tokio::time::timeout(CHECK_INTERVAL, &mut thread).await.is_err() {
            let state = self.state.lock();
            let Some((job, listing)) = &state.current else { continue };
            if job.is_abandoned() {
                listing.operation.stop(Stopped::Abandoned);
            }
            if listing.operation.check().is_some() {
                break;
            }
        }
        let mut state = self.state.lock();
        state.is_closed = true;
        if let Some((job, listing)) = state.current.take() {
            // Without a reason to stop, the thread has panicked outside the closure.
            listing.operation.stop(Stopped::Cancelled);
            state.stop(job, &listing.operation);
        }
        (std::mem::take(&mut state.finished), state.interrupted.take())
    }

    /// Stops the running transaction, and lets no other start.
    pub fn close(&self, reason: Stopped) {
        let mut state = self.state.lock();
        state.is_closed = true;
        if let Some((_, listing)) = &state.current {
            listing.operation.stop(reason);
        }
    }

    fn run_jobs(self: &Arc<Self>) {
        let Transactions { shared, connections, queue, .. } = &*self.transactions;
        let Some(_entered) = shared.gate.enter_as_transaction(Arc::clone(self) as _, FILE_TIMEOUT) else { return };
        // Dropped first, so that SQLite's lock is free before the next holder enters.
        let _thread = Thread::enter(self);
        if let Err(error) = self.session.open(connections, shared, "BEGIN IMMEDIATE") {
            return queue.pop(|_| true).map_or((), |job| job.finish(Err(error)));
        }
        let (started, mut bytes) = (Instant::now(), 0);
        loop {
            let mut state = self.state.lock();
            let is_first = state.finished.is_empty();
            if state.is_closed || state.finished.len() >= TRANSACTIONS_MAX {
                return;
            }
            let Some(job) = queue.pop(|job| is_first || !job.is_interactive) else { return };
            let (body, caller) = (Arc::clone(&job.body), job.caller.clone());
            let is_alone = job.is_interactive;
            let operation = Operation::new(caller.timeouts.execution).charged_to(&shared.quotas, job.account);
            let listing = shared.activity.start(Kind::Transaction, job.client.clone(), operation);
            let operation = Arc::clone(&listing.operation);
            state.current = Some((job, listing));
            drop(state);

            let (ran, is_reusable) = self.run_job(&body, &caller, &operation);
            bytes += ran.writes.as_ref().map_or(0, |writes| writes.body.size());
            let mut state = self.state.lock();
            // The job is gone if this thread was abandoned.
            let Some((job, _listing)) = state.current.take() else { return };
            if operation.stopped().is_some() {
                return state.stop(job, &operation);
            }
            state.finished.push(Finished { job, ran });
            if is_alone || !is_reusable || bytes >= BYTES_MAX || started.elapsed() > TIME_MAX {
                return;
            }
        }
    }
}

impl State {
    /// Settles a job whose operation was stopped, whatever its closure has returned.
    fn stop(&mut self, job: Job, operation: &Operation) {
        match operation.stopped() {
            Some(Stopped::LockLost) | None => self.interrupted = Some(job),
            Some(reason) => job.finish(Err(run::error(operation, reason))),
        }
    }
}

impl Preemptible for Group {
    fn preempt(&self) {
        self.close(Stopped::LockLost);
        self.session.close(&self.transactions.connections);
    }
}

/// Marks the current thread as that of a group, and closes the group's session when it is dropped.
struct Thread<'a>(&'a Group);

impl Thread<'_> {
    fn enter(group: &Group) -> Thread<'_> {
        INSIDE.set(Arc::as_ptr(&group.transactions).addr());
        group.transactions.group_threads.fetch_add(1, Ordering::Relaxed);
        Thread(group)
    }
}

impl Drop for Thread<'_> {
    fn drop(&mut self) {
        self.0.session.close(&self.0.transactions.connections);
        self.0.transactions.group_threads.fetch_sub(1, Ordering::Relaxed);
        INSIDE.set(0);
    }
}

/// Fails inside a closure that holds the write lock: a second write would wait for the closure that waits for it.
pub(super) fn check_not_inside(transactions: &Transactions) -> Result<(), Error> {
    if INSIDE.get() != std::ptr::from_ref(transactions).addr() {
        return Ok(());
    }
    let message = "a closure that holds the write lock cannot wait for another write; use its transaction instead";
    Err(Error::Refused { message: message.to_owned() })
}
