//! Runs the waiting transactions of a member one after the other, in one SQLite transaction.
//!
//! Each has a savepoint and sees the writes of the earlier ones. So no result that depends on them leaves the group
//! before they are committed. Only the recorded writes matter afterwards: a transaction that spoils the connection
//! closes the group, but does not affect the earlier ones.

mod driver;
mod interactive;

use std::cell::Cell;
use std::mem::DropGuard;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use self::driver::Driver;
use self::interactive::Interactive;
use super::connection::ConnectionSlot;
use super::queue::{Job, Work};
use super::run::{self, Run, Seen};
use super::{Returned, Transaction, Transactions};
use crate::entry::{Claimant, Error, Scope};
use crate::state::activity::{ActivityKind, Listing};
use crate::state::work_unit::{Stopped, WorkUnit};
use crate::state::{Entered, Preemptible};
use crate::support::tasks;
use crate::timeouts::{UNCONTENDED_MAX, WriteTimeouts};
use crate::write::WriteContext;
use crate::write::durations::{FILE_TIMEOUT, GROUP_TIME_MAX, JOB_CHECK_INTERVAL};
use crate::write::fairness::add_usage;
use crate::write::forwarder::Recorded;
use crate::write::lock_metrics::{LockMetrics, Rollback};

const TRANSACTIONS_MAX: usize = 512;
const BYTES_MAX: usize = 1 << 20;

thread_local! {
    /// The address of the [`Transactions`] whose group runs on this thread, or 0.
    static INSIDE: Cell<usize> = const { Cell::new(0) };
}

pub(super) struct Group {
    transactions: Arc<Transactions>,
    session: Arc<ConnectionSlot>,
    state: Mutex<GroupJobs>,
    pub contention: Contention,
}

#[derive(Default)]
struct GroupJobs {
    current: Option<(Job, Listing)>,
    finished: Vec<Finished>,
    /// The job that was running when the lock was lost.
    interrupted: Option<Job>,
    /// How long the jobs of each claimant have run.
    usage: Vec<(Claimant, Duration)>,
    /// The claimant of the first job, and whether that was interactive.
    first: Option<(Claimant, bool)>,
    started_at: Option<Instant>,
    bytes: usize,
    /// The log index of the committed state below the group.
    index: u64,
    /// A job may have changed the cluster's own tables.
    has_cluster_job: bool,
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
    pub seen: Vec<Seen>,
    pub is_isolated: bool,
}

/// The SQLite transaction of a group. Dropping it rolls back, and then releases the state file.
struct GroupTransaction {
    group: Arc<Group>,
    _entered: Entered,
}

impl Group {
    pub fn new(transactions: &Arc<Transactions>) -> Arc<Group> {
        let transactions = Arc::clone(transactions);
        Arc::new(Group {
            transactions,
            session: Arc::default(),
            state: Mutex::default(),
            contention: Contention::default(),
        })
    }

    /// Runs the waiting jobs, beginning with one that is `resumed`. Returns those that finished, and an interactive one
    /// that is suspended until they are committed.
    ///
    /// A closure that is stopped may never return. Its thread is then abandoned, and the next user of the state file
    /// rolls its transaction back.
    pub async fn run(self: &Arc<Self>, resumed: Option<Interactive>) -> (Vec<Finished>, Option<Interactive>) {
        let (group, application) = (Arc::clone(self), &self.transactions.application);
        let mut driver = None;
        // Dropped before the driver, so that a caller finds the reason when its transaction ends.
        let close = DropGuard::new(self, |group| group.close(Stopped::Shutdown));
        let mut started = pin!(tasks::caught_on(application, move || group.start(resumed)));
        let (mut busy_at, mut is_first) = (Instant::now(), true);
        // The first round starts the thread, which must get to dispose of a resumed transaction.
        while std::mem::take(&mut is_first) || !self.has_to_stop(&mut busy_at) {
            let Some(serving) = &mut driver else {
                match timeout(JOB_CHECK_INTERVAL, &mut started).await {
                    Ok(Ok(Some(serving))) => driver = Some(serving),
                    Ok(_) => break,
                    Err(_) => {}
                }
                continue;
            };
            match timeout(JOB_CHECK_INTERVAL, &mut *serving).await {
                Ok(Some(Some(suspended))) if suspended.work_unit.stopped().is_none() => {
                    DropGuard::dismiss(close);
                    return (std::mem::take(&mut self.state.lock().finished), Some(suspended));
                }
                Ok(_) => break,
                Err(_) => serving.assist(),
            }
        }
        let mut state = self.state.lock();
        state.is_closed = true;
        if let Some((job, listing)) = state.take_current() {
            // Without a reason to stop, the thread has panicked outside the closure.
            listing.work_unit.stop(Stopped::Cancelled);
            state.stop(job, &listing.work_unit, self.metrics());
        }
        self.transactions.queue.repeat(state.interrupted.take().into_iter().collect(), self.metrics());
        (std::mem::take(&mut state.finished), None)
    }

