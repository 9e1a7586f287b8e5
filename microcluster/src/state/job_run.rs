//! The part of a [`State`] that belongs to one run of a job.

use std::any::Any;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use parking_lot::Mutex;

use super::State;
use crate::db::TablesRead;

/// The outcome of a job's previous run, from [`State::previous_run`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum PreviousRun {
    /// It returned `Ok`.
    Succeeded,
    /// It returned an error, panicked or timed out.
    Failed,
    /// This is the first run since a start, a failover or a cancellation, which may have interrupted the previous one.
    #[default]
    Unknown,
}

/// The value of a cache.
pub(crate) type LoadedValue = Arc<dyn Any + Send + Sync>;

#[derive(Default)]
pub(crate) struct JobRun {
    pub previous: PreviousRun,
    /// The job has called [`State::cancelled`] or [`State::cancellation`], and so may return `Ok` before it is done.
    pub watches_cancellation: AtomicBool,
    /// Set for a member job or a cache.
    pub watching: Option<WatchingJob>,
    pub loaded: Mutex<Option<LoadedValue>>,
}

/// A job that runs after changes of the tables that it reads.
pub(crate) struct WatchingJob {
    pub name: Arc<str>,
    pub tables_read: Arc<TablesRead>,
}

/// # Within jobs
impl State {
    /// In a job, the outcome of its previous run on this member. Elsewhere, [`PreviousRun::Unknown`].
    ///
    /// A run may fail after it has written a file, but before the service has loaded it. A
    /// [member job](crate::Builder::member_job) must therefore skip unchanged work only after a success:
    ///
    /// ```
    /// use microcluster::{PreviousRun, State};
    ///
    /// fn needs_reload(state: &State, old: &str, new: &str) -> bool {
    ///     old != new || state.previous_run() != PreviousRun::Succeeded
    /// }
    /// ```
    ///
    /// The first run after each start of the daemon gets `Unknown`, and so reloads once. If that is too disruptive,
    /// compare with a second file that you write only after the reload has succeeded.
    #[must_use]
    pub fn previous_run(&self) -> PreviousRun {
        self.job_run().map(|run| run.previous).unwrap_or_default()
    }

    /// Hands the result of a cache's load to its runner, which publishes it only if the run counts as a success.
    pub(crate) fn set_loaded(&self, value: LoadedValue) {
        if let Some(run) = self.job_run() {
            *run.loaded.lock() = Some(value);
        }
    }

    /// The member job or the cache that this state belongs to.
    pub(crate) fn watching_job(&self) -> Option<&WatchingJob> {
        self.job_run()?.watching.as_ref()
    }

    pub(super) fn job_run(&self) -> Option<&JobRun> {
        self.1.as_ref()?.job_run.as_deref()
    }
}
