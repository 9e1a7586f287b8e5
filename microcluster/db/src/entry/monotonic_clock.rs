//! The monotonic clock that advances cluster time between two comparisons of the members' clocks.

use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use rustix::time::{ClockId, clock_gettime};
use tokio::sync::Notify;

use super::now_ms;

/// The time that new log entries get, and by which things expire.
///
/// The members compare their clocks from time to time (`observation/liveness/clock_skew.rs`). In between, this
/// clock advances with the time since the boot, which no operator and no time service sets.
#[derive(Debug)]
pub struct ClusterClock {
    /// When the machine was booted, in milliseconds since 1970.
    booted_ms: AtomicI64,
    /// False while the first comparison with the voters' clocks is still to come.
    is_compared: AtomicBool,
    comparison: Notify,
}

impl Default for ClusterClock {
    /// Begins with the clock of this machine.
    fn default() -> ClusterClock {
        let booted_ms = AtomicI64::new(now_ms() - since_boot_ms());
        ClusterClock { booted_ms, is_compared: AtomicBool::new(true), comparison: Notify::new() }
    }
}

impl ClusterClock {
    /// The time in milliseconds since 1970.
    pub fn now_ms(&self) -> i64 {
        self.booted_ms.load(Ordering::Relaxed).saturating_add(since_boot_ms())
    }

    pub fn is_compared(&self) -> bool {
        self.is_compared.load(Ordering::Acquire)
    }

    pub fn set_compared(&self, is_compared: bool) {
        self.is_compared.store(is_compared, Ordering::Release);
        self.comparison.notify_waiters();
    }

    pub async fn compared(&self) {
        let notified = self.comparison.notified();
        if !self.is_compared() {
            notified.await;
        }
    }

    /// Corrects the time: the cluster's is `ahead_ms` ahead of this machine's clock. Returns by how much the time has
    /// changed.
    pub fn correct(&self, ahead_ms: i64) -> i64 {
        let booted_ms = now_ms().saturating_add(ahead_ms).saturating_sub(since_boot_ms());
        booted_ms.saturating_sub(self.booted_ms.swap(booted_ms, Ordering::Relaxed))
    }
}

/// The milliseconds since the boot, with the time in which the machine slept.
fn since_boot_ms() -> i64 {
    #[cfg(test)]
    if let Some(now_ms) = crate::tests::virtual_time::now_ms() {
        return now_ms;
    }
    let up = clock_gettime(ClockId::Boottime);
    up.tv_sec.saturating_mul(1_000).saturating_add(up.tv_nsec / 1_000_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    const YEAR_MS: i64 = 365 * 86_400_000;

    #[test]
    fn a_correction_holds_until_the_next_one() {
        let clock = ClusterClock::default();
        let is_ahead = |by: i64| (clock.now_ms() - now_ms() - by).abs() < 60_000;
        assert!(is_ahead(0));
        assert!((clock.correct(-2 * YEAR_MS) + 2 * YEAR_MS).abs() < 60_000);
        assert!(is_ahead(-2 * YEAR_MS));
        assert!(clock.correct(-2 * YEAR_MS).abs() < 60_000, "nothing has changed");
        clock.correct(0);
        assert!(is_ahead(0));
    }
}
