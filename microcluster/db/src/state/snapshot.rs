//! Pins a consistent view of the state, streams or copies it, and checks that the disk has space for a copy.
//!
//! The transfer of a snapshot has no time limit, but restarts after 10 s without progress, after a membership change,
//! and under a new leader. Meanwhile the leader keeps up to 1 GiB of its log. `microctl init` stops waiting after six
//! minutes without progress, but the join continues.

mod consistent_snapshot;
mod disk_space;
mod own_state;
mod page_source;
mod pinned_pages;

pub(crate) use consistent_snapshot::PinnedSnapshot;
pub use disk_space::check_space;
pub(crate) use disk_space::{check_space_for_vacuum, watch_space};
pub(crate) use own_state::OwnState;
pub(crate) use page_source::{PageReader, PageSource};
pub(crate) use pinned_pages::PinnedPages;
