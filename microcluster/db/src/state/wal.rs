//! SQLite's write-ahead log (WAL): its checkpoints, its size limit, and its recovery at startup.

pub(super) mod checkpoint;
pub(super) mod limit;
pub(super) mod recovery;