    /// Runs closures, or starts to serve interactive transactions. Blocks.
    fn start(self: Arc<Self>, resumed: Option<Interactive>) -> Option<Driver<Option<Interactive>>> {
        let (open, first, run) = resumed.map_or_else(|| self.run_jobs(), |resumed| self.resume(resumed))?;
        let (Transactions { application, tasks, .. }, group) = (&*self.transactions, Arc::clone(&self));
        Some(Driver::start(application, tasks, async move { group.serve(open, first, run).await }))
    }

    /// Enforces the timeouts of the current job. `busy_at` is when the group was last seen to have one.
    fn has_to_stop(&self, busy_at: &mut Instant) -> bool {
        let state = self.state.lock();
        let Some((job, Listing { work_unit, .. })) = &state.current else {
            // The application may have no thread to spare.
            return busy_at.elapsed() > self.transactions.forwarder.timeout();
        };
        *busy_at = Instant::now();
        if job.is_abandoned() {
            work_unit.stop(Stopped::Abandoned);
        }
        if job.is_interactive() {
            let timeouts = &job.caller.timeouts;
            self.transactions.queue.contended_since().into_iter().for_each(|since| self.contention.note(since));
            self.contention.check(work_unit, timeouts);
            // Its predecessors wait too, for a step of SQLite that no deadline can interrupt.
            if !state.finished.is_empty() && work_unit.elapsed() > timeouts.execution {
                work_unit.stop(Stopped::Contended(timeouts.execution));
            }
        }
        work_unit.check().is_some()
    }

    /// Notes that the finished jobs were committed at `index`, which is 0 if none of them has written.
    pub fn note_flush(&self, index: u64) {
        let mut state = self.state.lock();
        state.index = state.index.max(index);
    }

    /// How long the jobs of each claimant have run.
    pub fn take_usage(&self) -> Vec<(Claimant, Duration)> {
        std::mem::take(&mut self.state.lock().usage)
    }

    /// Stops the running transaction, and lets no other start.
    pub fn close(&self, reason: Stopped) {
        let mut state = self.state.lock();
        state.is_closed = true;
        if let Some((_, listing)) = &state.current {
            listing.work_unit.stop(reason);
        }
    }

    fn metrics(&self) -> &LockMetrics {
        self.transactions.forwarder.metrics()
    }

    /// Begins the SQLite transaction. `None` if the writer thread keeps the file. Blocks.
    fn open(self: &Arc<Self>) -> Option<Result<GroupTransaction, Error>> {
        let Transactions { shared, connections, .. } = &*self.transactions;
        let entered = shared.gate.enter_as_transaction(Arc::clone(self) as _, FILE_TIMEOUT)?;
        let open = GroupTransaction { group: Arc::clone(self), _entered: entered };
        let opened = self.session.open(connections, shared, "BEGIN IMMEDIATE");
        Some(opened.map(|index| self.state.lock().index = index).map(|()| open))
    }

    /// Runs closures until the group is full. Returns the first job instead if that is interactive.
    fn run_jobs(self: &Arc<Self>) -> Option<(GroupTransaction, Interactive, Run)> {
        let fail_first = |error| self.transactions.queue.pop(None).map(|job| job.finish(Err(error)));
        let (open, _thread) = (self.open()?.map_err(fail_first).ok()?, Thread::enter(self));
        loop {
            let (work, caller, work_unit) = self.start_next()?;
            let (ran, is_reusable) = match (self.begin_job(&caller, &work_unit, None), work) {
                (Err(error), _) => (Ran::failed(error), false),
                (Ok(run), Work::Closure(body)) => self.end_job(&run, &caller, body(&Transaction::new(&run))),
                (Ok(run), Work::Interactive(commands)) => {
                    let (first, run) = Interactive::start(commands?, caller, run);
                    return Some((open, first, run));
                }
            };
            if !self.finish_current(ran) || !is_reusable {
                return None;
            }
        }
    }

