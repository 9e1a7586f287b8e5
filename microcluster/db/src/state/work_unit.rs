//! A running read, write or transaction, and the one place that decides whether its result counts.
//!
//! SQLite's callbacks find the work unit of their thread. The progress handler interrupts a running statement. The
//! `allocator` stops the compiler, which calls no handler for most of its work, and enforces the memory budget. The
//! `vfs` stops an instruction that reads or writes a whole table, and enforces the limits on disk space. Both also
//! report real failures, because SQLite and rusqlite ignore some.
//!
//! After a failed allocation, SQLite and rusqlite may skip a statement, return an empty value or panic. So
//! `WorkUnit::run` discards whatever a stopped work unit returns, and the caller closes the connection. Committed
//! entries run as an `attempt` instead: they count against the budgets without being limited by them, and a fault makes
//! the member repeat the entry.
//!
//! The first MiB of a work unit is not charged to the memory budget, so small requests take no lock and succeed while
//! the budget is exhausted. The number of threads bounds that memory.
//!
//! Through views and subqueries, a short statement can expand without bound while it is compiled. The allocator
//! therefore also stops a work unit that uses 2 MiB of stack or 512 MiB of syntax trees. Committed entries are applied
//! on a 1 GiB stack without these limits.

mod account;
mod allocator;
#[cfg(test)]
pub(crate) mod faults;
mod stack;
mod stopped;
pub(crate) mod vfs;

use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::sql::Verb;
use crate::support::client_key::ClientKey;
use account::Account;

pub(crate) use account::{
    Quotas, guarded_dir, has_spilled, may_grow_temp_file, may_use_disk, require_disk_space, reserve,
};
pub(crate) use allocator::{allocated_bytes, is_installed as is_allocator_installed};
pub use stack::without_depth_limit;
pub(crate) use stopped::{Stopped, explain};

/// How much of a statement is kept for the list of running statements.
const STATEMENT_BYTES_MAX: usize = 400;
/// How long a stopped work unit may still compile and access files. Most statements are interrupted sooner, and more
/// gently, by the progress handler.
const GRACE: Duration = Duration::from_millis(50);
/// Timeouts are cut to this length, so that adding them to an `Instant` cannot overflow.
pub(crate) const TIMEOUT_MAX: Duration = Duration::from_hours(365 * 24);

thread_local! {
    /// The work unit of the innermost [`WorkUnit::run`] on this thread, or null.
    static CURRENT: Cell<*const WorkUnit> = const { Cell::new(std::ptr::null()) };
    /// Set inside an [`attempt`], with its first fault.
    static ATTEMPT: Cell<Option<Option<Stopped>>> = const { Cell::new(None) };
}

/// A running read, write or transaction.
#[derive(Debug)]
pub struct WorkUnit {
    started: Instant,
    /// The microseconds since then that do not count.
    paused_us: AtomicU64,
    /// The microseconds after which the timeout has last started again.
    renewed_us: AtomicU64,
    /// `None` for committed entries, which no limit may stop.
    timeout: Option<Duration>,
    /// The first reason to stop, and when it arose.
    stopped: OnceLock<(Stopped, Instant)>,
    /// An allocation or a file access has failed, or the work has panicked.
    has_fault: AtomicBool,
    /// The start of the current statement.
    statement: Mutex<String>,
    /// The current statement is a `DELETE` or a `DROP`.
    is_deleting: AtomicBool,
    account: Option<Account>,
}

/// Cancels a work unit when it is dropped, so that the work unit does not outlive its caller.
pub(crate) struct CancelOnDrop(Option<Arc<WorkUnit>>);

/// Restores a thread-local value when it is dropped.
struct Restore<T: Copy + 'static>(&'static std::thread::LocalKey<Cell<T>>, T);

impl WorkUnit {
    /// Starts a work unit that may take `timeout`.
    pub fn new(timeout: Duration) -> WorkUnit {
        WorkUnit { timeout: Some(timeout), ..WorkUnit::unlimited() }
    }

    /// Starts a work unit that only [`WorkUnit::stop`] interrupts.
    pub fn unlimited() -> WorkUnit {
        let (stopped, has_fault, statement, is_deleting, paused_us, renewed_us) = Default::default();
        let (started, timeout, account) = (Instant::now(), None, None);
        WorkUnit { started, paused_us, renewed_us, timeout, stopped, has_fault, statement, is_deleting, account }
    }

