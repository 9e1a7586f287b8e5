//! Controls the time and time zone that SQLite's built-in date functions see during writes.
//!
//! SQLite gets the time from the connection's VFS. Write connections use a VFS whose clock returns the request's
//! timestamp. The time zone is machine-specific, so this module detects statements that use it, and they
//! are rejected.

// SQLite's callbacks use raw pointers. By its documentation, they are valid during the call.
#![allow(unsafe_code)]

use std::cell::Cell;
use std::ffi::{c_int, c_void};
use std::path::Path;
use std::sync::Once;

use rusqlite::{Connection, OpenFlags, Result, ffi};

use crate::state::work_unit::vfs;

/// The beginning of 1970 in SQLite's calendar.
const YEAR_1970_MS: i64 = 210_866_760_000_000;

thread_local! {
    /// The time of the request whose statement runs on this thread.
    static TIME_MS: Cell<i64> = const { Cell::new(0) };
    static IS_TIME_READ: Cell<bool> = const { Cell::new(false) };
    static IS_ZONE_READ: Cell<bool> = const { Cell::new(false) };
}

/// Called before SQLite compiles or runs a statement on this thread.
pub(in crate::state) fn begin_statement(time_ms: i64) {
    TIME_MS.set(time_ms);
    IS_TIME_READ.set(false);
    IS_ZONE_READ.set(false);
}

/// Whether SQLite has read the time since the statement began.
pub(super) fn is_time_read() -> bool {
    IS_TIME_READ.get()
}

/// Whether SQLite has converted a time zone since the statement began.
pub(in crate::state) fn is_zone_read() -> bool {
    IS_ZONE_READ.get()
}

/// The time of the request as SQLite's `julianday()` gives it.
#[allow(clippy::cast_precision_loss)] // As SQLite does it.
pub(super) fn julian_day() -> f64 {
    TIME_MS.get().saturating_add(YEAR_1970_MS) as f64 / 86_400_000.0
}

/// Opens a connection with the clock of the request.
pub(in crate::state) fn open(path: &Path, flags: OpenFlags) -> Result<Connection> {
    static LOCAL_TIME: Once = Once::new();
    let connection = vfs::open(path, flags, Some(time))?;
    LOCAL_TIME.call_once(|| {
        // SAFETY: with the value 2, this control takes a function of this type, which replaces that of the C library.
        unsafe { ffi::sqlite3_test_control(ffi::SQLITE_TESTCTRL_LOCALTIME_FAULT, 2 as c_int, local_time as LocalTime) };
    });
    Ok(connection)
}

unsafe extern "C" fn time(_: *mut ffi::sqlite3_vfs, out: *mut i64) -> c_int {
    IS_TIME_READ.set(true);
    // SAFETY: SQLite passes a writable integer.
    unsafe { *out = TIME_MS.get().saturating_add(YEAR_1970_MS) };
    ffi::SQLITE_OK
}

type LocalTime = unsafe extern "C" fn(*const c_void, *mut c_void) -> c_int;

/// Does what SQLite does by itself. Connections that only read need it, too.
unsafe extern "C" fn local_time(time: *const c_void, parts: *mut c_void) -> c_int {
    IS_ZONE_READ.set(true);
    // SAFETY: SQLite passes a `time_t` and a `tm`.
    c_int::from(unsafe { libc::localtime_r(time.cast(), parts.cast()) }.is_null())
}
