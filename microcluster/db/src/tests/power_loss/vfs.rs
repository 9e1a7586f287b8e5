//! A SQLite VFS over the default one. It reports to a [`Disk`] what SQLite writes, truncates, syncs and removes, until
//! that disk has lost its power. Files outside of the mounted folders only use the default VFS.
//!
//! The files are real, so that locks and shared memory are as in production. The disk in memory knows what a power loss
//! leaves of them.

// SQLite's interface for file systems uses raw pointers. By the documentation of `sqlite3_vfs` and
// `sqlite3_io_methods`, each pointer is valid during the call, and a file's until its `xClose`.
#![allow(unsafe_code)]

use std::collections::BTreeMap;
use std::ffi::{CStr, OsStr, c_char, c_int, c_void};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use rusqlite::ffi;

use crate::log::{Disk, FileOperation, LogFile, Storage};

/// The disks under the folders.
static MOUNTED: Mutex<BTreeMap<PathBuf, Disk>> = Mutex::new(BTreeMap::new());

/// Puts `disk` under all SQLite files in `folder`, an absolute path without links.
pub(crate) fn mount(folder: &Path, disk: &Disk) {
    install();
    MOUNTED.lock().insert(folder.to_owned(), disk.clone());
}

/// Removes the disk again.
pub(crate) fn unmount(folder: &Path) {
    MOUNTED.lock().remove(folder);
}

/// The disk under a file, and the file's name on it.
pub(crate) fn disk_under(path: &Path) -> Option<(Disk, String)> {
    let disk = MOUNTED.lock().get(path.parent()?)?.clone();
    Some((disk, path.file_name()?.to_str()?.to_owned()))
}

/// The disk under a folder.
pub(crate) fn disk_in(folder: &Path) -> Option<Disk> {
    MOUNTED.lock().get(folder).cloned()
}

/// A file as SQLite sees it. The file of the default VFS follows it in memory that SQLite owns.
#[repr(C)]
struct File {
    base: ffi::sqlite3_file,
    record: Option<Box<Record>>,
}

/// The same file on the disk in memory.
struct Record {
    disk: Disk,
    name: String,
    file: Arc<dyn LogFile>,
    /// Whether the folder must be synced too, as SQLite does with the first sync of a new journal.
    syncs_folder: bool,
}

/// The default VFS. Only its address, because the struct belongs to SQLite and lives as long as the process.
fn underneath() -> *mut ffi::sqlite3_vfs {
    static UNDERNEATH: OnceLock<usize> = OnceLock::new();
    *UNDERNEATH.get_or_init(|| {
        // SAFETY: null asks for the default VFS.
        let default = unsafe { ffi::sqlite3_vfs_find(std::ptr::null()) };
        assert!(!default.is_null());
        default as usize
    }) as *mut ffi::sqlite3_vfs
}

/// Makes this the default VFS of the test's process.
fn install() {
    static INSTALLED: OnceLock<()> = OnceLock::new();
    INSTALLED.get_or_init(|| {
        let default = underneath();
        // SAFETY: the Unix VFS has all fields.
        let mut vfs = unsafe { *default };
        vfs.szOsFile += size_of::<File>() as c_int;
        vfs.pNext = std::ptr::null_mut();
        vfs.zName = c"power-loss".as_ptr();
        vfs.xOpen = Some(open);
        vfs.xDelete = Some(delete);
        let vfs = Box::leak(Box::new(vfs));
        // SAFETY: the struct is leaked.
        assert_eq!(unsafe { ffi::sqlite3_vfs_register(vfs, 1) }, ffi::SQLITE_OK);
    });
}

fn inner(file: *mut ffi::sqlite3_file) -> *mut ffi::sqlite3_file {
    // SAFETY: `szOsFile` has space for both files.
    unsafe { file.cast::<u8>().add(size_of::<File>()) }.cast()
}

fn record<'a>(file: *mut ffi::sqlite3_file) -> &'a mut Record {
    let file: *mut File = file.cast();
    // SAFETY: only the methods of an open file call this, one at a time.
    unsafe { (*file).record.as_deref_mut() }.unwrap()
}

fn path<'a>(name: *const c_char) -> Option<&'a Path> {
    // SAFETY: SQLite passes a C string.
    let name = (!name.is_null()).then(|| unsafe { CStr::from_ptr(name) })?;
    Some(Path::new(OsStr::from_bytes(name.to_bytes())))
}

