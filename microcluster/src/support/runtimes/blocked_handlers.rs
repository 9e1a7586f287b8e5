//! Names the handlers that block their thread. Each thread publishes the handler that it is polling, so that one that
//! never returns is named too.

use std::sync::Arc;
use std::time::{Duration, Instant};

use microcluster_db::internal::support::thread_slots::{Slot, ThreadSlots};
use parking_lot::Mutex;
use tokio::runtime::Handle;

use crate::supervisor::Task;

/// How long one poll may take, and how often the threads are checked.
const POLL_MAX: Duration = Duration::from_secs(1);
/// How often one handler is logged at most.
const LOG_INTERVAL: Duration = Duration::from_mins(1);

static THREADS: ThreadSlots<RunningPoll> = ThreadSlots::empty();

thread_local! {
    static CURRENT: Arc<Slot<RunningPoll>> = THREADS.add();
}

/// The handler of an application's route or job.
pub(crate) struct WatchedHandler {
    name: String,
    logged_at: Mutex<Option<Instant>>,
}

#[derive(Clone)]
struct RunningPoll {
    handler: Arc<WatchedHandler>,
    since: Instant,
    /// Whether a check has met this poll. Only then can it be too long, so the others read the clock just once.
    is_seen: bool,
}

/// Ends the thread's poll, also after a panic.
struct PollGuard<'a>(&'a Slot<RunningPoll>);

impl WatchedHandler {
    pub fn new(name: String) -> Arc<WatchedHandler> {
        Arc::new(WatchedHandler { name, logged_at: Mutex::default() })
    }

    /// Runs one poll of the handler.
    pub fn poll<T>(self: &Arc<Self>, poll: impl FnOnce() -> T) -> T {
        CURRENT.with(|slot| {
            *slot.lock() = Some(RunningPoll { handler: self.clone(), since: Instant::now(), is_seen: false });
            let _guard = PollGuard(slot);
            poll()
        })
    }
}

impl RunningPoll {
    fn log_if_too_long(&self) {
        let (blocked_for, mut logged_at) = (self.since.elapsed(), self.handler.logged_at.lock());
        if blocked_for < POLL_MAX || logged_at.is_some_and(|at| at.elapsed() < LOG_INTERVAL) {
            return;
        }
        *logged_at = Some(Instant::now());
        drop(logged_at);
        tracing::warn!(
            handler = self.handler.name,
            ?blocked_for,
            "a handler blocks its thread, which can delay other requests; use asynchronous calls such as \
             tokio::process::Command, or tokio::task::spawn_blocking"
        );
    }
}

impl Drop for PollGuard<'_> {
    fn drop(&mut self) {
        let ended = self.0.lock().take();
        if let Some(poll) = ended.filter(|poll| poll.is_seen) {
            poll.log_if_too_long();
        }
    }
}

/// Checks the threads until it is dropped. It must not run on `app`, which is the handlers' runtime.
pub(crate) async fn watch_handlers(app: Handle, task: Arc<Task>) {
    task.every(POLL_MAX, || check_threads(&app)).await;
}

fn check_threads(app: &Handle) {
    let running = THREADS.collect(|poll| {
        poll.is_seen = true;
        poll.clone()
    });
    if !running.is_empty() {
        // Only one of Tokio's workers waits for I/O and timers. If that one is blocked, the others sleep until a
        // new task wakes them.
        app.spawn(async {});
    }
    running.iter().for_each(RunningPoll::log_if_too_long);
}
