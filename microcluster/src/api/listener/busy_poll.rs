//! Busy polling: keeps a thread awake briefly after a response, because the client may send its next request
//! immediately.
//!
//! Waking an idle CPU can take longer than handling the request, especially on virtual machines. Linux's `haltpoll`
//! governor polls for the same reason. If no request arrives in time, the daemon polls less and less often.
//!
//! On a busy host, a poll gives its core away for a whole time slice, during which no request can wake the thread. A
//! poll that takes that long therefore suspends the polling.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::task;
use tokio::time::{self, Instant};

use crate::tick_backoff::TickBackoff;

/// How long one poll takes. Within this time a client on the same machine wakes up and sends its next request.
const WINDOW: Duration = Duration::from_micros(100);
/// A poll that takes this long has lost its core. Linux's shortest time slice is 0.7 ms.
const PREEMPTION_THRESHOLD: Duration = Duration::from_micros(700);
/// Polling is then suspended for this many times the lost time, which limits the loss to 1 %.
const SUSPENSION_FACTOR: u32 = 100;
/// The longest suspension, such as after the process was stopped.
const SUSPENSION_MAX: Duration = Duration::from_secs(5);

/// Counts the requests of a listener, and polls for the next one. Clones share the counts.
#[derive(Clone, Debug, Default)]
pub(super) struct BusyPoll(Arc<RequestCounts>);

#[derive(Debug, Default)]
struct RequestCounts {
    /// All requests so far.
    begun: AtomicU64,
    /// Requests without a response.
    running: AtomicUsize,
    /// The value of `begun` at the last response.
    known: AtomicU64,
    /// Decides how often to poll.
    backoff: Mutex<TickBackoff>,
    /// Starts a poll.
    responded: Notify,
}

impl BusyPoll {
    /// Notes the begin of a request.
    pub fn begin(&self) {
        self.0.begun.fetch_add(1, Ordering::Relaxed);
        self.0.running.fetch_add(1, Ordering::AcqRel);
    }

    /// Notes the response to a request.
    pub fn end(&self) {
        if self.0.running.fetch_sub(1, Ordering::AcqRel) == 1 && self.0.backoff.lock().is_time() {
            self.0.known.store(self.0.begun.load(Ordering::Relaxed), Ordering::Relaxed);
            self.0.responded.notify_one();
        }
    }

    /// Polls after the last response, again and again.
    pub async fn run(self) {
        if thread::available_parallelism().is_ok_and(|processors| processors.get() == 1) {
            // The client could not run while this thread polls.
            return;
        }
        loop {
            self.0.responded.notified().await;
            self.poll_and_back_off().await;
        }
    }

    async fn poll_and_back_off(&self) {
        let started = Instant::now();
        let has_come = self.poll_once().await;
        self.0.backoff.lock().note(has_come);
        let elapsed = started.elapsed();
        if elapsed >= PREEMPTION_THRESHOLD {
            time::sleep(elapsed.saturating_mul(SUSPENSION_FACTOR).min(SUSPENSION_MAX)).await;
        }
    }

    /// Keeps this thread awake until a request begins, for [`WINDOW`] at most. Other threads and tasks run first.
    async fn poll_once(&self) -> bool {
        let (known, until) = (self.0.known.load(Ordering::Relaxed), Instant::now() + WINDOW);
        while self.0.begun.load(Ordering::Relaxed) == known {
            if Instant::now() > until {
                return false;
            }
            thread::yield_now();
            task::yield_now().await;
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_poll_ends_with_the_next_request_or_after_its_time() {
        let poll = BusyPoll::default();
        assert!(!poll.poll_once().await);
        // The request begins and ends during the poll.
        let asking = async {
            poll.begin();
            poll.end();
        };
        let (has_come, ()) = tokio::join!(biased; poll.poll_once(), asking);
        assert!(has_come);
        poll.begin();
        assert!(poll.poll_once().await, "the request began before the poll");
    }

    #[tokio::test(start_paused = true)]
    async fn a_preempted_poll_suspends_polling_although_a_request_came() {
        for (lost_ms, suspended_ms) in [(0, 0), (3, 300), (60_000, 5_000)] {
            let (poll, started) = (BusyPoll::default(), Instant::now());
            let preempt = async {
                poll.begin();
                time::advance(Duration::from_millis(lost_ms)).await;
            };
            tokio::join!(biased; poll.poll_and_back_off(), preempt);
            assert_eq!(started.elapsed(), Duration::from_millis(lost_ms + suspended_ms));
        }
    }

    #[tokio::test]
    async fn a_poll_starts_after_the_last_response() {
        let poll = BusyPoll::default();
        poll.begin();
        poll.begin();
        poll.end();
        let notification = poll.0.responded.notified();
        tokio::pin!(notification);
        assert!(!notification.as_mut().enable(), "one request still runs");
        poll.end();
        notification.await;
    }
}