unsafe extern "C" fn open(
    _: *mut ffi::sqlite3_vfs,
    name: ffi::sqlite3_filename,
    file: *mut ffi::sqlite3_file,
    flags: c_int,
    out: *mut c_int,
) -> c_int {
    let default = underneath();
    // SAFETY: the default VFS stays registered.
    let open = unsafe { (*default).xOpen }.unwrap();
    let Some((disk, short)) = path(name).and_then(disk_under) else {
        // SAFETY: SQLite's own call, passed on to the default VFS.
        return unsafe { open(default, name, file, flags, out) };
    };
    // SAFETY: SQLite passes `szOsFile` writable bytes.
    unsafe { (*file).pMethods = std::ptr::null() };
    let is_new = !path(name).is_some_and(Path::exists);
    if is_new && flags & ffi::SQLITE_OPEN_CREATE == 0 {
        return failed(&std::io::Error::from_raw_os_error(libc::ENOENT), ffi::SQLITE_CANTOPEN);
    }
    let found = match on_disk(&disk, &short, path(name).filter(|_| !is_new)) {
        Ok(found) => found,
        Err(error) => return failed(&error, ffi::SQLITE_CANTOPEN),
    };
    // SAFETY: SQLite's own call, passed on to the default VFS.
    let code = unsafe { open(default, name, inner(file), flags, out) };
    if code == ffi::SQLITE_OK {
        let journals = ffi::SQLITE_OPEN_WAL | ffi::SQLITE_OPEN_MAIN_JOURNAL;
        let record = Record { disk, name: short, file: found, syncs_folder: is_new && flags & journals != 0 };
        let base = ffi::sqlite3_file { pMethods: &raw const METHODS };
        // SAFETY: as above.
        unsafe { file.cast::<File>().write(File { base, record: Some(Box::new(record)) }) };
    }
    code
}

/// The file on the disk in memory. A file that came into the folder without SQLite is added as unsynced.
pub(super) fn on_disk(disk: &Disk, name: &str, existing: Option<&Path>) -> std::io::Result<Arc<dyn LogFile>> {
    if disk.names().iter().any(|known| known == name) {
        return disk.open(name);
    }
    let contents = existing.map(std::fs::read).transpose()?;
    let Some(contents) = contents else { return disk.create(name) };
    // The file has been written already.
    let (was_full, injection) = (disk.set_full(false), disk.set_injection(None));
    let file = disk.create(name).and_then(|file| file.write_at(&contents, 0).map(|()| file));
    disk.set_full(was_full);
    disk.set_injection(injection);
    file
}

/// Fails as SQLite's own VFS does, which leaves the cause in `errno`.
fn failed(error: &std::io::Error, code: c_int) -> c_int {
    let is_full = error.kind() == std::io::ErrorKind::StorageFull;
    let errno = error.raw_os_error().unwrap_or(if is_full { libc::ENOSPC } else { libc::EIO });
    // SAFETY: each thread has its own `errno`.
    unsafe { *libc::__errno_location() = errno };
    if is_full && code == ffi::SQLITE_IOERR_WRITE { ffi::SQLITE_FULL } else { code }
}

unsafe extern "C" fn delete(_: *mut ffi::sqlite3_vfs, name: *const c_char, sync_folder: c_int) -> c_int {
    let default = underneath();
    // SAFETY: the default VFS stays registered.
    let delete = unsafe { (*default).xDelete }.unwrap();
    let Some((disk, short)) = path(name).and_then(disk_under) else {
        // SAFETY: SQLite's own call, passed on to the default VFS.
        return unsafe { delete(default, name, sync_folder) };
    };
    match disk.remove(&short) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => return ffi::SQLITE_IOERR_DELETE,
        _ => {}
    }
    // SAFETY: SQLite's own call, passed on to the default VFS.
    let code = unsafe { delete(default, name, 0) };
    if code == ffi::SQLITE_OK && sync_folder != 0 && disk.sync_dir().is_err() {
        return ffi::SQLITE_IOERR_DIR_FSYNC;
    }
    code
}

unsafe extern "C" fn close(file: *mut ffi::sqlite3_file) -> c_int {
    let own: *mut File = file.cast();
    // SAFETY: `open` has initialised the file.
    drop(unsafe { (*own).record.take() });
    // SAFETY: SQLite's own call, passed on to the open inner file.
    let code = unsafe { (*(*inner(file)).pMethods).xClose.unwrap()(inner(file)) };
    // SAFETY: the memory stays valid during the call.
    unsafe { (*file).pMethods = std::ptr::null() };
    code
}

