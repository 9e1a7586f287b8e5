//! The wrapper's `sqlite3_vfs`. Its methods pass the inner VFS its own struct, which may have further fields.

use std::ffi::{CString, c_char, c_int, c_void};

use rusqlite::ffi;

use super::{Clock, File, open_file};

#[repr(C)]
pub(super) struct Wrapper {
    base: ffi::sqlite3_vfs,
    inner: *mut ffi::sqlite3_vfs,
}

/// # Safety
/// `vfs` must be a wrapper.
pub(super) unsafe fn inner(vfs: *mut ffi::sqlite3_vfs) -> *mut ffi::sqlite3_vfs {
    // SAFETY: `base` is the first field.
    unsafe { (*vfs.cast::<Wrapper>()).inner }
}

/// A method that calls the same one of the inner VFS, if that has it.
macro_rules! forwarded {
    ($inner:ident.$method:ident ( $($argument:ident: $kind:ty),* ) -> $result:ty, or $missing:expr) => {{
        unsafe extern "C" fn method(vfs: *mut ffi::sqlite3_vfs $(, $argument: $kind)*) -> $result {
            // SAFETY: SQLite calls this with the wrapper, and with arguments that are valid for the method.
            unsafe { (*inner(vfs)).$method.map_or($missing, |method| method(inner(vfs) $(, $argument)*)) }
        }
        (*$inner).$method.and(Some(method as _))
    }};
}

/// # Safety
/// `vfs` must stay registered.
pub(super) unsafe fn of(vfs: *mut ffi::sqlite3_vfs, name: CString, clock: Option<Clock>) -> Box<Wrapper> {
    const FAILED: c_int = ffi::SQLITE_ERROR;
    // SAFETY: only the fields of the version of `vfs` are read.
    let base = unsafe {
        let own_clock = match (*vfs).iVersion {
            ..2 => None,
            _ => forwarded!(vfs.xCurrentTimeInt64(out: *mut i64) -> c_int, or FAILED),
        };
        ffi::sqlite3_vfs {
            iVersion: 2,
            szOsFile: (*vfs).szOsFile + size_of::<File>() as c_int,
            mxPathname: (*vfs).mxPathname,
            pNext: std::ptr::null_mut(),
            zName: name.into_raw(),
            pAppData: std::ptr::null_mut(),
            xOpen: Some(open_file),
            xDelete: forwarded!(vfs.xDelete(path: *const c_char, syncs: c_int) -> c_int, or FAILED),
            xAccess: forwarded!(vfs.xAccess(path: *const c_char, flags: c_int, out: *mut c_int) -> c_int, or FAILED),
            xFullPathname: forwarded!(
                vfs.xFullPathname(path: *const c_char, size: c_int, out: *mut c_char) -> c_int, or FAILED
            ),
            xDlOpen: forwarded!(vfs.xDlOpen(path: *const c_char) -> *mut c_void, or std::ptr::null_mut()),
            xDlError: forwarded!(vfs.xDlError(size: c_int, out: *mut c_char) -> (), or ()),
            xDlSym: forwarded!(vfs.xDlSym(library: *mut c_void, name: *const c_char) -> Symbol, or None),
            xDlClose: forwarded!(vfs.xDlClose(library: *mut c_void) -> (), or ()),
            xRandomness: forwarded!(vfs.xRandomness(size: c_int, out: *mut c_char) -> c_int, or 0),
            xSleep: forwarded!(vfs.xSleep(microseconds: c_int) -> c_int, or 0),
            xCurrentTime: forwarded!(vfs.xCurrentTime(out: *mut f64) -> c_int, or FAILED),
            xGetLastError: forwarded!(vfs.xGetLastError(size: c_int, out: *mut c_char) -> c_int, or 0),
            xCurrentTimeInt64: clock.or(own_clock),
            xSetSystemCall: None,
            xGetSystemCall: None,
            xNextSystemCall: None,
        }
    };
    Box::new(Wrapper { base, inner: vfs })
}

type Symbol = Option<unsafe extern "C" fn(*mut ffi::sqlite3_vfs, *mut c_void, *const c_char)>;
