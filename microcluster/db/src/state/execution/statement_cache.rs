//! Bounds the memory that a connection keeps between requests. rusqlite limits only the number of cached statements,
//! and one statement can take hundreds of megabytes.

use std::cell::Cell;
use std::ffi::c_int;

use rusqlite::{Connection, ffi};

use super::authorizer::Guard;
use crate::state::work_unit::allocated_bytes;

/// How many statements each connection caches.
pub(crate) const STATEMENTS_CACHED: usize = 128;
/// Above this size of its statements, the cache is emptied.
const BYTES_MAX: usize = 3 << 20;
/// Measuring walks all statements, so it waits until SQLite's memory has grown by this much.
const UNMEASURED_BYTES_MAX: usize = 512 << 10;

/// The size of one connection's statement cache.
#[derive(Default)]
pub(crate) struct CacheSize {
    measured: Cell<usize>,
    unmeasured: Cell<usize>,
}

impl CacheSize {
    /// Call this after work on the connection, with the [`allocated_bytes`] from before.
    pub fn limit(&self, connection: &Connection, guard: &Guard, allocated_before: i64) {
        let grown = usize::try_from(allocated_bytes() - allocated_before).unwrap_or(0);
        // Cached statements grow only pages and journals.
        if grown == 0 || !guard.take_has_compiled() {
            return;
        }
        self.unmeasured.set(self.unmeasured.get() + grown);
        if self.unmeasured.get() > UNMEASURED_BYTES_MAX {
            self.unmeasured.set(0);
            self.measured.set(status(connection, ffi::SQLITE_DBSTATUS_STMT_USED));
            if self.measured.get() > BYTES_MAX {
                connection.flush_prepared_statement_cache();
                self.measured.set(0);
            }
        }
    }

    /// Call this after emptying the cache.
    pub fn forget(&self) {
        self.measured.set(0);
        self.unmeasured.set(0);
    }

    /// At least the memory of the connection's statements and pages.
    pub fn with_pages(&self, connection: &Connection) -> usize {
        self.measured.get() + self.unmeasured.get() + status(connection, ffi::SQLITE_DBSTATUS_CACHE_USED)
    }
}

/// A counter of `sqlite3_db_status`.
#[allow(unsafe_code)]
pub(crate) fn status(connection: &Connection, counter: c_int) -> usize {
    let (mut current, mut highest) = (0, 0);
    // SAFETY: the connection is open, and SQLite writes one integer through each pointer.
    unsafe { ffi::sqlite3_db_status(connection.handle(), counter, &raw mut current, &raw mut highest, 0) };
    current.unsigned_abs() as usize
}
