//! Group commit: waits briefly for more requests, so that they share a log entry or a message to the leader.
//!
//! Clients that get their responses together send their next requests together. If the first request got its own log
//! entry, the others would wait for it to commit, and half of the clients would then always wait for the other half.
//! PostgreSQL has the same delay (`commit_delay`, `commit_siblings`).

use std::thread;
use std::time::Duration;

use tokio::task;
use tokio::time::Instant;

use crate::support::backoff::Backoff;

/// How long to wait for the next request.
const GAP: Duration = Duration::from_micros(200);
/// How long to wait for all of them.
const TIME_MAX: Duration = Duration::from_millis(10);

/// How often to yield while no request comes. This ends the wait on a paused clock, which stands still meanwhile.
const YIELDS_MAX: u32 = if cfg!(test) { 8 } else { 4_096 };

/// How many requests the next batch should have, and how long to wait for them.
#[derive(Debug)]
pub(crate) struct GroupCommit {
    expected: usize,
    /// When the last batch was sent.
    sent: Instant,
    /// When it was answered.
    done: Instant,
    backoff: Backoff,
}

impl GroupCommit {
    pub fn new() -> GroupCommit {
        let now = Instant::now();
        GroupCommit { expected: 0, sent: now, done: now, backoff: Backoff::default() }
    }

    /// The waiting requests are sent now.
    pub fn sent(&mut self) {
        self.sent = Instant::now();
    }

    /// The last batch was answered. `expected` requests should come: those waiting, and one for each answer.
    pub fn done(&mut self, expected: usize, at: Instant) {
        (self.expected, self.done) = (expected, at);
    }

    /// Waits until the expected requests are there, or until no more come; at most twice as long as the last batch
    /// took. Yields to the runtime instead of sleeping, because timers are too coarse.
    pub async fn wait(&mut self, waiting: impl Fn() -> usize) {
        let until = self.done + (self.done - self.sent).saturating_mul(2).min(TIME_MAX);
        let (first, mut present, mut since) = (waiting(), waiting(), Instant::now());
        if present >= self.expected || since >= until || !self.backoff.is_time() {
            return;
        }
        let mut yields = 0;
        while present < self.expected && yields < YIELDS_MAX && since.elapsed() < GAP && Instant::now() < until {
            thread::yield_now();
            task::yield_now().await;
            yields += 1;
            if waiting() > present {
                (present, since, yields) = (waiting(), Instant::now(), 0);
            }
        }
        // Other requests come too. The wait has paid off if at least half of the expected ones came.
        self.backoff.note((present - first) * 2 >= self.expected - first);
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// Just after a batch that took long.
    fn after(expected: usize) -> GroupCommit {
        let mut group_commit = GroupCommit::new();
        // An hour ahead, so that a pause of the machine makes no difference.
        group_commit.done(expected, Instant::now() + Duration::from_secs(3600));
        group_commit
    }

    /// How often the requests are counted when no more come. Twice means without a wait.
    async fn counts(group_commit: &mut GroupCommit) -> u32 {
        let counts = Cell::new(0);
        let count = || {
            counts.set(counts.get() + 1);
            1
        };
        group_commit.wait(count).await;
        counts.get()
    }

    #[tokio::test]
    async fn waits_for_clients_that_were_answered_together() {
        // A pause of the machine can be longer than the wait.
        for _ in 0..100 {
            let (waiting, mut group_commit) = (Cell::new(1), after(5));
            let come = async {
                while waiting.get() < 5 {
                    waiting.set(waiting.get() + 1);
                    task::yield_now().await;
                }
            };
            let gathered = async {
                group_commit.wait(|| waiting.get()).await;
                waiting.get()
            };
            let (gathered, ()) = tokio::join!(biased; gathered, come);
            if gathered == 5 {
                return;
            }
        }
        panic!("it did not wait");
    }

    #[tokio::test]
    async fn does_not_delay_a_lone_client() {
        for expected in [0, 1] {
            assert_eq!(counts(&mut after(expected)).await, 2);
        }
    }

    #[tokio::test]
    async fn backs_off_after_an_unsuccessful_wait() {
        let mut group_commit = after(2);
        group_commit.backoff.note(false);
        assert_eq!(counts(&mut group_commit).await, 2, "after an unsuccessful wait");
        counts(&mut group_commit).await;
        assert!(!group_commit.backoff.is_time(), "the next wait was unsuccessful too");
    }

    #[tokio::test]
    async fn does_not_wait_when_the_last_answers_are_old() {
        let mut group_commit = after(2);
        group_commit.done = group_commit.sent;
        assert_eq!(counts(&mut group_commit).await, 2);
    }
}
