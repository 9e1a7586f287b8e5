//! Keeps the records of this member in step with its handlers. Only the member itself can know that a handler is over,
//! so no timeout closes a record.
//!
//! A record names the member's join ID, which survives a rebuild, and a random ID of the process. Each member compares
//! its open records with the list of runs in its memory:
//!
//! | open record | meaning | action |
//! |---|---|---|
//! | listed, and cancelled or abandoned | its handler should stop | cancel the handler's token |
//! | listed, and its handler has stopped | it was dropped, or its response is not stored yet | store the outcome |
//! | of this process, but not listed | the claim's outcome was unknown, so the handler never started | delete it |
//! | of another process | the member has restarted | mark it as interrupted |
//!
//! When a member is removed, the removal's last transaction closes that member's records. A record that an operator has
//! abandoned stays open until one of these steps closes it, because the cluster needs it to reject the handler's later
//! writes.

mod progress;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use microcluster_client::OperationProgress;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::api::request_scope::RequestScope;
use crate::config::OperationLimits;
use crate::db::{self, AsInternal, Consistency, Level, QueryResult, Statement, periodic};
use crate::error::Chain;
use crate::membership::tables::request_records::{self, Ending};
use crate::node::Node;
use crate::state::State;
use crate::supervisor::{Attempt, FirstRun, Period, Periodic, Schedule, Task};

const EXPIRY_INTERVAL: Duration = Duration::from_mins(1);
/// The shortest time between two comparisons of the records with the handlers.
const COMPARISON_PAUSE: Duration = Duration::from_millis(50);

/// The tracked requests of this process. They outlive a `Node`, which a rebuild or a new address replaces.
///
/// A run is listed from before its claim until its record is closed, unless it never starts. An open record of this
/// process that is not listed has therefore never started, and never will.
pub(crate) struct Executions {
    process: i64,
    runs: Mutex<HashMap<i64, Run>>,
    changed: Notify,
    /// A handler has reported new progress.
    reported: Notify,
}

struct Run {
    /// How it has ended, if that is not stored yet. `None` while the request's own task is responsible.
    ending: Option<Ending>,
    progress: Option<OperationProgress>,
    cancellation: CancellationToken,
}

/// One run. If it is dropped with an open record, [`close_records`] takes over.
pub(super) struct Execution<'a> {
    executions: &'a Executions,
    pub run: i64,
    /// Not cancelled when the handler returns, because its tasks may outlive it.
    pub cancellation: CancellationToken,
    unrecorded: Option<Ending>,
}

/// The record was interrupted while its handler ran.
pub(super) struct Abandoned;

impl Default for Executions {
    fn default() -> Self {
        Executions { process: rand::random(), runs: Mutex::default(), changed: Notify::new(), reported: Notify::new() }
    }
}

impl Executions {
    pub(super) fn begin(&self, stopping: &CancellationToken) -> Execution<'_> {
        let (run, cancellation) = (rand::random(), stopping.child_token());
        self.runs.lock().insert(run, Run { ending: None, progress: None, cancellation: cancellation.clone() });
        Execution { executions: self, run, cancellation, unrecorded: None }
    }

    /// The statements that store a run's outcome and its last progress.
    fn closing(&self, node: &Node, run: i64, ending: &Ending) -> Vec<Statement> {
        let last = self.runs.lock().get(&run).and_then(|listed| listed.progress.clone());
        request_records::close(run, ending, last.as_ref().filter(|_| records_have_progress(node)))
    }

    async fn close_due(&self, node: &Node) -> Result<(), db::Error> {
        let mut due: Vec<_> =
            self.runs.lock().iter().filter_map(|(run, listed)| Some((*run, listed.ending.clone()?))).collect();
        // The replica may lack the response that this member has just stored.
        if !self.compare(node, Consistency::Local).await?.is_empty() {
            due.extend(self.compare(node, Consistency::Linearizable).await?);
        }
        for (run, ending) in due {
            node.system_db.batch(self.closing(node, run, &ending)).await?;
            self.runs.lock().remove(&run);
        }
        Ok(())
    }

    /// Cancels the handlers that should stop, and returns the open records that are not listed.
    async fn compare(&self, node: &Node, consistency: Consistency) -> Result<Vec<(i64, Ending)>, db::Error> {
        let member = node.id;
        let open = node.system_db.read(consistency, move |db| request_records::open_on(db, member)).await?;
        let ending = |process| match process == self.process {
            true => Ending::NeverStarted,
            false => Ending::Interrupted("its member restarted"),
        };
        let (runs, mut unlisted) = (self.runs.lock(), Vec::new());
        for record in open {
            match runs.get(&record.run) {
                Some(listed) if record.should_stop => listed.cancellation.cancel(),
                Some(_) => {}
                None => unlisted.push((record.run, ending(record.process))),
            }
        }
        Ok(unlisted)
    }
}