    /// Counts the work unit's memory and files against the share of `client`.
    #[must_use]
    pub fn charged_to(self, quotas: &Arc<Quotas>, client: Option<ClientKey>) -> WorkUnit {
        WorkUnit { account: Some(Account::new(Arc::clone(quotas), client)), ..self }
    }

    /// Runs `work`, in which SQLite obeys this work unit.
    ///
    /// # Errors
    /// If the work unit was stopped, whatever `work` has returned, and also if it has panicked: after a rejected
    /// allocation, SQLite and rusqlite may skip a statement, return an empty value, or panic. The caller must then
    /// close the connection, unless [`WorkUnit::is_only_late`].
    pub fn run<T>(&self, work: impl FnOnce() -> T) -> Result<T, Stopped> {
        if let Some(reason) = self.stopped() {
            return Err(reason);
        }
        match (catch_unwind(AssertUnwindSafe(|| self.enter(work))), self.stopped()) {
            (Ok(value), None) => Ok(value),
            (Err(panic), None) => resume_unwind(panic),
            (outcome, Some(reason)) => {
                self.has_fault.fetch_or(outcome.is_err(), Ordering::Relaxed);
                Err(reason)
            }
        }
    }

    /// Makes this the work unit of the thread, for `work` that consists of [attempts](attempt).
    pub fn enter<T>(&self, work: impl FnOnce() -> T) -> T {
        let _restore = (Restore::set(&CURRENT, self), Restore::set(&ATTEMPT, None));
        let _counting = account::count(self.account.as_ref());
        if self.timeout.is_some() { stack::with_depth_limit(work) } else { work() }
    }

    /// Interrupts the current statement and all later ones. The first reason wins.
    pub fn stop(&self, reason: Stopped) {
        self.stopped.get_or_init(|| (reason, Instant::now()));
    }

    /// Why the work unit was stopped. Does not look at the clock, so work that finished is not reported as late.
    pub fn stopped(&self) -> Option<Stopped> {
        self.stopped.get().map(|(reason, _)| *reason)
    }

    /// Like [`WorkUnit::stopped`], but first stops the work unit if its deadline has passed.
    pub fn check(&self) -> Option<Stopped> {
        #[cfg(test)]
        faults::stop_now(self);
        if let Some(timeout) = self.allowed_time().filter(|timeout| self.elapsed() > *timeout) {
            self.stopped.get_or_init(|| (Stopped::Deadline, self.start() + timeout));
        }
        self.stopped()
    }

    /// Whether the progress handler alone has stopped the work unit, at its deadline. SQLite recovers from that fully.
    pub fn is_only_late(&self) -> bool {
        self.stopped() == Some(Stopped::Deadline) && !self.has_fault.load(Ordering::Relaxed)
    }

    pub fn timeout(&self) -> Duration {
        self.timeout.unwrap_or(TIMEOUT_MAX)
    }

    pub fn elapsed(&self) -> Duration {
        self.start().elapsed()
    }

    /// Gives back the `time` for which the work unit has waited for others.
    pub fn discount(&self, time: Duration) {
        self.paused_us.fetch_add(time.as_micros() as u64, Ordering::Relaxed);
    }

    /// Starts the timeout again. Unlike [`WorkUnit::discount`], this leaves the age by which a slow read is found.
    pub fn renew(&self) {
        self.renewed_us.store(self.elapsed().as_micros() as u64, Ordering::Relaxed);
    }

    fn allowed_time(&self) -> Option<Duration> {
        Some(self.timeout?.saturating_add(Duration::from_micros(self.renewed_us.load(Ordering::Relaxed))))
    }

    fn start(&self) -> Instant {
        self.started + Duration::from_micros(self.paused_us.load(Ordering::Relaxed))
    }

    /// The start of the current or last statement.
    pub fn statement(&self) -> String {
        self.statement.lock().clone()
    }

    /// Records the statement that runs next.
    pub fn note_statement(&self, sql: &str) {
        let end = sql.floor_char_boundary(STATEMENT_BYTES_MAX);
        self.is_deleting.store(Verb::deletes(sql), Ordering::Relaxed);
        let mut statement = self.statement.lock();
        statement.clear();
        statement.push_str(&sql[..end]);
    }
}

impl CancelOnDrop {
    pub fn new(work_unit: &Arc<WorkUnit>) -> CancelOnDrop {
        CancelOnDrop(Some(Arc::clone(work_unit)))
    }

    pub fn disarm(&mut self) {
        self.0 = None;
    }
}

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        if let Some(work_unit) = &self.0 {
            work_unit.stop(Stopped::Abandoned);
        }
    }
}

