//! Queues the writes to a contended object.
//!
//! Writes are optimistic, and only one of those that have read the same version succeeds. After a conflict, the writes
//! of a member to that object therefore run one at a time until its queue is empty. Other writes do not wait.
//! The conditional write alone ensures correctness; the queue only saves attempts.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard};
use tokio::time::{sleep, timeout};

/// After this time, a queued write makes an attempt without the lock, because the holder may wait for a slow webhook.
const LOCK_WAIT_MAX: Duration = Duration::from_secs(5);
/// After this many writes, a queue pauses for up to [`GAP_ATTEMPTS`] times the duration of an attempt. The leader's
/// queue would otherwise always win against those of the members that are further from the log.
const WRITES_PER_GAP: u32 = 16;
const GAP_ATTEMPTS: u32 = 10;
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The resource, the namespace and the name of an object.
type Key = [String; 3];

/// This member's queues of writes, by contended object.
#[derive(Debug, Default)]
pub(crate) struct WriteQueues(Mutex<HashMap<Key, Queue>>);

#[derive(Debug, Default)]
struct Queue {
    lock: Arc<AsyncMutex<Handover>>,
    /// How many writes wait or have the lock.
    length: usize,
}

/// What one holder of the lock passes on to the next.
#[derive(Debug, Default)]
struct Handover {
    count: u32,
    last_attempt: Duration,
}

/// A place in a queue.
pub(super) struct Ticket<'a> {
    queues: &'a WriteQueues,
    key: Key,
    state: TicketState,
}

enum TicketState {
    Waiting(BoxFuture<'static, OwnedMutexGuard<Handover>>),
    Holding(OwnedMutexGuard<Handover>),
}

impl WriteQueues {
    /// Joins the queue of an object. Only a write that `has_conflicted` creates one.
    pub(super) fn join(&self, key: [&str; 3], has_conflicted: bool) -> Option<Ticket<'_>> {
        let mut queues = self.0.lock();
        if !has_conflicted && queues.is_empty() {
            return None;
        }
        let key = key.map(str::to_owned);
        let queue = if has_conflicted { queues.entry(key.clone()).or_default() } else { queues.get_mut(&key)? };
        queue.length += 1;
        Some(Ticket { queues: self, key, state: TicketState::Waiting(Box::pin(queue.lock.clone().lock_owned())) })
    }
}

impl Ticket<'_> {
    /// Tells the next holder of the lock how long an attempt takes.
    pub fn note_attempt(&mut self, duration: Duration) {
        if let TicketState::Holding(handover) = &mut self.state {
            handover.last_attempt = duration;
        }
    }

    pub async fn wait(&mut self, last_attempt: Duration) {
        let TicketState::Waiting(lock) = &mut self.state else {
            // Usually, another member has won. The jitter keeps the two from repeating the same race.
            return pause(last_attempt.max(Duration::from_millis(1))).await;
        };
        // The ticket keeps its place after a timeout.
        let Ok(mut handover) = timeout(LOCK_WAIT_MAX, lock).await else { return };
        handover.count = (handover.count + 1) % WRITES_PER_GAP;
        let gap = (handover.count == 0).then(|| handover.last_attempt * GAP_ATTEMPTS);
        self.state = TicketState::Holding(handover);
        if let Some(gap) = gap {
            pause(gap).await;
        }
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        let mut queues = self.queues.0.lock();
        match queues.get_mut(&self.key) {
            Some(queue) if queue.length > 1 => queue.length -= 1,
            _ => drop(queues.remove(&self.key)),
        }
    }
}

/// Sleeps for a random time up to `limit`.
async fn pause(limit: Duration) {
    sleep(limit.min(PAUSE_MAX).mul_f64(rand::random())).await;
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn a_queue_lasts_from_a_conflict_until_its_last_write() {
        let (queues, key) = (WriteQueues::default(), ["hosts", "a", "h1"]);
        let has_lock = |ticket: &mut Ticket<'_>| ticket.wait(Duration::ZERO).now_or_never().is_some();
        assert!(queues.join(key, false).is_none());
        let (mut first, mut second) = (queues.join(key, true).unwrap(), queues.join(key, false).unwrap());
        assert!(queues.join(["hosts", "a", "h2"], false).is_none());
        assert!(has_lock(&mut first) && !has_lock(&mut second));
        drop(first);
        assert!(has_lock(&mut second));
        drop(second);
        assert!(queues.0.lock().is_empty());
    }
}