impl Execution<'_> {
    pub fn process(&self) -> i64 {
        self.executions.process
    }

    pub fn start(&mut self) {
        self.unrecorded = Some(Ending::Interrupted("its handler timed out or panicked"));
    }

    /// Stores the outcome. If that fails, a background task stores it later, and the client gets its response
    /// meanwhile.
    pub async fn finish(mut self, state: &State, ending: Ending) -> Result<(), Abandoned> {
        let ending = self.unrecorded.insert(ending);
        let Ok(node) = state.node() else { return Ok(()) };
        let close = self.executions.closing(&node, self.run, ending);
        // The caller may have lost its access by now.
        match RequestScope::default().enter(node.system_db.batch(close)).await {
            Ok(results) => {
                self.unrecorded = None;
                if results.first() == Some(&QueryResult::Changed { rows_affected: 0 }) {
                    return Err(Abandoned);
                }
            }
            Err(error) => tracing::warn!(error = %Chain(&error), "cannot store a response yet; retrying"),
        }
        Ok(())
    }
}

impl Drop for Execution<'_> {
    fn drop(&mut self) {
        let mut runs = self.executions.runs.lock();
        match (self.unrecorded.take(), runs.get_mut(&self.run)) {
            (Some(ending), Some(listed)) => listed.ending = Some(ending),
            _ => drop(runs.remove(&self.run)),
        }
        self.executions.changed.notify_one();
    }
}

/// Closes this member's records whose handlers are over, including those from before a restart. It stores the progress
/// of the others concurrently, because that write may wait for the write lock.
pub(crate) async fn close_records(state: State, node: Arc<Node>, task: Arc<Task>) {
    tokio::select! {
        () = compare_after_changes(&state, &node, &task) => {}
        () = state.components().executions.store_reports(&node) => {}
    }
}

async fn compare_after_changes(state: &State, node: &Node, task: &Task) {
    let (executions, mut changes) =
        (&state.components().executions, node.system_db.watch_rows([request_records::TABLE]));
    // Close no records during a shutdown. A dropped handler's threads can run until the process exits, so its lock must
    // stay held.
    while !state.stopping().is_cancelled() {
        task.note(executions.close_due(node).await);
        tokio::time::sleep(COMPARISON_PAUSE).await;
        tokio::select! {
            changed = changes.changed() => if changed.is_err() { return },
            () = executions.changed.notified() => {}
            () = task.retry_due() => {}
        }
    }
}

/// Whether the records have the columns for progress and cancellation.
pub(super) fn records_have_progress(node: &Node) -> bool {
    node.system_db.internal().has_version(Level::EXACT_GUARDS)
}

/// The longest time for which a record outlasts its expiry.
pub(super) fn expiry_interval(limits: OperationLimits) -> Duration {
    EXPIRY_INTERVAL.min(limits.retention)
}

/// Deletes expired records while this member leads.
pub(crate) async fn expire_records(state: State, node: Arc<Node>, task: Arc<Task>) {
    task.repeat(RecordExpiry { state, node }).await;
}

struct RecordExpiry {
    state: State,
    node: Arc<Node>,
}

impl Periodic for RecordExpiry {
    const SCHEDULE: Schedule = Schedule { first_run: FirstRun::WhenDue, retries_early: false, ..Schedule::ESSENTIAL };

    fn period(&self) -> Period {
        Period::Aligned(expiry_interval(self.state.settings().operation_limits))
    }

    async fn run(&mut self) -> Attempt {
        let database = &self.node.system_db;
        let expire = async {
            while database.status().is_leader() && database.local_transaction(request_records::delete_expired).await? {}
            Ok::<_, db::Error>(())
        };
        periodic(expire).await.into()
    }
}