impl<T: Copy> Restore<T> {
    fn set(key: &'static std::thread::LocalKey<Cell<T>>, value: T) -> Restore<T> {
        Restore(key, key.replace(value))
    }
}

impl<T: Copy> Drop for Restore<T> {
    fn drop(&mut self) {
        self.0.set(self.1);
    }
}

/// Like [`WorkUnit::run`], for work that has to be repeated until it succeeds, such as applying committed entries. A
/// failed allocation or file access fails only this attempt, with SQLite's error for it.
pub(crate) fn attempt<T, E: From<rusqlite::Error>>(work: impl FnOnce() -> Result<T, E>) -> Result<T, E> {
    let _restore = Restore::set(&ATTEMPT, Some(None));
    match (catch_unwind(AssertUnwindSafe(work)), ATTEMPT.get().flatten()) {
        (_, Some(fault)) => Err(fault.into_sqlite().into()),
        (Ok(result), None) => result,
        (Err(panic), None) => resume_unwind(panic),
    }
}

/// Whether the work on this thread is a first run, which may still be rejected.
pub(crate) fn is_first_run() -> bool {
    ATTEMPT.get().is_none() && with_current(|work_unit| work_unit.timeout.is_some()).unwrap_or(false)
}

/// Whether a failed allocation or file access stops the work on this thread.
pub(crate) fn is_watched() -> bool {
    ATTEMPT.get().is_some() || !CURRENT.get().is_null()
}

/// Whether the work on this thread has to stop.
pub(crate) fn should_stop() -> bool {
    with_current(WorkUnit::check);
    is_stopped()
}

/// Whether the work on this thread was stopped.
pub(crate) fn is_stopped() -> bool {
    ATTEMPT.get().flatten().is_some() || with_current(WorkUnit::stopped).flatten().is_some()
}

/// Whether the work on this thread has to stop, and the progress handler has not interrupted it in time. The caller
/// must then fail SQLite's call.
fn is_overdue() -> bool {
    let overdue = with_current(|work_unit| {
        work_unit.check();
        work_unit.stopped.get().filter(|(_, since)| since.elapsed() > GRACE).map(|(reason, _)| *reason)
    });
    overdue.flatten().map(note_fault).is_some()
}

/// Fails if the work on this thread was stopped.
pub(crate) fn check_running() -> rusqlite::Result<()> {
    if is_stopped() { Err(interrupted()) } else { Ok(()) }
}

/// The error of a statement whose work unit was stopped.
pub(crate) fn interrupted() -> rusqlite::Error {
    Stopped::Cancelled.into_sqlite()
}

/// Whether the work unit of this thread has time for a function call that cannot be interrupted. If not, it is stopped.
pub(crate) fn has_time_for(call: Duration) -> bool {
    let has_time = |work_unit: &WorkUnit| {
        if work_unit.allowed_time().is_some_and(|timeout| work_unit.elapsed().saturating_add(call) > timeout) {
            work_unit.stop(Stopped::Deadline);
        }
        work_unit.stopped().is_none()
    };
    with_current(has_time).unwrap_or(true)
}

/// Records the statement that the work unit of this thread runs next.
pub(crate) fn note_statement(sql: &str) {
    with_current(|work_unit| work_unit.note_statement(sql));
}

/// Stops the work on this thread, because an allocation or a file access has failed or was rejected.
pub(crate) fn note_fault(reason: Stopped) {
    match ATTEMPT.get() {
        Some(first) => ATTEMPT.set(Some(first.or(Some(reason)))),
        None => drop(with_current(|work_unit| {
            work_unit.has_fault.store(true, Ordering::Relaxed);
            work_unit.stop(reason);
        })),
    }
}

fn with_current<T>(look: impl FnOnce(&WorkUnit) -> T) -> Option<T> {
    // SAFETY: the pointer is set only while `WorkUnit::enter` borrows the work unit on this thread.
    #[allow(unsafe_code)]
    unsafe { CURRENT.get().as_ref() }.map(look)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_renewed_work_unit_has_its_full_timeout_and_keeps_its_age() {
        let (work_unit, seconds) = (WorkUnit::new(Duration::from_secs(30)), Duration::from_secs);
        tokio::time::advance(seconds(50)).await;
        work_unit.renew();
        tokio::time::advance(seconds(29)).await;
        assert_eq!((work_unit.check(), work_unit.elapsed()), (None, seconds(79)));
        tokio::time::advance(seconds(2)).await;
        assert_eq!(work_unit.check(), Some(Stopped::Deadline));
    }
}
