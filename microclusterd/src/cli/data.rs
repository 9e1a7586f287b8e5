//! The commands that work on the database: SQL, backups, restores and benchmarks.

pub(super) mod backup;
pub(super) mod bench;
pub(super) mod restore;
pub(super) mod sql;
