//! The record of one supervised task: its errors and panics, and when it tries again.

use std::error::Error;
use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use microcluster_client::{Backoff, TaskStatus, Timestamp};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use crate::support::errors::chain;
use crate::support::tasks::panic_message;

const RESTART_BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(30));
/// How long a restarted task counts as failing.
const RECOVERY_TIME: Duration = Duration::from_secs(5);
/// A panic within this time after a restart is a repetition. The task then needs this long to count as recovered.
const REPETITION_WINDOW: Duration = Duration::from_mins(2);
const ERROR_CHARS_MAX: usize = 1_000;

/// How a task's errors are retried and reported.
#[derive(Clone, Debug)]
pub struct RetryPolicy {
    pub backoff: Backoff,
    /// How long attempts may keep failing before the log has a warning.
    pub warn_after: Duration,
    /// How long they may keep failing before `status` reports them.
    pub report_after: Duration,
    /// Whether that report is only a warning, which fails no check.
    pub is_warning: bool,
}

impl RetryPolicy {
    /// Tolerates the errors that an election or the restart of a peer causes.
    pub const DEFAULT: RetryPolicy = RetryPolicy {
        backoff: Backoff::new(Duration::from_millis(250), Duration::from_secs(2)),
        warn_after: Duration::from_secs(10),
        report_after: Duration::from_secs(30),
        is_warning: false,
    };

    /// Also tolerates the errors that the restore or the migration of a large database causes.
    pub const WARNING: RetryPolicy =
        RetryPolicy { report_after: Duration::from_mins(5), is_warning: true, ..RetryPolicy::DEFAULT };

    /// Reports the first error.
    pub const fn strict(backoff: Backoff) -> RetryPolicy {
        RetryPolicy { backoff, warn_after: Duration::ZERO, report_after: Duration::ZERO, is_warning: false }
    }

    /// For a task whose failures reach the log and `status` in another way.
    pub const fn reported_elsewhere(backoff: Backoff) -> RetryPolicy {
        RetryPolicy { backoff, warn_after: Duration::MAX, report_after: Duration::MAX, is_warning: false }
    }
}

/// A supervised task reports the result of each attempt here, and waits here for the next one.
pub struct Task {
    pub name: String,
    record: Mutex<TaskRecord>,
    rescheduled: Notify,
    #[cfg(feature = "test-util")]
    injected_panic: Notify,
}

struct TaskRecord {
    policy: RetryPolicy,
    status: Option<TaskStatus>,
    failures: Option<Failures>,
    restart: Option<Restart>,
    /// When the running attempt started, and how long it may take.
    attempt: Option<(Instant, Duration)>,
}

/// The failed attempts since the last success.
struct Failures {
    first_at: Instant,
    last_at: Instant,
    backoff: Backoff,
    retry_at: Option<Instant>,
    is_logged: bool,
    /// An outage explains the failures so far, so the tolerated time starts with the next one.
    are_excused: bool,
}

/// The restart after the last panic.
struct Restart {
    at: Instant,
    recovered_at: Instant,
    backoff: Backoff,
}

impl Task {
    /// Replaces [`RetryPolicy::DEFAULT`].
    pub fn set_policy(&self, policy: RetryPolicy) {
        self.record.lock().policy = policy;
    }

    /// Counts the task as failing while an attempt, given by its start and its limit, is overdue. This needs no timer,
    /// so it also notices an attempt that blocks its thread.
    pub fn set_running_attempt(&self, attempt: Option<(Instant, Duration)>) {
        self.record.lock().attempt = attempt;
    }

    /// Records the result of an attempt, and returns its value.
    pub fn note<T>(&self, result: Result<T, impl Error>) -> Option<T> {
        match &result {
            Ok(_) => self.succeeded(),
            Err(error) => self.failed(&chain(error)),
        }
        result.ok()
    }

    pub fn succeeded(&self) {
        let failures = self.record.lock().failures.take();
        if failures.is_some_and(|failures| failures.is_logged) {
            tracing::info!(task = self.name, "a background task has recovered");
        }
    }

    /// Records a failed attempt, and schedules the next one.
    pub fn failed(&self, error: &str) {
        let (mut record, now) = (self.record.lock(), Instant::now());
        let is_new = record.set_error(error);
        let RetryPolicy { backoff, warn_after, .. } = record.policy.clone();
        let first =
            Failures { first_at: now, last_at: now, backoff, retry_at: None, is_logged: false, are_excused: false };
        let failures = record.failures.get_or_insert(first);
        if std::mem::take(&mut failures.are_excused) {
            failures.first_at = now;
        }
        (failures.last_at, failures.retry_at) = (now, Some(now + failures.backoff.next_delay()));
        let warns = now - failures.first_at >= warn_after && (!failures.is_logged || is_new && warn_after.is_zero());
        failures.is_logged |= warns;
        drop(record);
        if warns {
            tracing::warn!(task = self.name, error, "a background task is failing; retrying");
        } else {
            tracing::debug!(task = self.name, error, "a background task failed; retrying");
        }
    }

