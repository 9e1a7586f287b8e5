//! A wrapper around SQLite's allocator. It counts memory against the budget, reports failed allocations, and stops
//! the compiler, which calls no other hook at every level of a statement.
//!
//! SQLite limits the depth of one expression. But views, subqueries and generated columns are substituted into each
//! other, so their depths add up and their sizes multiply. The substitution allocates at the depth that it has reached,
//! and SQLite recovers from a failed allocation everywhere. So this wrapper sees a stack overflow, an exponential
//! expansion or a missed deadline in time, whatever the statement looks like.

// SQLite's allocator interface uses raw pointers. The wrappers pass them on unchanged.
#![allow(unsafe_code)]

use std::cell::Cell;
use std::ffi::{c_int, c_void};
use std::mem::MaybeUninit;
use std::sync::OnceLock;

use rusqlite::ffi;

use super::{Restore, Stopped, account, is_overdue, note_fault};

/// Allocations up to this size count as nodes of a syntax tree. Database pages and large values do not.
const NODE_BYTES_MAX: c_int = 512;
/// How many bytes of such nodes a work unit may add.
const TREE_BYTES_MAX: isize = 512 << 20;
/// The clock is read after this many bytes of allocations.
const BYTES_PER_CHECK: usize = 256 << 10;

/// The limits of the current thread.
#[derive(Clone, Copy)]
pub(super) struct Limits {
    /// The lowest stack address at which SQLite may allocate; 0 without limits.
    stack_floor: usize,
    tree_bytes: isize,
    unchecked_bytes: usize,
}

/// SQLite's own allocator.
struct SqliteAllocator {
    malloc: unsafe extern "C" fn(c_int) -> *mut c_void,
    realloc: unsafe extern "C" fn(*mut c_void, c_int) -> *mut c_void,
    free: unsafe extern "C" fn(*mut c_void),
    size: unsafe extern "C" fn(*mut c_void) -> c_int,
}

static INNER: OnceLock<SqliteAllocator> = OnceLock::new();

thread_local! {
    static LIMITS: Cell<Limits> = const { Cell::new(Limits::NONE) };
    static ALLOCATED: Cell<i64> = const { Cell::new(0) };
}

/// SQLite accepts an allocator only before its first use, and an application may use SQLite before it starts the
/// daemon. So this runs before `main`.
#[used]
#[unsafe(link_section = ".init_array")]
static INSTALL: extern "C" fn() = install;

impl Limits {
    pub const NONE: Limits = Limits { stack_floor: 0, tree_bytes: 0, unchecked_bytes: 0 };

    /// Lets SQLite allocate up to `stack_bytes` below the caller's frame.
    pub fn below_here(stack_bytes: usize) -> Limits {
        Limits { stack_floor: stack_pointer().saturating_sub(stack_bytes), ..Limits::NONE }
    }
}

/// Runs `work` with these limits on this thread.
pub(super) fn with_limits<T>(limits: Limits, work: impl FnOnce() -> T) -> T {
    let _restore = Restore::set(&LIMITS, limits);
    work()
}

/// The bytes that SQLite has allocated on this thread, less those that it has freed on it.
#[inline]
pub(crate) fn allocated_bytes() -> i64 {
    ALLOCATED.get()
}

/// Whether SQLite uses this allocator.
pub(crate) fn is_installed() -> bool {
    // SAFETY: the memory is not used, and SQLite may free a null pointer.
    unsafe {
        // Not as a part of the allocation below: initialising may free a mutex that another thread has allocated.
        ffi::sqlite3_initialize();
        let before = allocated_bytes();
        let memory = ffi::sqlite3_malloc(8);
        let is_counted = allocated_bytes() > before;
        ffi::sqlite3_free(memory);
        is_counted
    }
}