unsafe extern "C" fn write(file: *mut ffi::sqlite3_file, bytes: *const c_void, count: c_int, offset: i64) -> c_int {
    // SAFETY: SQLite passes `count` readable bytes.
    let written = unsafe { std::slice::from_raw_parts(bytes.cast::<u8>(), count as usize) };
    // SAFETY: the inner file is open, and `count` does not grow.
    let write = |count| unsafe { (*(*inner(file)).pMethods).xWrite.unwrap()(inner(file), bytes, count, offset) };
    let Err(error) = record(file).file.write_at(written, offset as u64) else { return write(count) };
    if let part @ [_, ..] = record(file).disk.written_part(written, &error) {
        write(part.len() as c_int);
    }
    failed(&error, ffi::SQLITE_IOERR_WRITE)
}

unsafe extern "C" fn read(file: *mut ffi::sqlite3_file, bytes: *mut c_void, count: c_int, offset: i64) -> c_int {
    let record = record(file);
    if let Err(error) = record.disk.inject(FileOperation::Read, &record.name) {
        return failed(&error, ffi::SQLITE_IOERR_READ);
    }
    // SAFETY: SQLite's own call, passed on to the open inner file.
    unsafe { (*(*inner(file)).pMethods).xRead.unwrap()(inner(file), bytes, count, offset) }
}

unsafe extern "C" fn truncate(file: *mut ffi::sqlite3_file, size: i64) -> c_int {
    if let Err(error) = record(file).file.set_len(size as u64) {
        return failed(&error, ffi::SQLITE_IOERR_TRUNCATE);
    }
    // SAFETY: SQLite's own call, passed on to the open inner file.
    unsafe { (*(*inner(file)).pMethods).xTruncate.unwrap()(inner(file), size) }
}

/// Only on the disk in memory, because a real sync takes time.
unsafe extern "C" fn sync(file: *mut ffi::sqlite3_file, _: c_int) -> c_int {
    let record = record(file);
    if let Err(error) = record.file.sync() {
        return failed(&error, ffi::SQLITE_IOERR_FSYNC);
    }
    // SQLite ignores a failure of this sync, so it is no opportunity for a fault.
    if std::mem::take(&mut record.syncs_folder) {
        let injection = record.disk.set_injection(None);
        let synced = record.disk.sync_dir();
        record.disk.set_injection(injection);
        if let Err(error) = synced {
            return failed(&error, ffi::SQLITE_IOERR_DIR_FSYNC);
        }
    }
    ffi::SQLITE_OK
}

/// A method that only calls the default VFS.
macro_rules! forward {
    ($name:ident, $method:ident ( $($argument:ident: $kind:ty),* )) => {
        unsafe extern "C" fn $name(file: *mut ffi::sqlite3_file $(, $argument: $kind)*) -> c_int {
            // SAFETY: SQLite's own call, passed on to the open inner file.
            unsafe { (*(*inner(file)).pMethods).$method.unwrap()(inner(file) $(, $argument)*) }
        }
    };
}

forward!(file_size, xFileSize(size: *mut i64));
forward!(lock, xLock(level: c_int));
forward!(unlock, xUnlock(level: c_int));
forward!(check_reserved_lock, xCheckReservedLock(out: *mut c_int));
forward!(file_control, xFileControl(operation: c_int, argument: *mut c_void));
forward!(sector_size, xSectorSize());
forward!(device_characteristics, xDeviceCharacteristics());
forward!(shm_map, xShmMap(page: c_int, page_bytes: c_int, extend: c_int, out: *mut *mut c_void));
forward!(shm_lock, xShmLock(offset: c_int, count: c_int, flags: c_int));
forward!(shm_unmap, xShmUnmap(delete: c_int));

unsafe extern "C" fn shm_barrier(file: *mut ffi::sqlite3_file) {
    // SAFETY: SQLite's own call, passed on to the open inner file.
    unsafe { (*(*inner(file)).pMethods).xShmBarrier.unwrap()(inner(file)) }
}

/// Version 2, because the disk would not see memory-mapped access.
static METHODS: ffi::sqlite3_io_methods = ffi::sqlite3_io_methods {
    iVersion: 2,
    xClose: Some(close),
    xRead: Some(read),
    xWrite: Some(write),
    xTruncate: Some(truncate),
    xSync: Some(sync),
    xFileSize: Some(file_size),
    xLock: Some(lock),
    xUnlock: Some(unlock),
    xCheckReservedLock: Some(check_reserved_lock),
    xFileControl: Some(file_control),
    xSectorSize: Some(sector_size),
    xDeviceCharacteristics: Some(device_characteristics),
    xShmMap: Some(shm_map),
    xShmLock: Some(shm_lock),
    xShmBarrier: Some(shm_barrier),
    xShmUnmap: Some(shm_unmap),
    xFetch: None,
    xUnfetch: None,
};
