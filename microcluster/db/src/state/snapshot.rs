//! Pins and copies a consistent view of the state, and checks that the disk has space for the copy.

mod backup_source;
mod consistent_snapshot;
mod disk_space;
mod pinned_pages;

pub(crate) use backup_source::BackupSource;
pub(crate) use consistent_snapshot::{OwnState, PinnedSnapshot};
pub use disk_space::check_space;
pub(crate) use disk_space::{check_space_for_vacuum, watch_space};
pub(crate) use pinned_pages::PinnedPages;
