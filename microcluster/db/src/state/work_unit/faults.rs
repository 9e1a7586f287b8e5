//! Injects one fault into the work units of a member, at the n-th opportunity.

use std::collections::BTreeMap;
use std::ffi::c_int;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use rusqlite::ffi;
use tokio::time::Instant;

use super::account::with_account;
use super::{GRACE, Stopped, WorkUnit, is_first_run, with_current};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// An allocation of SQLite's fails.
    Allocation,
    /// A write finds the disk full.
    FullDisk,
    /// Any file access fails.
    Io,
    /// The deadline passed long ago, so the allocator rejects too.
    Deadline,
    Cancellation,
    /// A file access of a first run lasts until long after the deadline.
    SlowFile,
}

#[derive(Debug, Default)]
pub(crate) struct Faults {
    is_armed: AtomicBool,
    /// The fault, and how many opportunities it still skips.
    next: Mutex<Option<(Fault, u64)>>,
    /// How many file accesses first runs have made.
    pub accesses: AtomicU64,
}

impl Faults {
    pub fn arm(&self, fault: Fault, skipped: u64) {
        *self.next.lock() = Some((fault, skipped));
        self.is_armed.store(true, Ordering::SeqCst);
    }

    /// `None` if the fault was injected; otherwise how many more opportunities it would have skipped.
    pub fn disarm(&self) -> Option<u64> {
        self.is_armed.store(false, Ordering::SeqCst);
        self.next.lock().take().map(|(_, skipped)| skipped)
    }

    fn hits(&self, fault: Fault) -> bool {
        if !self.is_armed.load(Ordering::SeqCst) {
            return false;
        }
        let mut next = self.next.lock();
        match &mut *next {
            Some((armed, 0)) if *armed == fault => next.take().is_some(),
            Some((armed, skipped)) if *armed == fault => {
                *skipped -= 1;
                false
            }
            _ => false,
        }
    }
}

/// The offset at which reads fail, by the canonical path of the file.
pub(crate) static BAD_SECTORS: Mutex<BTreeMap<PathBuf, i64>> = Mutex::new(BTreeMap::new());

pub(super) fn is_bad_sector(file: &Path, offset: i64) -> bool {
    BAD_SECTORS.lock().get(file) == Some(&offset)
}

fn hits(fault: Fault) -> bool {
    with_account(|account| account.quotas.faults.hits(fault)).unwrap_or(false)
}

pub(super) fn fails_allocation() -> bool {
    hits(Fault::Allocation)
}

/// The result of a file access that would report an I/O error as `error`, if it is to fail.
pub(super) fn fails_file_access(error: c_int) -> Option<c_int> {
    if error == ffi::SQLITE_IOERR_WRITE && hits(Fault::FullDisk) {
        return Some(ffi::SQLITE_FULL);
    }
    if is_first_run() {
        with_account(|account| account.quotas.faults.accesses.fetch_add(1, Ordering::Relaxed));
        if hits(Fault::SlowFile) {
            with_current(|work_unit| work_unit.stopped.set((Stopped::Deadline, Instant::now() - GRACE * 2)).ok());
        }
    }
    hits(Fault::Io).then_some(error)
}

/// Stops a first run if this is the opportunity for it, and returns whether it did.
pub(super) fn stop_now(work_unit: &WorkUnit) -> bool {
    let Some(account) = work_unit.account.as_ref().filter(|_| work_unit.timeout.is_some()) else { return false };
    let stop = match &account.quotas.faults {
        faults if faults.hits(Fault::Deadline) => (Stopped::Deadline, Instant::now() - GRACE * 2),
        faults if faults.hits(Fault::Cancellation) => (Stopped::Cancelled, Instant::now()),
        _ => return false,
    };
    work_unit.stopped.set(stop).is_ok()
}