    /// Logs and records an error that is not retried. The task does not count as failing.
    pub fn warn(&self, error: &str) {
        self.record.lock().set_error(error);
        tracing::warn!(task = self.name, "{error}");
    }

    /// Completes once after each failed attempt, when its backoff has passed. Cancel safe.
    pub async fn retry_due(&self) {
        loop {
            let Some(retry_at) = self.retry_at() else { return std::future::pending().await };
            if timeout_at(retry_at, self.rescheduled.notified()).await.is_err() {
                break;
            }
        }
        if let Some(failures) = &mut self.record.lock().failures {
            failures.retry_at = None;
        }
    }

    pub fn is_backing_off(&self) -> bool {
        self.retry_at().is_some_and(|retry_at| retry_at > Instant::now())
    }

    /// Makes the task panic where it waits.
    #[cfg(feature = "test-util")]
    pub fn inject_panic(&self) {
        self.injected_panic.notify_one();
    }

    pub(super) fn new(name: &str) -> Task {
        Task {
            name: name.to_owned(),
            record: Mutex::new(TaskRecord {
                policy: RetryPolicy::DEFAULT,
                status: None,
                failures: None,
                restart: None,
                attempt: None,
            }),
            rescheduled: Notify::new(),
            #[cfg(feature = "test-util")]
            injected_panic: Notify::new(),
        }
    }

    /// Runs `work`. Logs its panic, and returns the message.
    pub(super) async fn catch_panic(&self, work: BoxFuture<'_, ()>) -> Result<(), String> {
        #[cfg(feature = "test-util")]
        let work = async {
            tokio::select! {
                biased;
                () = work => {}
                () = self.injected_panic.notified() => panic!("injected by a test"),
            }
        };
        // Unwind-safe: the future is dropped, and a task that shares fragile state is critical.
        let Err(panic) = AssertUnwindSafe(work).catch_unwind().await else { return Ok(()) };
        let panic = panic_message(&*panic);
        tracing::error!(task = self.name, panic, "a background task panicked");
        Err(panic.to_owned())
    }

    /// Records a panic, and returns when to restart the task.
    pub(super) fn schedule_restart(&self, panic: &str) -> Instant {
        let (mut record, now) = (self.record.lock(), Instant::now());
        record.set_error(&format!("it panicked: {panic}"));
        record.status.get_or_insert_default().restarts += 1;
        let (mut backoff, recovery_time) = match record.restart.take() {
            Some(previous) if now < previous.at + REPETITION_WINDOW => (previous.backoff, REPETITION_WINDOW),
            _ => (RESTART_BACKOFF, RECOVERY_TIME),
        };
        let at = now + backoff.next_delay();
        (record.restart, record.failures) = (Some(Restart { at, recovered_at: at + recovery_time, backoff }), None);
        at
    }

    /// Also restarts the time for which errors are tolerated.
    pub(super) fn retry_now(&self) {
        let (TaskRecord { policy, failures, .. }, now) = (&mut *self.record.lock(), Instant::now());
        if let Some(failures) = failures {
            (failures.first_at, failures.last_at, failures.retry_at) = (now, now, Some(now));
            failures.backoff = policy.backoff.clone();
            // The next attempt of such a task may be a day away, and one failure then must not be enough.
            failures.are_excused = policy.is_warning;
            self.rescheduled.notify_one();
        }
    }

    /// `None` before the first error.
    pub(super) fn status(&self) -> Option<TaskStatus> {
        let TaskRecord { policy, status, failures, restart, attempt } = &*self.record.lock();
        if let Some((started_at, limit)) = attempt.filter(|(started_at, limit)| started_at.elapsed() > *limit) {
            let (mut status, elapsed) = (status.clone().unwrap_or_default(), started_at.elapsed());
            let overdue_at = Timestamp::now().unix_seconds() - elapsed.saturating_sub(limit).as_secs().cast_signed();
            status.failed_at = Timestamp::from_unix_seconds(overdue_at).unwrap_or_default();
            status.last_error =
                format!("its run has not finished after {} s; check what it waits for", elapsed.as_secs());
            status.is_failing = true;
            return Some(status);
        }
        let mut status = status.clone()?;
        let keeps_failing = failures.as_ref().is_some_and(|it| it.last_at - it.first_at >= policy.report_after);
        status.has_warning = keeps_failing && policy.is_warning;
        status.is_failing = keeps_failing && !policy.is_warning
            || restart.as_ref().is_some_and(|restart| Instant::now() < restart.recovered_at);
        Some(status)
    }

    fn retry_at(&self) -> Option<Instant> {
        self.record.lock().failures.as_ref()?.retry_at
    }
}

impl TaskRecord {
    /// Returns whether the error differs from the previous one.
    fn set_error(&mut self, error: &str) -> bool {
        let status = self.status.get_or_insert_default();
        status.failed_at = Timestamp::from_unix_seconds(Timestamp::now().unix_seconds()).unwrap_or_default();
        std::mem::replace(&mut status.last_error, error.chars().take(ERROR_CHARS_MAX).collect()) != status.last_error
    }
}
