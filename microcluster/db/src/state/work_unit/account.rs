//! Charges a work unit's memory and files to its client, and keeps it out of the disk's reserve.

use std::cell::Cell;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use super::allocator::allocated_bytes;
use super::{Stopped, WorkUnit, check_running, is_first_run, note_fault, with_current};
use crate::state::budgets::Budgets;
use crate::state::disk::free_space::{DiskSpace, HEADROOM_BYTES, free_bytes};
use crate::support::client_key::ClientKey;
use crate::support::memory_budget::{Charge, MemoryBudget};

/// A work unit may use this much memory without a charge. Few work units run at the same time, because each needs a
/// thread. Most need less, so they take no lock and succeed while the budget is exhausted.
const FREE_BYTES: i64 = 1 << 20;
/// A charge grows in steps of this size.
const STEP_BYTES: i64 = 256 << 10;

thread_local! {
    static METER: Cell<Meter> = const { Cell::new(Meter::OFF) };
}

/// What the work units of one member share.
#[derive(Debug)]
pub struct Quotas {
    pub memory: MemoryBudget,
    temp_files: MemoryBudget,
    /// The directory of the state file.
    dir: PathBuf,
    #[cfg(test)]
    pub(crate) faults: super::faults::Faults,
}

/// What one work unit uses.
#[derive(Debug)]
pub(super) struct Account {
    pub quotas: Arc<Quotas>,
    client: Option<ClientKey>,
    memory: Mutex<HeldMemory>,
    has_spilled: AtomicBool,
}

#[derive(Debug, Default)]
struct HeldMemory {
    /// What the work unit keeps between two runs, such as the pages and the statements of a transaction.
    bytes: i64,
    charge: Option<Charge>,
}

/// The memory of the current run, in terms of [`allocated_bytes`].
#[derive(Clone, Copy)]
struct Meter {
    /// The value at which the work unit holds nothing.
    zero: i64,
    /// The value up to which the work unit's charge suffices.
    ceiling: i64,
    /// The sum of [`reserve`], by which the other two were lowered.
    reserved: i64,
}

/// Counts this thread's memory for an account until it is dropped.
pub(super) struct Counting<'a> {
    account: Option<&'a Account>,
    outer: Meter,
}

impl Meter {
    const OFF: Meter = Meter { zero: 0, ceiling: i64::MAX, reserved: 0 };
}

impl Quotas {
    pub fn new(budgets: &Budgets, dir: &Path) -> Quotas {
        Quotas {
            memory: budgets.memory.clone(),
            temp_files: MemoryBudget::new(usize::try_from(budgets.temp_file_bytes).unwrap_or(usize::MAX)),
            dir: dir.to_owned(),
            #[cfg(test)]
            faults: super::faults::Faults::default(),
        }
    }
}

impl Account {
    pub fn new(quotas: Arc<Quotas>, client: Option<ClientKey>) -> Account {
        Account { quotas, client, memory: Mutex::default(), has_spilled: AtomicBool::new(false) }
    }
}

impl HeldMemory {
    fn covered_bytes(&self) -> i64 {
        FREE_BYTES + self.charge.as_ref().map_or(0, |charge| charge.bytes() as i64)
    }
}

impl WorkUnit {
    /// Counts memory that the work unit keeps until it is over. Its next allocation fails if that exceeds the budget.
    pub fn keep(&self, bytes: usize) {
        if let Some(account) = &self.account {
            account.memory.lock().bytes += bytes as i64;
        }
    }

    /// Whether the work unit could use another `bytes` at the moment.
    pub fn has_memory_for(&self, bytes: usize) -> bool {
        self.account.as_ref().is_none_or(|account| account.quotas.memory.fits(account.client, bytes))
    }

    /// See [`has_spilled`].
    pub fn has_spilled(&self) -> bool {
        self.account.as_ref().is_some_and(|account| account.has_spilled.load(Ordering::Relaxed))
    }

    pub fn client(&self) -> Option<ClientKey> {
        self.account.as_ref()?.client
    }

    /// Charges `bytes` to the work unit's client, for memory that outlives the work unit. `None` if they do not fit.
    pub fn charge(&self, bytes: usize) -> Option<Charge> {
        let account = self.account.as_ref()?;
        let mut charge = account.quotas.memory.charge(account.client);
        charge.grow(bytes).is_ok().then_some(charge)
    }
}

pub(super) fn count(account: Option<&Account>) -> Counting<'_> {
    let meter = account.map_or(Meter::OFF, |account| {
        let held = account.memory.lock();
        let zero = allocated_bytes() - held.bytes;
        Meter { zero, ceiling: zero + held.covered_bytes(), reserved: 0 }
    });
    Counting { account, outer: METER.replace(meter) }
}

