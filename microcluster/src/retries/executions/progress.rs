//! The progress of tracked requests. A handler reports it in memory, and its member copies it into the records.

use std::collections::HashMap;
use std::time::Duration;

use microcluster_client::OperationProgress;

use super::{Executions, records_have_progress};
use crate::db::periodic;
use crate::error::Chain;
use crate::membership::tables::request_records;
use crate::node::Node;
use crate::state::State;

/// The shortest time between two writes of a member, however many of its handlers report.
const WRITE_PAUSE: Duration = Duration::from_secs(2);
/// The longest step in a record, in characters.
const STEP_MAX: usize = 100;

/// # Within tracked requests
impl State {
    /// Reports that a [tracked](crate::Action::tracked) request has done `done` of the `total` units of its `step`.
    /// Pass a `total` of 0 if it is unknown. Clients, `microctl operations` and the console show the newest report.
    ///
    /// ```
    /// use microcluster::{Error, Response, Result, State};
    ///
    /// # const BLOCKS: u64 = 100;
    /// # async fn wipe(block: u64) -> Result<()> { Ok(()) }
    /// async fn disk_wipe(state: State) -> Result<Response> {
    ///     for block in 0..BLOCKS {
    ///         state.progress("wiping", block, BLOCKS);
    ///         let wiped = state.cancellation().run_until_cancelled(wipe(block)).await;
    ///         wiped.ok_or_else(|| Error::conflict("the wipe was cancelled"))??;
    ///     }
    ///     Ok(Response::empty())
    /// }
    /// ```
    ///
    /// This never waits, so call it as often as you like. The member stores the first 100 characters of `step` and the
    /// numbers at most every 2 s, and with the outcome. It stores nothing while a transaction holds the write lock.
    ///
    /// The call has no effect unless this is the state of a tracked handler that is still running, or a clone of it.
    pub fn progress(&self, step: &str, done: u64, total: u64) {
        if let Some(run) = self.tracked_run() {
            self.components().executions.report(run, OperationProgress::new(format!("{step:.STEP_MAX$}"), done, total));
        }
    }
}

impl Executions {
    fn report(&self, run: i64, progress: OperationProgress) {
        if let Some(listed) = self.runs.lock().get_mut(&run)
            && listed.progress.as_ref() != Some(&progress)
        {
            listed.progress = Some(progress);
            self.reported.notify_one();
        }
    }

    /// The newest progress of each run that has any.
    fn reports(&self) -> HashMap<i64, OperationProgress> {
        self.runs.lock().iter().filter_map(|(run, listed)| Some((*run, listed.progress.clone()?))).collect()
    }

    /// Stores the reports that have changed, until it is dropped.
    pub(super) async fn store_reports(&self, node: &Node) {
        let mut stored = HashMap::<i64, OperationProgress>::new();
        loop {
            let newest = self.reports();
            let updates: Vec<_> = newest
                .iter()
                .filter(|&(run, progress)| stored.get(run) != Some(progress))
                .map(|(run, progress)| request_records::set_progress(*run, progress))
                .collect();
            if updates.is_empty() {
                self.reported.notified().await;
                continue;
            }
            if records_have_progress(node) {
                // An ordinary write would start the timeouts of an open transaction, which may be the handler's own.
                match periodic(node.system_db.batch(updates)).await {
                    Ok(_) => stored = newest,
                    Err(error) => tracing::debug!(error = %Chain(&error), "cannot store the progress of requests yet"),
                }
            }
            tokio::time::sleep(WRITE_PAUSE).await;
        }
    }
}
