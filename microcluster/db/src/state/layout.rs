//! The prefixes of the SQLite files in the state directory, and the version of their format.

use crate::support::state_files;

/// The prefix of state files.
pub(super) const STATE_PREFIX: &str = state_files::STATE_PREFIX;
/// The prefix of restore files in the state directory.
pub(super) const RESTORE_PREFIX: &str = state_files::RESTORE_PREFIX;

/// The version of the table with the position. Members reject other versions.
pub(super) const FORMAT: i64 = 2;
