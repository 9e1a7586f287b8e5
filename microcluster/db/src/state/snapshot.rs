//! Pins and copies a consistent view of the state, and checks that the disk has space for the copy.
//!
//! The transfer of a snapshot has no time limit, but restarts after 10 s without progress, after a membership change,
//! and under a new leader. Meanwhile the leader keeps up to 1 GiB of its log. `microctl init` stops waiting after six
//! minutes without progress, but the join continues.

mod backup_source;
mod consistent_snapshot;
mod disk_space;
mod pinned_pages;

pub(crate) use backup_source::BackupSource;
pub(crate) use consistent_snapshot::{OwnState, PinnedSnapshot};
pub use disk_space::check_space;
pub(crate) use disk_space::{check_space_for_vacuum, watch_space};
pub(crate) use pinned_pages::PinnedPages;
