//! Log compaction. When the log grows too large, the state file is synced and the entries that it covers are purged.
//! The most recent ones are retained, so that a member can catch up after a short outage without a snapshot.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use tokio::sync::{Notify, watch};

use super::network::SnapshotTransfers;
use crate::log::LogStore;
use crate::raft::Raft;
use crate::state::DiskSpace;
use crate::support::supervisor::{Attempt, FirstRun, Period, Periodic, RetryPolicy, Schedule, Task};

/// How large the log may grow.
const LOG_BYTES_MAX: u64 = 32 << 20;
/// How large while a member is getting a snapshot: it will need the entries after that.
const LOG_BYTES_WHILE_SENDING: u64 = 1 << 30;
/// How large while its oldest entries are not in the bucket of the backups yet.
const LOG_BYTES_WHILE_HELD: u64 = 256 << 20;
/// How much of a log that is too large is kept.
const LOG_BYTES_KEPT: u64 = 8 << 20;
/// The same two sizes on a nearly full disk. The log frees whole segments of 8 MiB.
const SHORT_LOG_BYTES: (u64, u64) = (12 << 20, 2 << 20);
/// How often the size is checked while entries are applied, or while the log is too large.
const INTERVAL: Duration = Duration::from_millis(500);
/// How long syncing the state may take.
const SYNC_TIMEOUT: Duration = Duration::from_mins(1);

/// The entries that a copy of the log outside of the cluster still needs. Clones share one state.
#[derive(Clone, Debug)]
pub(crate) struct HeldEntries {
    /// The index of the first one; `u64::MAX` without a hold.
    from: Arc<AtomicU64>,
    space: watch::Receiver<DiskSpace>,
}

/// Keeps entries in the log until it is dropped, at first all of them.
#[derive(Debug)]
pub struct LogHold(Arc<AtomicU64>);

impl HeldEntries {
    pub fn new(space: watch::Receiver<DiskSpace>) -> HeldEntries {
        HeldEntries { from: Arc::new(AtomicU64::new(u64::MAX)), space }
    }

    /// The caller has at most one hold at a time.
    pub fn hold(&self) -> LogHold {
        self.from.store(0, Ordering::Relaxed);
        LogHold(self.from.clone())
    }

    /// How large the log may grow, and how much of it is then kept.
    fn limits(&self) -> (u64, u64) {
        if *self.space.borrow() == DiskSpace::Enough { (LOG_BYTES_MAX, LOG_BYTES_KEPT) } else { SHORT_LOG_BYTES }
    }

    /// The last entry that may be dropped from a log of this size. The bounds of the disk come before a hold.
    fn droppable_upto(&self, log_bytes: u64) -> u64 {
        let is_affordable = log_bytes < LOG_BYTES_WHILE_HELD && *self.space.borrow() == DiskSpace::Enough;
        if is_affordable { self.from.load(Ordering::Relaxed).saturating_sub(1) } else { u64::MAX }
    }
}

#[allow(missing_docs)]
impl LogHold {
    pub fn keep_from(&self, index: u64) {
        self.0.store(index, Ordering::Relaxed);
    }
}

impl Drop for LogHold {
    fn drop(&mut self) {
        self.keep_from(u64::MAX);
    }
}

/// Shortens the log when needed, until cancelled. `applied` tells of new entries.
pub(crate) async fn run(
    raft: Raft,
    log: LogStore,
    transfers: SnapshotTransfers,
    held: HeldEntries,
    applied: watch::Receiver<u64>,
    task: Arc<Task>,
) {
    let space = held.space.clone();
    task.repeat(Compaction { raft, log, transfers, held, applied, space, lagging: 0 }).await;
}

struct Compaction {
    raft: Raft,
    log: LogStore,
    transfers: SnapshotTransfers,
    held: HeldEntries,
    applied: watch::Receiver<u64>,
    space: watch::Receiver<DiskSpace>,
    lagging: u64,
}

impl Periodic for Compaction {
    const SCHEDULE: Schedule = Schedule {
        first_run: FirstRun::After(INTERVAL),
        delay: INTERVAL,
        policy: RetryPolicy { warn_after: Duration::ZERO, ..RetryPolicy::WARNING },
        ..Schedule::HOUSEKEEPING
    };