impl Drop for Counting<'_> {
    fn drop(&mut self) {
        let meter = METER.replace(self.outer);
        let Some(account) = self.account else { return };
        let mut held = account.memory.lock();
        held.bytes = (allocated_bytes() - meter.zero - meter.reserved).max(0);
        let charged = usize::try_from(held.bytes - FREE_BYTES).unwrap_or(0);
        if let Some(charge) = &mut held.charge {
            charge.shrink_to(charged);
        }
    }
}

/// Whether [`allocated_bytes`] may grow by `bytes`. If not, the work unit of this thread is stopped.
#[inline]
pub(super) fn may_allocate(bytes: i64) -> bool {
    let total = allocated_bytes() + bytes;
    total <= METER.get().ceiling || with_account(|account| raise_ceiling(account, total)).unwrap_or(true)
}

#[cold]
fn raise_ceiling(account: &Account, total: i64) -> bool {
    let mut meter = METER.get();
    let more = total - meter.ceiling + STEP_BYTES;
    let mut held = account.memory.lock();
    let charge = held.charge.get_or_insert_with(|| account.quotas.memory.charge(account.client));
    if !grow(charge, more.cast_unsigned(), Stopped::MemoryBudget) {
        return false;
    }
    meter.ceiling += more;
    METER.set(meter);
    true
}

/// Counts memory outside of SQLite, such as rows, until the end of the current run. Call it before the allocation.
///
/// # Errors
/// If the work on this thread was stopped, now or earlier.
pub(crate) fn reserve(bytes: usize) -> rusqlite::Result<()> {
    let bytes = bytes as i64;
    if may_allocate(bytes) {
        let Meter { zero, ceiling, reserved } = METER.get();
        METER.set(Meter { zero: zero - bytes, ceiling: ceiling - bytes, reserved: reserved + bytes });
    }
    check_running()
}

/// Whether a temporary file with this `charge` may grow to `size`. If not, the work unit of this thread is stopped.
pub(crate) fn may_grow_temp_file(charge: &mut Option<Charge>, size: u64) -> bool {
    let may_grow = |account: &Account| {
        let charge = charge.get_or_insert_with(|| account.quotas.temp_files.charge(account.client));
        let more = size.saturating_sub(charge.bytes() as u64);
        grow(charge, more, Stopped::TempFileLimit)
    };
    with_account(may_grow).unwrap_or(true)
}

fn grow(charge: &mut Charge, bytes: u64, reason: fn(crate::support::memory_budget::OverBudget) -> Stopped) -> bool {
    let bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
    if !is_first_run() {
        charge.force(bytes);
        return true;
    }
    charge.grow(bytes).map_err(|over| note_fault(reason(over))).is_ok()
}

/// The directory of the state file, if the work on this thread has to leave the reserve of its disk free.
pub(crate) fn guarded_dir() -> Option<PathBuf> {
    with_account(|account| account.quotas.dir.clone()).filter(|_| is_first_run())
}

/// Whether a first run may add `bytes` to the disk of `dir`. Only a deletion may use the headroom and the reserve.
pub(crate) fn may_use_disk(dir: &Path, bytes: u64) -> bool {
    match with_current(|work_unit| work_unit.is_deleting.load(Ordering::Relaxed)).unwrap_or(false) {
        true => leaves(dir, bytes, DiskSpace::Reserve),
        false => leaves(dir, bytes.saturating_add(HEADROOM_BYTES), DiskSpace::Enough),
    }
}

/// Stops a first run if its member would accept no more entries after it has written another `bytes`.
pub(crate) fn require_disk_space(bytes: u64) {
    if let Some(dir) = guarded_dir() {
        leaves(&dir, bytes, DiskSpace::Reserve);
    }
}

fn leaves(dir: &Path, bytes: u64, least: DiskSpace) -> bool {
    let fault = match free_bytes(dir) {
        Ok(free) if DiskSpace::of(free.saturating_sub(bytes), 0, DiskSpace::Enough) >= least => return true,
        Ok(_) => Stopped::NoSpace,
        Err(_) => Stopped::Io(rusqlite::ffi::SQLITE_IOERR_FSTAT),
    };
    note_fault(fault);
    false
}

/// Notes that the changes of this thread's work unit do not fit into SQLite's page cache.
pub(super) fn note_spill() {
    with_account(|account| account.has_spilled.store(true, Ordering::Relaxed));
}

/// Whether this thread's work unit has made changes that are too large for SQLite's page cache.
pub(crate) fn has_spilled() -> bool {
    with_account(|account| account.has_spilled.load(Ordering::Relaxed)).unwrap_or(false)
}

pub(super) fn with_account<T>(look: impl FnOnce(&Account) -> T) -> Option<T> {
    with_current(|work_unit| work_unit.account.as_ref().map(look)).flatten()
}
