//! Monitors free disk space: checks that a snapshot fits, and maintains a reserve that clients cannot use.

use std::io;
use std::path::Path;
use std::time::Duration;

use tokio::sync::watch;

use super::consistent_snapshot::SnapshotError;
use crate::support::aligned_timers::due;

/// A snapshot leaves this many bytes of the disk free, because the logs grow while it is copied. With less, the member
/// takes no writes of clients.
const RESERVE_BYTES: u64 = 64 << 20;
/// The member takes writes again from this many free bytes on.
pub(crate) const ENOUGH_BYTES: u64 = 80 << 20;
/// Temporary files, large writes and backups leave this much free above the reserve. The logs grow into it meanwhile,
/// so one large request does not make the member reject all writes.
pub(crate) const HEADROOM_BYTES: u64 = 48 << 20;
/// With less, the member takes no log entries at all: Raft would hang at the first one without space.
const LAST_BYTES: u64 = 16 << 20;
/// How often the disk is looked at while entries are applied.
const INTERVAL: Duration = Duration::from_millis(500);
/// How often it is looked at otherwise, because other programs may fill it.
const IDLE_INTERVAL: Duration = Duration::from_secs(10);

/// How much room a member has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[allow(missing_docs)]
pub enum DiskSpace {
    /// No room for log entries.
    None,
    /// Room for removals of members, and for statements that delete rows.
    Reserve,
    Enough,
}

#[allow(missing_docs)]
impl DiskSpace {
    pub fn of(free: u64, before: DiskSpace) -> DiskSpace {
        match free {
            ..LAST_BYTES => DiskSpace::None,
            LAST_BYTES..RESERVE_BYTES => DiskSpace::Reserve,
            RESERVE_BYTES..ENOUGH_BYTES if before < DiskSpace::Enough => DiskSpace::Reserve,
            _ => DiskSpace::Enough,
        }
    }
}

/// Fails if the disk of `dir` has no room for `needed` bytes and the logs beside them. A member that cannot write its
/// log would hang.
pub fn check_space(dir: &Path, needed: u64) -> Result<(), SnapshotError> {
    let free = free_bytes(dir)?;
    if free < needed.saturating_add(RESERVE_BYTES) {
        return Err(SnapshotError::DiskFull { needed, free });
    }
    Ok(())
}

/// Keeps `space` up to date, and says when it changes. `applied` tells of new entries.
pub(crate) async fn watch_space(dir: &Path, space: &watch::Sender<DiskSpace>, mut applied: watch::Receiver<u64>) {
    loop {
        let before = *space.borrow();
        match free_bytes(dir) {
            Ok(free) => {
                let now = DiskSpace::of(free, before);
                if now != before {
                    say(dir, now, free);
                    space.send_replace(now);
                }
            }
            Err(error) => tracing::warn!(%error, "cannot determine the free space on the database disk"),
        }
        tokio::time::sleep(INTERVAL).await;
        if *space.borrow() == DiskSpace::Enough {
            tokio::select! {
                changed = applied.changed() => if changed.is_err() { return },
                () = due(IDLE_INTERVAL) => {}
            }
        }
    }
}

fn say(dir: &Path, now: DiskSpace, free: u64) {
    let disk = dir.display();
    match now {
        DiskSpace::Enough => tracing::info!(%disk, free, "the disk has free space again; this member accepts writes"),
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

/// The bytes that the daemon may still write in `dir`.
pub(crate) fn free_bytes(dir: &Path) -> io::Result<u64> {
    #[cfg(any(test, feature = "test-util"))]
    if let Some(free) = simulated(dir) {
        return Ok(free);
    }
    let disk = rustix::fs::statvfs(dir)?;
    Ok(disk.f_bavail.saturating_mul(disk.f_frsize))
}

/// Tests set the free bytes in the file `free-bytes` beside the folder of the state.
#[cfg(any(test, feature = "test-util"))]
fn simulated(dir: &Path) -> Option<u64> {
    std::fs::read_to_string(dir.with_file_name("free-bytes")).ok()?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_takes_writes_again_only_with_some_more_room() {
        use DiskSpace::{Enough, None, Reserve};
        let of = |mib: u64, before| DiskSpace::of(mib << 20, before);
        assert_eq!([of(15, Enough), of(16, None), of(63, Enough)], [None, Reserve, Reserve]);
        assert_eq!([of(64, Enough), of(79, Reserve), of(80, Reserve)], [Enough, Reserve, Enough]);
    }
}
