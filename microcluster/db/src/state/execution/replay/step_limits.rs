//! Limits on SQLite virtual machine steps, for entries that were logged without being executed first.
//!
//! Versions up to 0.1.2 wrote only such entries. Each member has to stop them at the same step, so these limits never
//! change. They also apply to the few statements that complete a restore. All other entries have no limit: a wall-clock
//! deadline was enforced before they were logged.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// The limit of one statement of the cluster, such as a schema update, and of any statement by earlier rules.
const STATEMENT_STEPS_MAX: u64 = if cfg!(test) { 3_000_000 } else { 1_000_000_000 };
/// Version 0.1.1 stops a statement at the next million steps after that limit. All members must stop it there.
const STATEMENT_STEPS_BEYOND: u64 = 999_999;
/// The limit of a request of a user by [`Rules::WorkLimits`](crate::state::Rules::WorkLimits). Other requests wait
/// meanwhile, so it takes less time than they have.
const REQUEST_STEPS_MAX: u64 = if cfg!(test) { 3_000_000 } else { 300_000_000 };
/// In a request with this limit, the extra steps charged per changed row. It takes about that long to find its
/// place in the table and the indexes, and to write its pages.
const STEPS_PER_CHANGED_ROW: u64 = 20;

/// A step takes longer with a larger value, and a recursion without an end may make its values larger in each round,
/// such as a path through a cycle. So in a recursive statement, the steps so far times the bytes of a value have this
/// limit. It allows some gigabytes of rows.
const RECURSION_STEP_BYTES_MAX: u64 = if cfg!(test) { 1_000_000_000 } else { 100_000_000_000 };
/// Values of this size are always allowed. A full-text index has pages of 4 KiB.
const RECURSION_VALUE_BYTES_MIN: u64 = 8 << 10;

/// Counts the steps of the running request. SQLite counts a call of a function as one step, so functions whose work
/// grows faster than their arguments add their own steps.
#[derive(Debug, Default)]
pub(crate) struct StepCounter {
    steps: AtomicU64,
    /// The steps of the request before the running statement.
    steps_before: AtomicU64,
    /// All statements of the request share a limit.
    is_shared: AtomicBool,
    is_unlimited: AtomicBool,
}

impl StepCounter {
    /// Sets whether the limits apply to the following requests.
    pub fn set_limited(&self, is_limited: bool) {
        self.is_unlimited.store(!is_limited, Ordering::Relaxed);
    }

    fn is_unlimited(&self) -> bool {
        self.is_unlimited.load(Ordering::Relaxed)
    }

    /// Begins a request. Its statements have one limit together, or one each.
    pub fn begin(&self, is_shared: bool) {
        self.steps.store(0, Ordering::Relaxed);
        self.is_shared.store(is_shared, Ordering::Relaxed);
    }

    /// Begins the next statement of the request.
    pub fn begin_statement(&self) {
        if !self.is_shared.load(Ordering::Relaxed) {
            self.steps.store(0, Ordering::Relaxed);
        }
        self.steps_before.store(self.steps.load(Ordering::Relaxed), Ordering::Relaxed);
    }

    /// Adds steps, and returns whether the statement may continue.
    #[must_use]
    pub fn add(&self, steps: u64) -> bool {
        let beyond = if self.is_shared.load(Ordering::Relaxed) { 0 } else { STATEMENT_STEPS_BEYOND };
        self.is_unlimited()
            || self.steps.fetch_add(steps, Ordering::Relaxed).saturating_add(steps) <= self.limit() + beyond
    }

    /// Counts a changed row.
    pub fn add_changed_row(&self) {
        if self.is_shared.load(Ordering::Relaxed) {
            self.steps.fetch_add(STEPS_PER_CHANGED_ROW, Ordering::Relaxed);
        }
    }

    /// The present limit.
    pub fn limit(&self) -> u64 {
        if self.is_shared.load(Ordering::Relaxed) { REQUEST_STEPS_MAX } else { STATEMENT_STEPS_MAX }
    }

    /// The largest value that the running statement may have from now on, if it is recursive.
    pub fn recursion_value_bytes_max(&self) -> Option<u64> {
        let steps = self.steps.load(Ordering::Relaxed).saturating_sub(self.steps_before.load(Ordering::Relaxed));
        let bytes = RECURSION_STEP_BYTES_MAX.checked_div(steps)?.max(RECURSION_VALUE_BYTES_MIN);
        (self.is_shared.load(Ordering::Relaxed) && !self.is_unlimited()).then_some(bytes)
    }

    /// Runs SQL of the database itself, which does not count as work of the request.
    pub fn aside<T>(&self, run: impl FnOnce() -> T) -> T {
        let (steps, is_shared) = (self.steps.load(Ordering::Relaxed), self.is_shared.load(Ordering::Relaxed));
        self.begin(false);
        let done = run();
        self.begin(is_shared);
        self.steps.store(steps, Ordering::Relaxed);
        done
    }
}
