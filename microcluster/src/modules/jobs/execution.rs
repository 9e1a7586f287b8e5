//! One run of a job: its timeout, its cancellation, and its errors and panics.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::FutureExt;
use tokio_util::sync::CancellationToken;

use super::definition::Job;
use crate::db::{Fence, Requester, TablesRead};
use crate::error::Chain;
use crate::node::Node;
use crate::state::{Freshness, JobRun, LoadedValue, PreviousRun, State, WatchingJob};
use crate::tasks::panic_message;

/// How long a cancelled run may take to return before it is dropped. When the daemon stops, it has the drain timeout.
pub(crate) const GRACE: Duration = Duration::from_millis(500);
/// The most bytes of an error that are kept.
const ERROR_BYTES_MAX: usize = 1_000;

/// The outcome of a run.
#[derive(Default)]
pub(super) struct Ended {
    /// Why it failed.
    pub error: Option<String>,
    /// The message of an error that the job returned, without its private causes.
    pub message: Option<String>,
    /// It failed only because it needs the pending upgrade.
    pub awaits_upgrade: bool,
    /// It was dropped before it finished, so one of its writes may still be in flight.
    pub is_cut_off: bool,
    /// It succeeded, and cannot have returned early because of a cancellation.
    pub is_complete: bool,
    /// The value of a cache, if the run is complete.
    pub loaded: Option<LoadedValue>,
}

/// Runs the job once.
pub(super) async fn run_once(
    job: &Job,
    state: &State,
    node: &Arc<Node>,
    cancelled: CancellationToken,
    fence: Option<Fence>,
    previous: PreviousRun,
) -> Ended {
    let limit = job.timeout(state.settings().hook_timeout);
    // A task has no timeout, and reads caches as a handler does.
    let (freshness, _running) = limit.map(|_| Freshness::applied_on(node).for_run()).unzip();
    let watching = job.tables_read.clone().map(|tables_read| WatchingJob { name: job.name.clone(), tables_read });
    let job_run = Arc::new(JobRun { previous, watching, ..JobRun::default() });
    let job_state = state.for_job(node.clone(), cancelled.clone(), fence, job_run.clone(), freshness);
    // Unwind safe: the future is dropped after a panic. The application has to keep its shared values consistent.
    let requester = Requester::described_as(format!("job {}", job.name));
    let work = async {
        let mut work = (job.work)(job_state);
        std::future::poll_fn(|context| job.watched.poll(|| work.as_mut().poll(context))).await
    };
    let run = AssertUnwindSafe(requester.scope(TablesRead::scope(job.tables_read.clone(), work))).catch_unwind();
    let mut run = std::pin::pin!(run);
    let ended = tokio::select! {
        ended = &mut run => Some(ended),
        () = tokio::time::sleep(limit.unwrap_or_default()), if limit.is_some() => None,
        () = cancelled.cancelled() => None,
    };
    let (ended, too_long) = match ended {
        Some(ended) => (Some(ended), None),
        None => {
            let too_long = limit.filter(|_| !cancelled.is_cancelled());
            cancelled.cancel();
            let returned = tokio::select! {
                biased;
                returned = run => Some(returned),
                () = grace(state, node) => None,
            };
            (returned, too_long)
        }
    };
    let is_cut_off = !matches!(ended, Some(Ok(_)));
    let message = if let Some(Ok(Err(error))) = &ended { Some(cut(error.message().to_owned())) } else { None };
    let awaits_upgrade = too_long.is_none() && matches!(&ended, Some(Ok(Err(error))) if error.awaits_upgrade);
    let error = match (too_long, ended) {
        (Some(limit), _) => Some(format!("it was stopped, because it took longer than {limit:?}")),
        (None, Some(Ok(Ok(())))) => None,
        (None, Some(Ok(Err(error)))) => Some(Chain(&error).to_string()),
        (None, Some(Err(panic))) => Some(format!("it panicked: {}", panic_message(&*panic))),
        (None, None) => Some("it did not return after it was cancelled, and was dropped".to_owned()),
    };
    let may_have_skipped = cancelled.is_cancelled() && job_run.watches_cancellation.load(Ordering::Relaxed);
    let is_complete = error.is_none() && !may_have_skipped;
    let loaded = job_run.loaded.lock().take().filter(|_| is_complete);
    Ended { error: error.map(cut), message, awaits_upgrade, is_cut_off, is_complete, loaded }
}

/// Completes when a cancelled run has to return.
async fn grace(state: &State, node: &Node) {
    if state.stopping().is_cancelled() {
        // Without a quorum a write of the job would only wait.
        let mut raft = node.system_db.status_watch();
        let is_alone = raft.wait_for(|status| !status.has_quorum);
        if tokio::time::timeout(state.settings().drain_timeout, is_alone).await.is_err() {
            return;
        }
    }
    tokio::time::sleep(GRACE).await;
}

/// The error without what is over the limit.
fn cut(mut error: String) -> String {
    error.truncate(error.floor_char_boundary(ERROR_BYTES_MAX));
    error
}
