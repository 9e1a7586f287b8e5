//! Returns freed memory to the operating system once the daemon is idle, and under load after large requests.
//!
//! The C allocator retains free memory below a block that is still in use. After serving 256 clients,
//! that was a quarter of a daemon's memory. It also keeps a heap for each thread, so without a release every thread
//! could retain the size of the whole memory budget.

use std::sync::Arc;
use std::time::Duration;

use rustix::time::{ClockId, Timespec, clock_gettime};

use crate::aligned_timers;
use crate::supervisor::{Attempt, FirstRun, Period, Periodic, Schedule, Task};
use crate::support::memory_budget::MemoryBudget;
use crate::support::metrics::process::resident_bytes;
use crate::tasks::blocking;

/// How often the CPU time of the process is measured.
const INTERVAL: Duration = Duration::from_secs(2);
/// The CPU time in an interval up to which the process counts as idle.
const IDLE_MAX: Duration = Duration::from_millis(60);
/// The CPU time since the last time after which giving memory back is worthwhile again.
const WORK_MIN: Duration = Duration::from_millis(100);
/// The shortest time between two releases under load.
const PAUSE: Duration = Duration::from_millis(50);

/// Gives free memory back until it is dropped.
pub(crate) async fn release_free_memory(budget: MemoryBudget, task: Arc<Task>) {
    if cfg!(all(target_os = "linux", target_env = "gnu")) {
        map_large_blocks();
        tokio::join!(when_idle(&task), under_load(budget));
    }
}

/// Gives free memory back whenever the process becomes idle after work.
async fn when_idle(task: &Task) {
    // The first pause may be shorter than an interval, so it measures nothing.
    aligned_timers::due(INTERVAL).await;
    task.repeat(IdleRelease { measured: processor_time(), given_back: Duration::ZERO }).await;
}

/// Gives free memory back after large requests, if the process has much more than its requests hold.
async fn under_load(budget: MemoryBudget) {
    loop {
        budget.much_released().await;
        let expected = budget.used().saturating_add(budget.limit() / 4) as u64;
        if resident_bytes().is_none_or(|resident| resident > expected) {
            drop(blocking("giving memory back", give_back).await);
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// The CPU time of the process at the last measurement, and after the last release.
struct IdleRelease {
    measured: Duration,
    given_back: Duration,
}

impl IdleRelease {
    /// Records a measurement, and returns whether the process has become idle after work.
    fn is_due(&mut self, now: Duration) -> bool {
        let before = std::mem::replace(&mut self.measured, now);
        now.saturating_sub(before) <= IDLE_MAX && now.saturating_sub(self.given_back) >= WORK_MIN
    }
}

impl Periodic for IdleRelease {
    const SCHEDULE: Schedule = Schedule { first_run: FirstRun::WhenDue, ..Schedule::HOUSEKEEPING };

    fn period(&self) -> Period {
        Period::Aligned(INTERVAL)
    }

    async fn run(&mut self) -> Attempt {
        if !self.is_due(processor_time()) {
            return Attempt::Skipped;
        }
        let released = blocking("giving memory back", give_back).await;
        self.given_back = processor_time();
        released.into()
    }
}

/// The CPU time of the process so far.
fn processor_time() -> Duration {
    let Timespec { tv_sec, tv_nsec } = clock_gettime(ClockId::ProcessCPUTime);
    Duration::new(tv_sec.cast_unsigned(), u32::try_from(tv_nsec).unwrap_or(0))
}

/// Makes the allocator return large blocks to the system as soon as they are freed. By default, glibc raises its
/// thresholds with the blocks that it sees, until each heap retains 64 MiB that `malloc_trim` does not release.
fn map_large_blocks() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    #[allow(unsafe_code)]
    // SAFETY: `mallopt` takes the allocator's lock, and these parameters affect only later calls.
    unsafe {
        libc::mallopt(libc::M_MMAP_THRESHOLD, 2 << 20);
        libc::mallopt(libc::M_TRIM_THRESHOLD, 4 << 20);
    }
}

/// Returns the allocator's empty pages to the system. Takes a few milliseconds.
fn give_back() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    #[allow(unsafe_code)]
    // SAFETY: `malloc_trim` takes the allocator's locks and moves no memory that is in use.
    unsafe {
        libc::malloc_trim(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The measurements after which memory is given back, for a process with these CPU times in milliseconds.
    fn given_back_at(times: &[u64]) -> Vec<usize> {
        let time = |index: usize| Duration::from_millis(times[index]);
        let (mut release, mut given) = (IdleRelease { measured: time(0), given_back: Duration::ZERO }, Vec::new());
        for index in 1..times.len() {
            if release.is_due(time(index)) {
                release.given_back = time(index);
                given.push(index);
            }
        }
        given
    }

    #[test]
    fn memory_is_given_back_once_work_is_over() {
        assert_eq!(given_back_at(&[150, 152, 154, 156]), [1], "after the start");
        assert_eq!(given_back_at(&[150, 152, 900, 1900, 1950, 1955]), [1, 4], "not during work");
        assert_eq!(given_back_at(&[10, 12, 14]), [0_usize; 0], "not after too little work");
        assert_eq!(given_back_at(&[150, 160, 210, 260, 262]), [1, 3], "after several small pieces of work");
    }

    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    #[test]
    fn free_pages_between_used_blocks_are_given_back() {
        const BLOCKS: usize = 100_000;
        let resident = || {
            let pages = std::fs::read_to_string("/proc/self/statm").unwrap();
            pages.split(' ').nth(1).unwrap().parse::<usize>().unwrap() * 4096
        };
        let mut blocks: Vec<_> = (0..BLOCKS).map(|n| Some(vec![n as u8; 1_000])).collect();
        let full = resident();
        for (n, block) in blocks.iter_mut().enumerate() {
            if n % 100 != 0 {
                *block = None;
            }
        }
        give_back();
        let now = resident();
        // Half of it is enough, because other tests allocate meanwhile.
        assert!(now + BLOCKS * 500 < full, "{full} bytes before, {now} now");
        assert!(blocks.iter().flatten().all(|block| block.len() == 1_000));
    }
}
