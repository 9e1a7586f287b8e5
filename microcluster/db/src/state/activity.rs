//! The statements and transactions that are running on this member, for operators to list and cancel.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::work_unit::{Stopped, WorkUnit};
use crate::entry::Error;
use crate::sql::tokens;
use crate::support::supervisor::Task;

/// The log, `status` and a metric report a write that takes longer than this.
pub const SLOW: Duration = Duration::from_secs(2);
/// During a shutdown, a work unit may take this long before it is cancelled.
pub(crate) const SHUTDOWN_GRACE: Duration = Duration::from_secs(1);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The running work units of this member.
#[derive(Default)]
pub struct Activity {
    running: Mutex<BTreeMap<u32, ListedActivity>>,
    is_stopping: AtomicBool,
    is_closed: AtomicBool,
    slow_writes: AtomicU64,
    session_resets: AtomicU64,
}

/// What a work unit does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs)]
pub enum ActivityKind {
    Read,
    /// A plain write that the leader executes before it is logged. It holds the write lock.
    Write,
    /// A transaction that holds the write lock.
    Transaction,
    /// Committed entries. They cannot be cancelled.
    Apply,
}

/// A running work unit, as an operator sees it.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[allow(missing_docs)]
pub struct RunningWorkUnit {
    pub id: u32,
    pub kind: ActivityKind,
    pub client: String,
    pub elapsed: Duration,
    /// The start of the current statement, without string and blob literals.
    pub statement: String,
}

struct ListedActivity {
    kind: ActivityKind,
    client: String,
    work_unit: Arc<WorkUnit>,
    is_reported: bool,
}

/// Keeps a work unit in the list until it is dropped.
#[allow(missing_docs)]
pub struct Listing {
    activity: Option<Arc<Activity>>,
    id: u32,
    pub work_unit: Arc<WorkUnit>,
}

#[allow(missing_docs)]
impl Activity {
    /// Adds a work unit to the list.
    pub fn start(self: &Arc<Self>, kind: ActivityKind, client: String, work_unit: WorkUnit) -> Listing {
        let work_unit = Arc::new(work_unit);
        let mut running = self.running.lock();
        if self.is_closed.load(Ordering::Relaxed) && kind != ActivityKind::Read {
            work_unit.stop(Stopped::Shutdown);
        }
        // Random, so that an id names one work unit in the whole cluster.
        let id = std::iter::repeat_with(rand::random).find(|id| !running.contains_key(id)).unwrap_or_default();
        running.insert(id, ListedActivity { kind, client, work_unit: Arc::clone(&work_unit), is_reported: false });
        Listing { activity: Some(Arc::clone(self)), id, work_unit }
    }

    pub fn list(&self) -> Vec<RunningWorkUnit> {
        self.running.lock().iter().map(|(id, listed)| listed.running(*id)).collect()
    }

    /// Whether this member is applying committed entries.
    pub fn is_applying(&self) -> bool {
        self.running.lock().values().any(|listed| listed.kind == ActivityKind::Apply)
    }

    /// The id and the duration of the oldest read, if it has run for longer than `least`.
    pub fn oldest_read(&self, least: Duration) -> Option<(u32, Duration)> {
        let running = self.running.lock();
        let reads = running.iter().filter(|(_, listed)| listed.kind == ActivityKind::Read);
        let oldest = reads.map(|(id, listed)| (*id, listed.work_unit.elapsed())).max_by_key(|(_, elapsed)| *elapsed);
        oldest.filter(|(_, elapsed)| *elapsed > least)
    }

    /// Stops the reads that have run for longer than `least`.
    pub fn stop_reads(&self, least: Duration, reason: Stopped) {
        for (id, listed) in self.running.lock().iter().filter(|(_, listed)| listed.kind == ActivityKind::Read) {
            let elapsed = listed.work_unit.elapsed();
            if elapsed > least && listed.work_unit.stopped().is_none() {
                listed.work_unit.stop(reason);
                let (id, failure) = (format!("{id:08x}"), Error::from(listed.work_unit.failure(reason)));
                tracing::warn!(id, client = listed.client, ?elapsed, %failure, "stopped a read");
            }
        }
    }

    /// Cancels the work unit with this id, or those with this [tag](tagged). Returns whether any of them runs on this
    /// member and can be cancelled.
    pub fn cancel(&self, id: u32) -> bool {
        let mut is_found = false;
        for (own_id, listed) in self.running.lock().iter() {
            if listed.kind != ActivityKind::Apply && (*own_id == id || has_tag(&listed.client, id)) {
                listed.work_unit.stop(Stopped::Cancelled);
                is_found = true;
            }
        }
        is_found
    }

