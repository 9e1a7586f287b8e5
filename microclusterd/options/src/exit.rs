//! The application's runtime, whose end the exit of the process waits for.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use microcluster_db::internal::support::tasks::blocking_names;
use tokio::runtime::{Builder, Runtime};

/// The log does not mention work that finishes within this time.
const QUIET_WAIT: Duration = Duration::from_secs(1);
const LOG_INTERVAL: Duration = Duration::from_secs(30);

/// A runtime that knows how many of its threads are left.
pub(super) struct CountedRuntime {
    pub runtime: Runtime,
    threads: Arc<AtomicUsize>,
}

impl CountedRuntime {
    pub fn start(workers: usize) -> io::Result<CountedRuntime> {
        let threads = Arc::new(AtomicUsize::new(0));
        let (started, stopped) = (threads.clone(), threads.clone());
        let runtime = Builder::new_multi_thread()
            .worker_threads(workers)
            .on_thread_start(move || _ = started.fetch_add(1, Ordering::Relaxed))
            .on_thread_stop(move || _ = stopped.fetch_sub(1, Ordering::Relaxed))
            .enable_all()
            .build()?;
        Ok(CountedRuntime { runtime, threads })
    }

    /// Waits for all blocking work, and names it in the log. There is no timeout, because only the application knows
    /// whether its work may be cut off.
    pub fn shut_down(self) {
        let (threads, (running, ended)) = (self.threads, mpsc::channel::<()>());
        // Without this thread, only the log lines are missing.
        let _ = std::thread::Builder::new().name("exit".to_owned()).spawn(move || {
            let mut wait = QUIET_WAIT;
            while ended.recv_timeout(wait) == Err(RecvTimeoutError::Timeout) {
                log_remaining(threads.load(Ordering::Relaxed));
                wait = LOG_INTERVAL;
            }
        });
        drop(self.runtime);
        drop(running);
    }
}

fn log_remaining(threads: usize) {
    let names = blocking_names();
    if !names.is_empty() {
        tracing::warn!("the exit waits for the daemon's blocking work: {}; check its disks", names.join(", "));
    }
    if threads > names.len() {
        tracing::warn!(
            threads = threads - names.len(),
            "the exit waits for the application's blocking work, such as a closure of spawn_blocking"
        );
    }
}
