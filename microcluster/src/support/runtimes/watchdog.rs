//! Notices when the Raft thread stops running tasks, for example because the application's log subscriber blocks.
//!
//! A lost quorum leaves the thread idle, not stuck. Syncs run on other threads, but this one does remove and rename
//! files, so a thread that waits for a disk does not count as stuck: a restart would not help it.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::runtime::Handle;

use crate::supervisor::Supervisor;

/// How long the thread may be stuck.
pub(super) const STUCK_MAX: Duration = Duration::from_mins(1);
/// How often the thread records that it runs.
const INTERVAL: Duration = Duration::from_secs(2);
/// How long a thread that seems stuck gets to run a task. Kubernetes' probes time out after a second by default.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);

/// Watches the only worker of a runtime.
#[derive(Debug)]
pub(crate) struct Watchdog {
    runtime: Handle,
    stuck_max: Duration,
    /// When the thread last ran a task, or was seen waiting for a disk.
    alive_at: Mutex<Instant>,
    /// The thread's file `stat` in `/proc`.
    stat: OnceLock<PathBuf>,
}

impl Watchdog {
    pub(super) fn start(runtime: &Handle, stuck_max: Duration, supervisor: &Supervisor) -> Arc<Watchdog> {
        let alive_at = Mutex::new(Instant::now());
        let watchdog = Arc::new(Watchdog { runtime: runtime.clone(), stuck_max, alive_at, stat: OnceLock::new() });
        // The runtime owns this task, and cancels it when it shuts down.
        runtime.spawn(supervisor.restarting("watchdog", &watchdog, |shared, task| async move {
            if let Ok(thread) = fs::read_link("/proc/thread-self") {
                shared.stat.get_or_init(|| Path::new("/proc").join(thread).join("stat"));
            }
            let note_alive = || *shared.alive_at.lock() = Instant::now();
            note_alive();
            task.every(INTERVAL, note_alive).await;
        }));
        watchdog
    }

    /// How long the thread has been stuck, if that exceeds the limit. Logs nothing, because the log may be the cause.
    pub async fn stuck_for(&self) -> Option<Duration> {
        let elapsed = self.alive_at.lock().elapsed();
        if elapsed <= self.stuck_max {
            return None;
        }
        // The whole process may have been suspended. A runtime that has shut down responds too.
        let mut probe = self.runtime.spawn(async {});
        if tokio::time::timeout(PROBE_TIMEOUT, &mut probe).await.is_ok() {
            return None;
        }
        probe.abort();
        if self.stat.get().and_then(|stat| fs::read_to_string(stat).ok()).is_some_and(|stat| waits_for_disk(&stat)) {
            *self.alive_at.lock() = Instant::now();
            return None;
        }
        Some(elapsed)
    }
}

/// Whether the state in a `stat` file is uninterruptible sleep.
fn waits_for_disk(stat: &str) -> bool {
    stat.rsplit_once(") ").is_some_and(|(_, fields)| fields.starts_with('D'))
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[tokio::test]
    async fn only_a_blocked_thread_is_stuck() {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let [strict, patient] =
            [Duration::ZERO, STUCK_MAX].map(|max| Watchdog::start(runtime.handle(), max, &Supervisor::default()));
        // A busy machine can delay the probe.
        let recovers =
            async || tokio::time::timeout(STUCK_MAX, async { while strict.stuck_for().await.is_some() {} }).await;
        recovers().await.unwrap();

        let ((hold, held), (blocks, is_blocked)) = (mpsc::channel::<()>(), mpsc::channel::<()>());
        runtime.spawn(async move {
            drop(blocks);
            held.recv().unwrap_err();
        });
        is_blocked.recv().unwrap_err();
        assert!(strict.stuck_for().await.is_some());
        assert_eq!(patient.stuck_for().await, None);
        let stat = fs::read_to_string(strict.stat.get().unwrap()).unwrap();
        assert!(!waits_for_disk(&stat) && waits_for_disk(&stat.replacen(") S ", ") D ", 1)), "{stat}");

        drop(hold);
        recovers().await.unwrap();
        runtime.shutdown_background();
        recovers().await.unwrap();
    }
}
