//! Monitors free disk space: checks that a snapshot fits, and reports when only the reserve is left.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::watch;

use crate::state::disk::deleted_rows::can_overwrite;
use crate::state::disk::free_space::{DiskSpace, ENOUGH_BYTES, LAST_BYTES, RESERVE_BYTES, free_bytes};
use crate::state::error::SnapshotError;
use crate::state::replica::Replica;
use crate::state::state_file;
use crate::support::bulk_io;
use crate::support::supervisor::{Attempt, Period, Periodic, RetryPolicy, Schedule, Task};
use crate::support::tasks::blocking;

/// How often the disk is looked at while entries are applied.
const INTERVAL: Duration = Duration::from_millis(500);
/// How often it is looked at otherwise, because other programs may fill it.
const IDLE_INTERVAL: Duration = Duration::from_secs(10);
const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// Fails if the disk of `dir` has no space for `needed` bytes in addition to the logs. A member that cannot write its
/// log would hang.
pub fn check_space(dir: &Path, needed: u64) -> Result<(), SnapshotError> {
    check_space_leaving(dir, needed, RESERVE_BYTES)
}

/// Like [`check_space`]. On a full disk, a vacuum may use the reserve, because it frees more.
pub(crate) fn check_space_for_vacuum(dir: &Path, needed: u64, space: DiskSpace) -> Result<(), SnapshotError> {
    check_space_leaving(dir, needed, if space == DiskSpace::Enough { RESERVE_BYTES } else { LAST_BYTES })
}

fn check_space_leaving(dir: &Path, needed: u64, left: u64) -> Result<(), SnapshotError> {
    if free_bytes(dir)? >= needed.saturating_add(left) {
        return Ok(());
    }
    bulk_io::free_now();
    let free = free_bytes(dir)?;
    if free < needed.saturating_add(left) {
        return Err(SnapshotError::DiskFull { needed, free });
    }
    Ok(())
}

/// Keeps [`Replica::space`] up to date, and says when it changes.
pub(crate) async fn watch_space(dir: &Path, shared: &Arc<Replica>, task: &Task) {
    task.repeat(SpaceWatch { dir, shared, applied: shared.applied.subscribe(), reusable: 0 }).await;
}

struct SpaceWatch<'a> {
    dir: &'a Path,
    shared: &'a Arc<Replica>,
    applied: watch::Receiver<u64>,
    reusable: u64,
}

impl Periodic for SpaceWatch<'_> {
    // A failure is a storage error.
    const SCHEDULE: Schedule = Schedule {
        pause: INTERVAL,
        policy: RetryPolicy::reported_elsewhere(RetryPolicy::DEFAULT.backoff),
        ..Schedule::HOUSEKEEPING
    };

    fn period(&self) -> Period {
        let has_enough = *self.shared.space.borrow() == DiskSpace::Enough;
        if has_enough { Period::Aligned(IDLE_INTERVAL) } else { Period::Continuous }
    }

    async fn triggered(&mut self) -> bool {
        self.applied.changed().await.is_ok()
    }

    async fn run(&mut self) -> Attempt {
        let (before, measured) = (*self.shared.space.borrow(), free_bytes(self.dir));
        self.shared.disk.note("measure its free disk space", &measured);
        let Ok(free) = measured else { return measured.into() };
        self.shared.can_overwrite.store(can_overwrite(free, self.shared.state_bytes()), Ordering::Relaxed);
        if free < ENOUGH_BYTES {
            self.reusable = reusable_bytes(self.shared).await.unwrap_or(self.reusable);
        }
        let now = DiskSpace::of(free, self.reusable, before);
        if now != before {
            say(self.dir, now, free);
            self.shared.space.send_replace(now);
        }
        Attempt::Succeeded
    }
}

/// By how much the rows can grow before the state file does.
async fn reusable_bytes(shared: &Arc<Replica>) -> Option<u64> {
    let shared = Arc::clone(shared);
    let measure = move || {
        let sql = "SELECT (page_count - freelist_count) * page_size
            FROM pragma_page_count, pragma_freelist_count, pragma_page_size";
        let used = shared.readers.with(READ_TIMEOUT, |reader| {
            Ok(reader.connection().query_row(sql, [], |row| row.get(0)).map(i64::cast_unsigned)?)
        });
        Some(state_file::bytes(&shared.readers.path()).saturating_sub(used.ok()?))
    };
    blocking("free pages", measure).await.ok()?
}

fn say(dir: &Path, now: DiskSpace, free: u64) {
    let disk = dir.display();
    match now {
        DiskSpace::Enough => tracing::info!(%disk, free, "the disk has free space again; this member accepts writes"),
        DiskSpace::FreePages => {
            tracing::warn!(%disk, free, "the disk is nearly full; this member accepts writes into its free pages");
        }
        DiskSpace::Reserve => tracing::error!(
            %disk, free,
            "the disk is full except for its reserve: this member rejects client writes other than DELETE and DROP; \
             free up disk space"
        ),
        DiskSpace::None => {
            tracing::error!(%disk, free, "the disk is full: this member accepts no log entries until space is freed");
        }
    }
}
