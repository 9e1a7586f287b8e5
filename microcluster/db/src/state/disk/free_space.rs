//! How much disk space is free, and the reserve that clients cannot use.
//!
//! SQLite reuses free pages for new rows, but the Raft log and the write-ahead log need free space on the disk itself.
//! There are therefore thresholds with and without the free pages. A member that is below them keeps a shorter Raft
//! log.

use std::io;
use std::path::Path;

use rustix::fs::StatVfs;

/// A snapshot leaves this many bytes of the disk free, because the logs grow while it is copied. With less, the member
/// takes no writes of clients.
pub(crate) const RESERVE_BYTES: u64 = 64 << 20;
/// The member takes writes again from this many free bytes on.
pub(crate) const ENOUGH_BYTES: u64 = 80 << 20;
/// Temporary files, large writes and backups leave this much free above the reserve. The logs grow into it meanwhile,
/// so one large request does not make the member reject all writes.
pub(crate) const HEADROOM_BYTES: u64 = 48 << 20;
/// Free pages of the state file count towards the reserve only while the disk itself has this much, because the Raft
/// log and the write-ahead log cannot use them.
const LOGS_BYTES: u64 = 32 << 20;
/// They count again from this many free bytes on.
const LOGS_ENOUGH_BYTES: u64 = 40 << 20;
/// With less, the member takes no log entries at all: Raft would hang at the first one without space.
pub(crate) const LAST_BYTES: u64 = 16 << 20;
/// The free space of a file system that reports no size, such as tmpfs with `size=0`. Sums with it do not overflow.
const UNLIMITED_BYTES: u64 = 1 << 50;
const _: () = {
    assert!(LAST_BYTES < LOGS_BYTES && LOGS_BYTES < RESERVE_BYTES);
    assert!(LOGS_BYTES < LOGS_ENOUGH_BYTES && RESERVE_BYTES < ENOUGH_BYTES);
    assert!(ENOUGH_BYTES < RESERVE_BYTES + HEADROOM_BYTES);
};

/// How much space a member has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[allow(missing_docs)]
pub enum DiskSpace {
    /// No space for log entries.
    None,
    /// Space for removals of members, and for statements that delete rows.
    Reserve,
    /// The state file has free pages for new rows, but the disk has only the space for short logs.
    FreePages,
    Enough,
}

#[allow(missing_docs)]
impl DiskSpace {
    /// The level of a disk with `free` bytes, on which the state file has `reusable` bytes in free pages.
    pub fn of(free: u64, reusable: u64, before: DiskSpace) -> DiskSpace {
        let enough = if before == DiskSpace::Enough { RESERVE_BYTES } else { ENOUGH_BYTES };
        let (logs, rows) =
            if before.accepts_writes() { (LOGS_BYTES, RESERVE_BYTES) } else { (LOGS_ENOUGH_BYTES, ENOUGH_BYTES) };
        match free {
            ..LAST_BYTES => DiskSpace::None,
            _ if free >= enough => DiskSpace::Enough,
            _ if free >= logs && free.saturating_add(reusable) >= rows => DiskSpace::FreePages,
            _ => DiskSpace::Reserve,
        }
    }

    /// Whether clients may write.
    pub fn accepts_writes(self) -> bool {
        self >= DiskSpace::FreePages
    }
}

/// The bytes that the daemon may still write in `dir`.
pub fn free_bytes(dir: &Path) -> io::Result<u64> {
    #[cfg(any(test, feature = "test-util"))]
    if let Some(free) = simulated(dir) {
        return Ok(free);
    }
    Ok(available(&rustix::fs::statvfs(dir)?))
}

fn available(disk: &StatVfs) -> u64 {
    let has_size = disk.f_blocks > 0 || disk.f_bavail > 0;
    if has_size { disk.f_bavail.saturating_mul(disk.f_frsize) } else { UNLIMITED_BYTES }
}

/// Tests set the free bytes in the file `free-bytes` next to the folder of the state. With the suffix ` less copies`,
/// the state's temporary copies use them up.
#[cfg(any(test, feature = "test-util"))]
fn simulated(dir: &Path) -> Option<u64> {
    let text = std::fs::read_to_string(dir.with_file_name("free-bytes")).ok()?;
    #[cfg(test)]
    if let Some(free) = text.strip_suffix(" less copies") {
        let files = std::fs::read_dir(dir).ok()?.flatten();
        let copies = files.filter(|file| {
            file.file_name().to_string_lossy().starts_with(crate::support::state_files::SNAPSHOT_PREFIX)
        });
        return Some(
            free.parse::<u64>().ok()?.saturating_sub(copies.flat_map(|it| it.metadata()).map(|it| it.len()).sum()),
        );
    }
    text.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_takes_writes_again_only_with_some_more_room() {
        use DiskSpace::{Enough, None, Reserve};
        let of = |mib: u64, before| DiskSpace::of(mib << 20, 0, before);
        assert_eq!([of(15, Enough), of(16, None), of(63, Enough)], [None, Reserve, Reserve]);
        assert_eq!([of(64, Enough), of(79, Reserve), of(80, Reserve)], [Enough, Reserve, Enough]);
    }

    #[test]
    fn a_file_system_without_a_size_is_not_full() {
        let mut disk = rustix::fs::statvfs("/").unwrap();
        disk.f_blocks = 1000;
        disk.f_bavail = 0;
        assert_eq!(available(&disk), 0);
        disk.f_blocks = 0;
        assert_eq!(DiskSpace::of(available(&disk), 0, DiskSpace::None), DiskSpace::Enough);
    }

    #[test]
    fn free_pages_hold_rows_but_no_logs() {
        use DiskSpace::{FreePages, None, Reserve};
        let of = |mib: u64, reusable: u64, before| DiskSpace::of(mib << 20, reusable << 20, before);
        assert_eq!([of(60, 19, Reserve), of(60, 20, Reserve)], [Reserve, FreePages]);
        assert_eq!([of(60, 4, FreePages), of(60, 3, FreePages)], [FreePages, Reserve]);
        assert_eq!(
            [of(39, 999, Reserve), of(32, 999, FreePages), of(31, 999, FreePages)],
            [Reserve, FreePages, Reserve]
        );
        assert_eq!(of(15, 999, FreePages), None);
    }
}
