//! The daemon's Tokio runtimes. Raft and the health checks have their own threads, so that neither a flood of requests
//! nor a handler that blocks can cause an election or fail a liveness probe.
//!
//! A connection starts on `control`, and moves to the application's runtime with its first request that is not
//! reserved.

mod blocked_handlers;
mod log_limit;
mod watchdog;

use std::io;
use std::sync::Arc;
use std::time::Duration;

pub(crate) use microcluster_db::internal::support::tasks::run_on;
use tokio::runtime::{Builder, Handle, Runtime};

use crate::supervisor::Supervisor;

pub(crate) use blocked_handlers::WatchedHandler;
use watchdog::{STUCK_MAX, Watchdog};

/// The control runtime has as many workers as the application's, up to this number, because it runs all TLS handshakes.
const CONTROL_WORKERS_MAX: usize = 4;
/// How long a dropped daemon waits for its threads. Only blocking work delays them.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// Where the parts of a daemon run.
#[derive(Clone, Debug)]
pub(crate) struct Runtimes {
    /// The runtime that started the daemon. It runs all application code, and all requests that are not reserved.
    pub app: Handle,
    /// Raft and its connections.
    pub raft: Handle,
    /// Accept loops, TLS handshakes, heartbeats, health checks and status.
    pub control: Handle,
    /// Watches the Raft thread, if there is one.
    pub watchdog: Option<Arc<Watchdog>>,
}

/// Owns the threads of the Raft and control runtimes. Dropping it cancels their tasks.
pub(crate) struct ReservedThreads(Vec<Runtime>);

impl Runtimes {
    /// Starts the reserved threads next to the current runtime.
    pub fn start(supervisor: &Supervisor) -> io::Result<(Runtimes, ReservedThreads)> {
        let (app, mut threads) = (Handle::current(), ReservedThreads(Vec::new()));
        let raft = threads.add("raft", 1)?;
        // The first task of the only worker. It returns immediately, so it needs no owner.
        raft.spawn(async { log_limit::install() });
        let control = threads.add("control", app.metrics().num_workers().min(CONTROL_WORKERS_MAX))?;
        control.spawn(supervisor.restarting("blocked handlers", &app, blocked_handlers::watch_handlers));
        let watchdog = Some(Watchdog::start(&raft, STUCK_MAX, supervisor));
        Ok((Runtimes { app, raft, control, watchdog }, threads))
    }

    /// Runs everything on the current runtime.
    #[cfg(test)]
    pub fn current() -> Runtimes {
        Runtimes { app: Handle::current(), raft: Handle::current(), control: Handle::current(), watchdog: None }
    }
}

impl ReservedThreads {
    fn add(&mut self, name: &str, workers: usize) -> io::Result<Handle> {
        let runtime = Builder::new_multi_thread().worker_threads(workers).thread_name(name).enable_all().build()?;
        let handle = runtime.handle().clone();
        self.0.push(runtime);
        Ok(handle)
    }
}

impl Drop for ReservedThreads {
    fn drop(&mut self) {
        let runtimes = std::mem::take(&mut self.0);
        // Waits, so that sockets and files are closed when a new daemon starts. Tokio forbids that on an async thread.
        let shutdown = move || runtimes.into_iter().for_each(|runtime| runtime.shutdown_timeout(SHUTDOWN_TIMEOUT));
        if let Ok(thread) = std::thread::Builder::new().spawn(shutdown) {
            thread.join().ok();
        }
    }
}