    fn period(&self) -> Period {
        if self.log.stats().bytes < self.held.limits().0 { Period::Never } else { Period::Continuous }
    }

    async fn triggered(&mut self) -> bool {
        tokio::select! {
            changed = self.applied.changed() => changed.is_ok(),
            Ok(()) = self.space.changed() => true,
        }
    }

    async fn run(&mut self) -> Attempt {
        shorten(&self.raft, &self.log, &self.transfers, &self.held, &mut self.lagging).await
    }
}

/// Purges the first two entries when a joiner waits, so that it gets a snapshot. No member or backup needs them: they
/// precede the cluster's first write.
pub(crate) async fn purge_start_for_joiners(raft: Raft, log: LogStore, joiner_waits: Arc<Notify>, task: Arc<Task>) {
    loop {
        joiner_waits.notified().await;
        if log.due_for_purge() == 0
            && let Err(error) = purge(&raft, &log, 1).await
        {
            // The joiner's replication asks again.
            task.warn(&format!("cannot prepare the Raft log for a new member: {error}"));
        }
    }
}

/// Drops the oldest entries if the log is too large. `lagging` is the sum of the log positions of the members that
/// needed these entries at the last call.
async fn shorten(
    raft: &Raft,
    log: &LogStore,
    transfers: &SnapshotTransfers,
    held: &HeldEntries,
    lagging: &mut u64,
) -> Attempt {
    let stats = log.stats();
    let (Some(first), Some(last)) = (stats.first_index, stats.last_index) else { return Attempt::Succeeded };
    let (bytes_max, bytes_kept) = held.limits();
    if stats.bytes < bytes_max {
        return Attempt::Succeeded;
    }
    let applied = raft.metrics().borrow_watched().last_applied.map_or(0, |log_id| log_id.index);
    let kept = (last - first + 1).saturating_mul(bytes_kept) / stats.bytes;
    let purge_upto = applied.min(last.saturating_sub(kept)).min(held.droppable_upto(stats.bytes));
    let stored = raft.metrics().borrow_watched().replication.clone().unwrap_or_default().into_values().flatten();
    let positions = stored.map(|log_id| log_id.index).filter(|index| *index < purge_upto).sum();
    if std::mem::replace(lagging, positions) < positions {
        transfers.note_catching_up();
    }
    if purge_upto < first || transfers.is_recent() && stats.bytes < LOG_BYTES_WHILE_SENDING {
        return Attempt::Succeeded;
    }
    match purge(raft, log, purge_upto).await {
        Ok(()) => Attempt::Succeeded,
        Err(error) => Attempt::Failed(format!("cannot compact the Raft log: {error}")),
    }
}

pub(crate) async fn purge(
    raft: &Raft,
    log: &LogStore,
    upto: u64,
) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    let wait = raft.wait(Some(SYNC_TIMEOUT));
    let synced = wait.metrics(|metrics| metrics.snapshot.is_some_and(|id| id.index >= upto), "synced the state file");
    let mut synced = std::pin::pin!(synced);
    loop {
        // Raft ignores the request during an earlier sync, which may cover fewer entries.
        raft.trigger().snapshot().await?;
        if let Ok(synced) = tokio::time::timeout(INTERVAL, &mut synced).await {
            synced?;
            break;
        }
    }
    raft.trigger().purge_log(upto).await?;
    log.note_due_for_purge(upto);
    tracing::debug!(upto, "compacted the Raft log");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hold_ends_at_the_bound_of_the_log() {
        let held = HeldEntries::new(watch::channel(DiskSpace::Enough).1);
        let hold = held.hold();
        hold.keep_from(8);
        assert_eq!(held.droppable_upto(LOG_BYTES_MAX), 7);
        assert_eq!(held.droppable_upto(LOG_BYTES_WHILE_HELD), u64::MAX);
        drop(hold);
        assert_eq!(held.droppable_upto(LOG_BYTES_MAX), u64::MAX - 1);
    }
}
