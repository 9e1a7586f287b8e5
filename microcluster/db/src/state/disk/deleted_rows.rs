//! Tracks whether the free space of the state file may contain deleted rows.
//!
//! SQLite overwrites them, but every page that it overwrites goes through the write-ahead log. A member that is short
//! of disk space must still be able to drop a large table, so it leaves freed pages as they are. A vacuum clears them
//! later, as it does for a file that another version or program has written.

use std::fs;
use std::path::Path;

use super::free_space::{HEADROOM_BYTES, RESERVE_BYTES};
use crate::support::state_files::CLEARED;

/// Whether a disk with `free` bytes can take a deletion that overwrites all pages of the state.
pub(crate) fn can_overwrite(free: u64, state_bytes: u64) -> bool {
    free >= state_bytes.saturating_add(RESERVE_BYTES + HEADROOM_BYTES)
}

/// Records whether the state file has no deleted rows. A file that replaces it counts as not cleared.
pub(crate) fn note(state: &Path, is_cleared: bool) {
    let name = state.file_name().filter(|_| is_cleared).unwrap_or_default();
    if let Err(error) = fs::write(state.with_file_name(CLEARED), name.as_encoded_bytes()) {
        tracing::debug!(%error, is_cleared, "cannot record whether the database has deleted rows");
    }
}

/// What [`note`] has recorded, if anything. Blocks.
pub(crate) fn is_cleared(state: &Path) -> Option<bool> {
    let name = fs::read(state.with_file_name(CLEARED)).ok()?;
    Some(state.file_name()?.as_encoded_bytes() == name)
}
