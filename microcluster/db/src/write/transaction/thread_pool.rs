//! Runs the first attempts of closures on few blocking threads.
//!
//! Most attempts end within microseconds, at their first write. Waking a thread for each would cost more than the
//! attempt itself, so a thread that is awake runs the waiting ones too. An attempt that is stuck behind a slow one gets
//! its own thread.

use std::collections::VecDeque;
use std::num::NonZero;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::support::tasks::spawn_blocking_on;

/// How long an attempt waits for a shared thread.
const WAIT_MAX: Duration = Duration::from_millis(1);

type Work = Box<dyn FnOnce() + Send>;

pub(super) struct Attempts {
    /// How many threads are started without waiting: half of the CPU cores.
    eager_threads: usize,
    state: Mutex<PoolQueue>,
}

struct PoolQueue {
    waiting: VecDeque<(u64, Work)>,
    next_id: u64,
    threads: usize,
    /// When a shared thread last started, or began an attempt.
    progress_at: Instant,
}

/// An attempt in the queue. If it is dropped before the attempt starts, the attempt is skipped.
struct Waiting<'a> {
    attempts: &'a Attempts,
    id: u64,
}

impl Attempts {
    pub fn new() -> Arc<Attempts> {
        let cores = std::thread::available_parallelism().map_or(1, NonZero::get);
        let state = PoolQueue { waiting: VecDeque::new(), next_id: 0, threads: 0, progress_at: Instant::now() };
        Arc::new(Attempts { eager_threads: (cores / 2).max(1), state: Mutex::new(state) })
    }

    /// Runs `work` on a blocking thread, and returns its result or its panic.
    pub async fn run<T: Send + 'static>(
        self: &Arc<Self>,
        runtime: &Handle,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> std::thread::Result<T> {
        let (done, mut result) = oneshot::channel();
        let waiting = self.push(runtime, Box::new(move || drop(done.send(catch_unwind(AssertUnwindSafe(work))))));
        let ended = match tokio::time::timeout(WAIT_MAX, &mut result).await {
            Ok(ended) => ended,
            Err(_) => {
                if let Some(work) = waiting.take() {
                    spawn_blocking_on(runtime, work);
                }
                result.await
            }
        };
        ended.unwrap_or_else(|_| Err(Box::new("the runtime has shut down")))
    }

    fn push(self: &Arc<Self>, runtime: &Handle, work: Work) -> Waiting<'_> {
        let mut state = self.state.lock();
        let id = state.next_id;
        state.next_id += 1;
        state.waiting.push_back((id, work));
        if state.threads < self.eager_threads || state.progress_at.elapsed() > WAIT_MAX {
            (state.threads, state.progress_at) = (state.threads + 1, Instant::now());
            drop(state);
            let attempts = Arc::clone(self);
            let serve = move || std::iter::from_fn(|| attempts.next()).for_each(|work| work());
            spawn_blocking_on(runtime, Box::new(serve));
        }
        Waiting { attempts: self, id }
    }

    /// The next attempt for a shared thread. After `None`, the thread must end.
    fn next(&self) -> Option<Work> {
        let mut state = self.state.lock();
        let Some((_, work)) = state.waiting.pop_front() else {
            state.threads -= 1;
            return None;
        };
        state.progress_at = Instant::now();
        Some(work)
    }
}

impl Waiting<'_> {
    /// Removes the attempt from the queue. `None` if it has started.
    fn take(&self) -> Option<Work> {
        let mut state = self.attempts.state.lock();
        let position = state.waiting.binary_search_by_key(&self.id, |(id, _)| *id).ok()?;
        state.waiting.remove(position).map(|(_, work)| work)
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        drop(self.take());
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use futures_util::FutureExt;
    use futures_util::future::join_all;

    use super::*;

    #[tokio::test]
    async fn blocked_attempts_do_not_hold_up_others() {
        let (attempts, runtime) = (Attempts::new(), Handle::current());
        let count = attempts.eager_threads + 8;
        let all_run = Arc::new(Barrier::new(count));
        let attempt = |_| {
            let all_run = Arc::clone(&all_run);
            attempts.run(&runtime, move || all_run.wait().is_leader())
        };
        let ended = tokio::time::timeout(Duration::from_mins(1), join_all((0..count).map(attempt))).await.unwrap();
        assert_eq!(ended.into_iter().filter(|is_leader| *is_leader.as_ref().unwrap()).count(), 1);
    }

    #[tokio::test]
    async fn a_panic_reaches_only_its_caller() {
        let (attempts, runtime) = (Attempts::new(), Handle::current());
        let (panicked, next) = tokio::join!(
            attempts.run::<()>(&runtime, || std::panic::resume_unwind(Box::new(7))),
            attempts.run(&runtime, || 1)
        );
        assert_eq!(panicked.unwrap_err().downcast_ref(), Some(&7));
        assert_eq!(next.unwrap(), 1);
    }

    #[tokio::test]
    async fn a_cancelled_attempt_frees_what_it_holds() {
        let (attempts, runtime) = (Attempts::new(), Handle::current());
        {
            // As if all shared threads had just begun slow attempts.
            let mut state = attempts.state.lock();
            (state.threads, state.progress_at) = (attempts.eager_threads, Instant::now() + Duration::from_hours(1));
        }
        let held = Arc::new(());
        let holder = Arc::clone(&held);
        assert!(attempts.run(&runtime, move || drop(holder)).now_or_never().is_none());
        assert_eq!(Arc::strong_count(&held), 1);
    }
}