    /// Makes the next job that may join this group the current one.
    fn start_next(&self) -> Option<(Work, WriteContext, Arc<WorkUnit>)> {
        let Transactions { shared, queue, .. } = &*self.transactions;
        let mut state = self.state.lock();
        let is_full = state.finished.len() >= TRANSACTIONS_MAX || state.bytes >= BYTES_MAX;
        if state.is_closed || is_full || state.started_at.get_or_insert_with(Instant::now).elapsed() > GROUP_TIME_MAX {
            return None;
        }
        let mut job = queue.pop(state.first)?;
        self.metrics().waits.observe(job.queued_at.elapsed().as_secs_f64());
        state.first.get_or_insert((job.claimant, job.is_interactive()));
        state.has_cluster_job |= job.caller.scope == Scope::Core;
        self.contention.reset();
        let work = match &mut job.work {
            Work::Closure(body) => Work::Closure(Arc::clone(body)),
            Work::Interactive(commands) => Work::Interactive(commands.take()),
        };
        let timeouts = &job.caller.timeouts;
        let timeout = if job.is_interactive() { Contention::absolute_limit(timeouts) } else { timeouts.execution };
        let work_unit = WorkUnit::new(timeout).charged_to(&shared.quotas, job.account);
        let listing = shared.activity.start(ActivityKind::Transaction, job.client.clone(), work_unit);
        let started = (work, job.caller.clone(), Arc::clone(&listing.work_unit));
        state.current = Some((job, listing));
        Some(started)
    }

    /// Records the result of the current job. Returns `false` if the job was stopped.
    fn finish_current(&self, ran: Ran) -> bool {
        let mut state = self.state.lock();
        // The job is gone if this thread was abandoned.
        let Some((job, listing)) = state.take_current() else { return false };
        if listing.work_unit.stopped().is_some() {
            state.stop(job, &listing.work_unit, self.metrics());
            return false;
        }
        state.bytes += ran.writes.as_ref().map_or(0, |writes| writes.write.size());
        let commits = ran.result.as_ref().is_ok_and(|returned| returned.is_ok);
        if !commits {
            self.metrics().count_rollback(Rollback::Application);
        }
        match commits {
            // A rollback of `begin()` waits for nothing.
            false if job.is_interactive() => job.finish(ran.result),
            _ => state.finished.push(Finished { job, ran }),
        }
        true
    }
}

impl Drop for GroupTransaction {
    fn drop(&mut self) {
        self.group.session.close(&self.group.transactions.connections);
    }
}

impl GroupJobs {
    fn take_current(&mut self) -> Option<(Job, Listing)> {
        let (job, listing) = self.current.take()?;
        add_usage(&mut self.usage, job.claimant, listing.work_unit.elapsed());
        Some((job, listing))
    }

    /// Settles a job whose work unit was stopped, whatever its closure has returned.
    fn stop(&mut self, job: Job, work_unit: &WorkUnit, metrics: &LockMetrics) {
        match work_unit.stopped() {
            Some(Stopped::LockLost) | None => self.interrupted = Some(job),
            Some(reason) => {
                metrics.count_rollback(reason.into());
                job.finish(Err(run::error(work_unit, reason)));
            }
        }
    }
}

impl Preemptible for Group {
    fn preempt(&self) {
        self.close(Stopped::LockLost);
        self.session.close(&self.transactions.connections);
    }
}

/// Marks the current thread as that of a group.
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

// The timeouts of an interactive transaction. They protect other writers, so by default they wait for one.

/// Since when another write has been waiting for the lock that this member holds.
#[derive(Default)]
pub(super) struct Contention(watch::Sender<Option<Instant>>);

impl Contention {
    /// The time after which a transaction is stopped in any case.
    pub fn absolute_limit(timeouts: &WriteTimeouts) -> Duration {
        if timeouts.is_execution_set { timeouts.execution } else { UNCONTENDED_MAX }
    }

    /// Restarts the contention timer for the next transaction.
    pub fn reset(&self) {
        self.0.send_if_modified(|since| since.take().is_some());
    }

    pub fn note(&self, since: Instant) {
        if self.0.borrow().is_none() {
            self.0.send_replace(Some(since));
        }
    }

    /// Stops a transaction that has kept another write waiting for its execution timeout.
    pub fn check(&self, work_unit: &WorkUnit, timeouts: &WriteTimeouts) {
        if self.0.borrow().is_some_and(|since| since.elapsed().min(work_unit.elapsed()) > timeouts.execution) {
            work_unit.stop(Stopped::Contended(timeouts.execution));
        }
    }

    /// Completes when a transaction that is idle since `used_at` has to be rolled back.
    pub async fn idle(&self, timeouts: &WriteTimeouts, used_at: Instant) -> Stopped {
        sleep(timeouts.idle.saturating_sub(used_at.elapsed())).await;
        if !timeouts.is_idle_set {
            let mut changes = self.0.subscribe();
            let contended = async { *changes.wait_for(Option::is_some).await.ok()? };
            let Ok(Some(since)) = timeout_at(used_at + UNCONTENDED_MAX, contended).await else {
                return Stopped::Idle(UNCONTENDED_MAX);
            };
            sleep_until(since + timeouts.idle).await;
        }
        Stopped::Idle(timeouts.idle)
    }
}
