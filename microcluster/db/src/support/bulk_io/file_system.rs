//! Tells which file systems the bulk I/O may treat specially. Any other one gets only ordinary writes and removals.

use std::os::fd::AsFd;
use std::path::Path;

// From Linux's `magic.h`, and from OpenZFS.
const EXT4: u32 = 0xef53;
const XFS: u32 = 0x5846_5342;
const BTRFS: u32 = 0x9123_683e;
const ZFS: u32 = 0x2fc1_2fc1;
const F2FS: u32 = 0xf2f5_2010;
const TMPFS: u32 = 0x0102_1994;
const OVERLAYFS: u32 = 0x794c_7630;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FileSystem {
    /// It stores its files itself, so a lease sees every process that has opened one.
    Local,
    /// It is on a local disk, but a lease misses the readers of the file system below it.
    Overlay,
    /// FUSE, a network mount, or an unknown kind. A sync may upload the whole file.
    Other,
}

impl FileSystem {
    pub fn of(file: impl AsFd) -> FileSystem {
        rustix::fs::fstatfs(file).map_or(FileSystem::Other, FileSystem::classify)
    }

    pub fn at(path: &Path) -> FileSystem {
        rustix::fs::statfs(path).map_or(FileSystem::Other, FileSystem::classify)
    }

    #[allow(clippy::unnecessary_cast, reason = "the field's type depends on the target")]
    fn classify(found: rustix::fs::StatFs) -> FileSystem {
        match found.f_type as u32 {
            EXT4 | XFS | BTRFS | ZFS | F2FS | TMPFS => FileSystem::Local,
            OVERLAYFS => FileSystem::Overlay,
            _ => FileSystem::Other,
        }
    }
}