extern "C" fn install() {
    let mut methods = MaybeUninit::<ffi::sqlite3_mem_methods>::zeroed();
    // SAFETY: no other thread exists yet. SQLite fills the struct in the first call and copies it in the second. If it
    // is already initialised, both calls fail and change nothing.
    unsafe {
        ffi::sqlite3_config(ffi::SQLITE_CONFIG_GETMALLOC, methods.as_mut_ptr());
        let mut methods = methods.assume_init();
        let (Some(malloc), Some(realloc)) = (methods.xMalloc, methods.xRealloc) else { return };
        let (Some(free), Some(size)) = (methods.xFree, methods.xSize) else { return };
        INNER.get_or_init(|| SqliteAllocator { malloc, realloc, free, size });
        methods.xMalloc = Some(limited_malloc);
        methods.xRealloc = Some(limited_realloc);
        methods.xFree = Some(counted_free);
        ffi::sqlite3_config(ffi::SQLITE_CONFIG_MALLOC, &raw const methods);
    }
}

unsafe extern "C" fn limited_malloc(bytes: c_int) -> *mut c_void {
    match INNER.get() {
        // SAFETY: SQLite's own call, unchanged.
        Some(inner) if may_compile(bytes) => allocate(inner, 0, bytes, || unsafe { (inner.malloc)(bytes) }),
        _ => std::ptr::null_mut(),
    }
}

unsafe extern "C" fn limited_realloc(memory: *mut c_void, bytes: c_int) -> *mut c_void {
    let Some(inner) = INNER.get() else { return std::ptr::null_mut() };
    // SAFETY: SQLite resizes only what its allocator has returned, and never null.
    unsafe { allocate(inner, (inner.size)(memory), bytes, || (inner.realloc)(memory, bytes)) }
}

unsafe extern "C" fn counted_free(memory: *mut c_void) {
    let Some(inner) = INNER.get() else { return };
    // SAFETY: SQLite frees only what its allocator has returned, and never null.
    let bytes = unsafe { (inner.size)(memory) };
    ALLOCATED.set(ALLOCATED.get() - i64::from(bytes));
    let mut limits = LIMITS.get();
    if limits.stack_floor != 0 {
        limits.tree_bytes -= node_bytes(bytes);
        LIMITS.set(limits);
    }
    // SAFETY: SQLite's own call, unchanged.
    unsafe { (inner.free)(memory) }
}

/// Makes the `call` that replaces `old_bytes` by `new_bytes`, if the budget allows it.
#[inline]
fn allocate(
    inner: &SqliteAllocator,
    old_bytes: c_int,
    new_bytes: c_int,
    call: impl FnOnce() -> *mut c_void,
) -> *mut c_void {
    if new_bytes > old_bytes && !account::may_allocate(i64::from(new_bytes - old_bytes)) {
        return std::ptr::null_mut();
    }
    #[cfg(test)]
    let call = || if super::faults::fails_allocation() { std::ptr::null_mut() } else { call() };
    let memory = call();
    if memory.is_null() {
        note_fault(Stopped::NoMemory);
    } else {
        // SAFETY: the allocator has just returned this memory.
        ALLOCATED.set(ALLOCATED.get() + i64::from(unsafe { (inner.size)(memory) } - old_bytes));
    }
    memory
}

fn may_compile(bytes: c_int) -> bool {
    let mut limits = LIMITS.get();
    if limits.stack_floor == 0 {
        return true;
    }
    limits.tree_bytes += node_bytes(bytes);
    if stack_pointer() < limits.stack_floor || limits.tree_bytes > TREE_BYTES_MAX {
        note_fault(Stopped::TooComplex);
        return false;
    }
    limits.unchecked_bytes += bytes.unsigned_abs() as usize;
    #[cfg(test)]
    if super::with_current(super::faults::stop_now) == Some(true) {
        limits.unchecked_bytes = BYTES_PER_CHECK;
    }
    // Only nodes are rejected. rusqlite panics if it cannot get the text of a column.
    if limits.unchecked_bytes >= BYTES_PER_CHECK && bytes <= NODE_BYTES_MAX {
        if is_overdue() {
            LIMITS.set(Limits { unchecked_bytes: BYTES_PER_CHECK, ..LIMITS.get() });
            return false;
        }
        limits.unchecked_bytes = 0;
    }
    LIMITS.set(limits);
    true
}

fn node_bytes(bytes: c_int) -> isize {
    if bytes <= NODE_BYTES_MAX { bytes as isize } else { 0 }
}

#[inline(always)]
fn stack_pointer() -> usize {
    let marker = 0_u8;
    std::hint::black_box(&raw const marker).addr()
}
