//! Measures whether a worker thread is slow, stalled, or merely has much to do.
//!
//! The duration of a job cannot tell these apart, but the thread's CPU time can: an index build computes, and a job on
//! a bad disk waits.

use std::sync::OnceLock;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// A job that waits for this long is slow.
const SLOW_JOB: Duration = Duration::from_millis(100);
/// The thresholds of a slow thread: the number of consecutive slow jobs, and their total waiting time.
const SERIES_JOBS: u32 = 3;
const SERIES_TIME: Duration = Duration::from_millis(1_500);
/// A job may take this multiple of its CPU time before the rest counts as waiting, since large jobs also do more I/O.
const TIME_PER_CPU_TIME: u32 = 20;
/// Nothing is known about a thread that has been idle for this long.
const EVIDENCE_LIFETIME: Duration = Duration::from_secs(3);

/// Reads the CPU time of one thread, from any thread.
pub(crate) type CpuClock = Box<dyn Fn() -> Duration + Send + Sync>;

/// The recent jobs of one thread.
#[derive(Default)]
pub struct Pace {
    cpu_clock: OnceLock<CpuClock>,
    jobs: Mutex<Jobs>,
}

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Reading {
    /// How long a job waits at present.
    pub latency: Duration,
    pub is_slow: bool,
    /// How long the current job has been running.
    pub busy: Duration,
    /// How much of that its CPU time does not explain.
    pub wait: Duration,
    /// How long it has used no CPU time at all.
    pub stalled: Duration,
}

#[derive(Default)]
struct Jobs {
    current: Option<JobTimes>,
    ended_at: Option<Instant>,
    cpu_time: Duration,
    /// How long the last two jobs waited. On a leader, only every second job of the writer thread touches the disk.
    waits: [Duration; 2],
    /// The slow jobs since the last two consecutive fast ones, and their total wait.
    series: (u32, Duration),
}

#[derive(Clone, Copy)]
struct JobTimes {
    started_at: Instant,
    /// The start, advanced by the time that the job's CPU time explains.
    waiting_since: Instant,
    progress_at: Instant,
}

impl Pace {
    pub(crate) fn set_clock(&self, clock: CpuClock) {
        self.cpu_clock.get_or_init(|| clock);
    }

    pub(crate) fn start_job(&self) {
        let now = Instant::now();
        self.jobs.lock().current = Some(JobTimes { started_at: now, waiting_since: now, progress_at: now });
    }

    pub(crate) fn finish_job(&self) {
        let (mut jobs, now) = (self.jobs.lock(), Instant::now());
        let Some(job) = self.current(&mut jobs, now) else { return };
        let wait = now - job.waiting_since;
        jobs.series = if wait.max(jobs.waits[1]) < SLOW_JOB { Default::default() } else { jobs.series_with(wait) };
        (jobs.current, jobs.ended_at, jobs.waits) = (None, Some(now), [jobs.waits[1], wait]);
    }

    pub(crate) fn read(&self) -> Reading {
        let (mut jobs, now) = (self.jobs.lock(), Instant::now());
        let [busy, wait, stalled] = match self.current(&mut jobs, now) {
            Some(job) => [job.started_at, job.waiting_since, job.progress_at].map(|at| now - at),
            None if jobs.ended_at.is_some_and(|at| now - at < EVIDENCE_LIFETIME) => Default::default(),
            None => return Reading::default(),
        };
        let (count, total) = jobs.series_with(wait);
        let latency = wait.max(jobs.waits[0]).max(jobs.waits[1]);
        Reading { latency, is_slow: count >= SERIES_JOBS && total >= SERIES_TIME, busy, wait, stalled }
    }

    /// The running job, credited with the CPU time since the last look. Fast jobs cost no system call.
    fn current(&self, jobs: &mut Jobs, now: Instant) -> Option<JobTimes> {
        let job = jobs.current.as_mut()?;
        if let Some(clock) = self.cpu_clock.get().filter(|_| now - job.started_at >= SLOW_JOB) {
            let used = clock().saturating_sub(jobs.cpu_time);
            jobs.cpu_time += used;
            job.waiting_since = now.min(job.waiting_since + used * TIME_PER_CPU_TIME);
            if !used.is_zero() {
                job.progress_at = now;
            }
        }
        Some(*job)
    }
}

impl Jobs {
    fn series_with(&self, wait: Duration) -> (u32, Duration) {
        let (count, total) = self.series;
        if wait < SLOW_JOB { self.series } else { (count.saturating_add(1), total + wait) }
    }
}

/// The clock of the calling thread. It reads zero once that thread has exited.
#[allow(unsafe_code)]
pub(crate) fn thread_clock() -> CpuClock {
    let mut id = libc::CLOCK_MONOTONIC;
    // SAFETY: the thread is this one, and `id` is valid for a write. After a failure, all time counts as CPU time.
    unsafe { libc::pthread_getcpuclockid(libc::pthread_self(), &raw mut id) };
    Box::new(move || {
        // SAFETY: a `timespec` consists of integers, and the call writes only to it.
        let time = unsafe {
            let mut time: libc::timespec = std::mem::zeroed();
            libc::clock_gettime(id, &raw mut time);
            time
        };
        Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn is_slow_after(pace: &Pace, jobs_ms: &[u64]) -> bool {
        for ms in jobs_ms {
            pace.start_job();
            tokio::time::advance(Duration::from_millis(*ms)).await;
            pace.finish_job();
        }
        pace.read().is_slow
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_series_of_waiting_jobs_is_slow() {
        let pace = Pace::default();
        assert!(!is_slow_after(&pace, &[4_000, 1, 1, 200, 200, 200]).await, "hiccups");
        assert!(is_slow_after(&pace, &[1, 500, 1, 500]).await);
        assert!(!is_slow_after(&pace, &[1, 1]).await);
        let started = Instant::now();
        pace.set_clock(Box::new(move || started.elapsed() / 10));
        assert!(!is_slow_after(&pace, &[9_000; 4]).await, "the jobs compute");
    }
}
