//! The prefixes of the SQLite files in the state directory, and the version of their format.

/// The prefix of state files.
pub(super) const STATE_PREFIX: &str = "state-";
/// The prefix of restore files in the state directory.
pub(super) const RESTORE_PREFIX: &str = "restore-";

/// The version of the table with the position. Members reject other versions.
pub(super) const FORMAT: i64 = 2;
