//! Serves reads from the local replica, and notifies readers of changes.

pub(crate) mod local_queries;
pub(super) mod premises;
pub(super) mod read_scheduler;
pub(super) mod reader_pool;
pub(super) mod restore_epoch;
pub(super) mod table_sources;
pub(super) mod table_watch;
pub(super) mod tables_read;
pub(super) mod wake_loop;