    /// From now on, cancels writes that delay the shutdown. Short ones still finish.
    pub fn start_shutdown(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
        self.check();
    }

    /// Interrupts all writes, including committed entries. Those record no outcome, and are applied again after the
    /// next start.
    pub fn close(&self) {
        let running = self.running.lock();
        self.is_closed.store(true, Ordering::Relaxed);
        let writes = running.values().filter(|listed| listed.kind != ActivityKind::Read);
        writes.for_each(|listed| listed.work_unit.stop(Stopped::Shutdown));
    }

    /// How many writes have taken longer than [`SLOW`].
    pub fn slow_writes(&self) -> u64 {
        self.slow_writes.load(Ordering::Relaxed)
    }

    pub fn count_session_reset(&self) {
        self.session_resets.fetch_add(1, Ordering::Relaxed);
    }

    pub fn session_resets(&self) -> u64 {
        self.session_resets.load(Ordering::Relaxed)
    }

    /// Logs slow writes until the future is dropped.
    pub async fn watch(&self, task: &Task) {
        task.every(CHECK_INTERVAL, || self.check()).await;
    }

    fn check(&self) {
        let is_stopping = self.is_stopping.load(Ordering::Relaxed);
        for (id, listed) in self.running.lock().iter_mut().filter(|(_, listed)| listed.kind != ActivityKind::Read) {
            let elapsed = listed.work_unit.elapsed();
            if is_stopping && listed.kind != ActivityKind::Apply && elapsed > SHUTDOWN_GRACE {
                listed.work_unit.stop(Stopped::Shutdown);
            }
            if elapsed > SLOW && !std::mem::replace(&mut listed.is_reported, true) {
                self.slow_writes.fetch_add(1, Ordering::Relaxed);
                let RunningWorkUnit { kind, client, statement, .. } = listed.running(*id);
                let id = format!("{id:08x}");
                tracing::warn!(id, ?kind, client, ?elapsed, statement, "a slow write is delaying other writes");
            }
        }
    }
}

impl ListedActivity {
    fn running(&self, id: u32) -> RunningWorkUnit {
        let statement = without_literals(&self.work_unit.statement());
        RunningWorkUnit {
            id,
            kind: self.kind,
            client: self.client.clone(),
            elapsed: self.work_unit.elapsed(),
            statement,
        }
    }
}

#[allow(missing_docs)]
impl Listing {
    /// For a work unit that is in no list.
    pub fn hidden(work_unit: WorkUnit) -> Listing {
        Listing { activity: None, id: 0, work_unit: Arc::new(work_unit) }
    }

    pub fn client(&self) -> String {
        let client = |activity: &Arc<Activity>| Some(activity.running.lock().get(&self.id)?.client.clone());
        self.activity.as_ref().and_then(client).unwrap_or_default()
    }
}

impl Drop for Listing {
    fn drop(&mut self) {
        if let Some(activity) = &self.activity {
            activity.running.lock().remove(&self.id);
        }
    }
}

/// The description of a client with a tag, by which any member can cancel all writes of one request.
pub(crate) fn tagged(client: &str, tag: u32) -> String {
    format!("{client} #{tag:08x}")
}

pub(crate) fn has_tag(client: &str, tag: u32) -> bool {
    client.rsplit_once(" #").is_some_and(|(_, text)| u32::from_str_radix(text, 16) == Ok(tag))
}

/// The statement on one line, with `'…'` for each string and blob literal, because those may be secrets.
fn without_literals(sql: &str) -> String {
    const HIDDEN: &str = "'…'";
    let (mut text, mut end) = (String::new(), 0);
    for (at, token) in tokens(sql) {
        if at > end && !text.is_empty() {
            text.push(' ');
        }
        end = at + token.len();
        if !token.starts_with('\'') {
            text.push_str(token);
        } else if !text.ends_with(HIDDEN) {
            text.push_str(HIDDEN);
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listed_statements_hide_literals_and_comments() {
        let sql = "-- key\n UPDATE t SET a='it''s secret', b = x'00ff'\n WHERE n = 7 AND c = 'cut o";
        assert_eq!(without_literals(sql), "UPDATE t SET a='…', b = x'…' WHERE n = 7 AND c = '…'");
    }

    #[test]
    fn committed_entries_cannot_be_cancelled() {
        let activity = Arc::<Activity>::default();
        let [write, apply] = [ActivityKind::Write, ActivityKind::Apply]
            .map(|kind| activity.start(kind, String::new(), WorkUnit::unlimited()));
        assert!(activity.cancel(write.id) && !activity.cancel(apply.id));
        assert_eq!((write.work_unit.stopped(), apply.work_unit.stopped()), (Some(Stopped::Cancelled), None));
        drop((write, apply));
        assert!(activity.list().is_empty());
    }
}
