//! A running read, write or transaction: its deadline, its cancellation, and the limits on SQLite while it runs.
//!
//! SQLite's callbacks find the operation of their thread with [`should_stop`]. The progress handler interrupts a
//! running statement. The `allocator` stops the compiler, which calls no handler for most of its work.

mod allocator;
mod overcommit;
mod stack;

use std::cell::Cell;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::db::entry::Failure;

pub(crate) use overcommit::is_overcommitted;
pub(crate) use stack::without_depth_limit;

/// How much of a statement is kept for the list of running statements.
const STATEMENT_BYTES_MAX: usize = 400;
/// Timeouts are cut to this length, so that adding them to an `Instant` cannot overflow.
pub(crate) const TIMEOUT_MAX: Duration = Duration::from_secs(365 * 24 * 3600);

thread_local! {
    /// The operation of the innermost [`Operation::run`] on this thread, or null.
    static CURRENT: Cell<*const Operation> = const { Cell::new(std::ptr::null()) };
}

/// A running read, write or transaction.
#[derive(Debug)]
pub(crate) struct Operation {
    started: Instant,
    /// `None` for committed entries, which no limit may stop.
    timeout: Option<Duration>,
    /// The first reason to stop, and when it arose.
    stopped: OnceLock<(Stopped, Instant)>,
    /// The start of the current statement.
    statement: Mutex<String>,
}

/// Why an operation has to stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stopped {
    Deadline,
    /// The compiler needed too much stack or memory.
    TooComplex,
    Cancelled,
    Shutdown,
    /// An open transaction got no statement for this long.
    Idle(Duration),
    /// The member no longer holds the write lock.
    LockLost,
    /// A closure that started without the write lock has tried to write.
    NeedsLock,
    /// A read has held the write-ahead log, which has passed this limit in bytes.
    WalLimit(u64),
}

impl Operation {
    /// Starts an operation that may take `timeout`.
    pub fn new(timeout: Duration) -> Operation {
        Operation { timeout: Some(timeout), ..Operation::unlimited() }
    }

    /// Starts an operation that only [`Operation::stop`] interrupts.
    pub fn unlimited() -> Operation {
        Operation { started: Instant::now(), timeout: None, stopped: OnceLock::new(), statement: Mutex::default() }
    }

    /// Runs `work`, in which SQLite obeys this operation. After a stop, the connection should be closed.
    pub fn run<T>(&self, work: impl FnOnce() -> T) -> T {
        struct ResetOnDrop(*const Operation);
        impl Drop for ResetOnDrop {
            fn drop(&mut self) {
                CURRENT.set(self.0);
            }
        }
        let _restore = ResetOnDrop(CURRENT.replace(self));
        if self.timeout.is_some() { stack::with_depth_limit(work) } else { work() }
    }

    /// Interrupts the current statement and all later ones. The first reason wins.
    pub fn stop(&self, reason: Stopped) {
        self.stopped.get_or_init(|| (reason, Instant::now()));
    }

    /// Why the operation was stopped. Does not look at the clock, so work that finished is not reported as late.
    pub fn stopped(&self) -> Option<Stopped> {
        self.stopped.get().map(|(reason, _)| *reason)
    }

    /// Like [`Operation::stopped`], but first stops the operation if its deadline has passed.
    pub fn check(&self) -> Option<Stopped> {
        if let Some(timeout) = self.timeout.filter(|timeout| self.elapsed() > *timeout) {
            self.stopped.get_or_init(|| (Stopped::Deadline, self.started + timeout));
        }
        self.stopped()
    }

    /// The failure of a request that was stopped for `reason`.
    pub fn failure(&self, reason: Stopped) -> Failure {
        let cancelled = |reason: &str| Failure::Cancelled { reason: reason.to_owned() };
        match reason {
            Stopped::Deadline => Failure::TooLong { limit: self.timeout() },
            Stopped::TooComplex => Failure::Refused {
                message: "the statement is nested too deeply or expands too far, counting its subqueries, views, \
                          triggers and generated columns; split it into simpler statements"
                    .to_owned(),
            },
            Stopped::Cancelled => cancelled("an operator cancelled it"),
            Stopped::Shutdown => cancelled("the member that ran it is shutting down"),
            Stopped::WalLimit(limit) => cancelled(&format!(
                "it held the write-ahead log while writes grew that past its limit of {} MiB; repeat or shorten the \
                 read, or raise --wal-limit (the limit is lower while disk space is short)",
                limit >> 20
            )),
            Stopped::Idle(_) | Stopped::LockLost | Stopped::NeedsLock => Failure::Conflict,
        }
    }

    pub fn timeout(&self) -> Duration {
        self.timeout.unwrap_or(TIMEOUT_MAX)
    }

    pub fn elapsed(&self) -> Duration {
        self.started.elapsed()
    }

    /// The start of the current or last statement.
    pub fn statement(&self) -> String {
        self.statement.lock().clone()
    }

    /// Records the statement that runs next.
    pub fn note_statement(&self, sql: &str) {
        let end = (0..=STATEMENT_BYTES_MAX.min(sql.len())).rfind(|end| sql.is_char_boundary(*end));
        let mut statement = self.statement.lock();
        statement.clear();
        statement.push_str(&sql[..end.unwrap_or_default()]);
    }
}

/// Whether the operation of this thread has to stop.
pub(crate) fn should_stop() -> bool {
    with_current(|operation| operation.check().is_some()).unwrap_or(false)
}

/// Whether the operation of this thread was stopped.
pub(crate) fn is_stopped() -> bool {
    with_current(|operation| operation.stopped().is_some()).unwrap_or(false)
}

/// Whether the operation of this thread has time for a function call that cannot be interrupted. If not, it is stopped.
pub(crate) fn has_time_for(call: Duration) -> bool {
    let has_time = |operation: &Operation| {
        if operation.timeout.is_some_and(|timeout| operation.elapsed().saturating_add(call) > timeout) {
            operation.stop(Stopped::Deadline);
        }
        operation.stopped().is_none()
    };
    with_current(has_time).unwrap_or(true)
}

/// Records the statement that the operation of this thread runs next.
pub(crate) fn note_statement(sql: &str) {
    with_current(|operation| operation.note_statement(sql));
}

fn with_current<T>(look: impl FnOnce(&Operation) -> T) -> Option<T> {
    // SAFETY: the pointer is set only while `Operation::run` borrows the operation on this thread.
    #[allow(unsafe_code)]
    unsafe { CURRENT.get().as_ref() }.map(look)
}
