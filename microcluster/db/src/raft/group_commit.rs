//! Group commit: waits briefly for more requests, so that they share a log entry or a message to the leader.
//!
//! Clients that get their responses together send their next requests together. If the first request got its own log
//! entry, the others would wait for it to commit, and half of the clients would then always wait for the other half.
//! PostgreSQL has the same delay (`commit_delay`, `commit_siblings`).
//!
//! The sequencer waits for as many writes as it has just answered. It stops when they arrive less often than every
//! 150 µs on average, and after twice the duration of the last turn or 10 ms. A lone client never waits.

use std::pin::pin;
use std::time::Duration;

use tokio::time::Instant;

use crate::support::precise_timer::PreciseTimer;
use crate::support::tick_backoff::TickBackoff;

/// The wait continues while requests arrive at least this often on average.
const GAP: Duration = Duration::from_micros(150);
/// The average is taken over one gap for this many expected requests, because no request arrives while the member is
/// sending the responses of a batch.
const REQUESTS_PER_GAP: usize = 8;
const GAPS_MAX: usize = 8;
/// How long to wait for all of them.
const TIME_MAX: Duration = Duration::from_millis(10);

/// How many requests the next batch should have, and how long to wait for them.
#[derive(Debug)]
pub(crate) struct GroupCommit {
    expected: usize,
    /// When the last batch was sent.
    sent: Instant,
    /// When it completed.
    done: Instant,
    backoff: TickBackoff,
    timer: PreciseTimer,
}

impl GroupCommit {
    pub fn new() -> GroupCommit {
        let now = Instant::now();
        GroupCommit {
            expected: 0,
            sent: now,
            done: now,
            backoff: TickBackoff::default(),
            timer: PreciseTimer::default(),
        }
    }

    /// The waiting requests were sent at this time.
    pub fn sent(&mut self, at: Instant) {
        self.sent = at;
    }

    /// Whether the next request may have to wait for others.
    pub fn expects_several(&self) -> bool {
        self.expected > 1
    }

    /// The last batch has completed. `expected` requests should come: those waiting, and one for each response.
    pub fn done(&mut self, expected: usize, at: Instant) {
        (self.expected, self.done) = (expected, at);
    }

    /// Sleeps until the expected requests are there, or until they come too slowly; at most twice as long as the last
    /// batch took. `waiting` counts the requests, and the future of `gather` completes at the given count.
    pub async fn wait<F: Future<Output = ()>>(&mut self, waiting: impl Fn() -> usize, gather: impl FnOnce(usize) -> F) {
        let until = self.done + (self.done - self.sent).saturating_mul(2).min(TIME_MAX);
        let first = waiting();
        if first >= self.expected || Instant::now() >= until || !self.backoff.is_time() {
            return;
        }
        let gaps = (self.expected / REQUESTS_PER_GAP).clamp(1, GAPS_MAX);
        let (mut gathered, mut present) = (pin!(gather(self.expected)), first);
        loop {
            let is_complete = tokio::select! {
                biased;
                () = &mut gathered => true,
                () = self.timer.sleep((GAP * gaps as u32).min(until - Instant::now())) => false,
            };
            let before = std::mem::replace(&mut present, waiting());
            // The responses can take most of the first period.
            let least = if before == first { 1 } else { gaps };
            if is_complete || present < before + least || Instant::now() >= until {
                break;
            }
        }
        // Other requests come too. The wait has paid off if at least half of the expected ones came.
        self.backoff.note(present.saturating_sub(first) * 2 >= self.expected - first);
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use tokio::time::sleep;

    use super::*;
    use crate::tests::virtual_time;

    /// The resolution of virtual time.
    const TICK: Duration = Duration::from_millis(1);

    /// Just after a batch that took three ticks.
    async fn after(expected: usize) -> GroupCommit {
        let mut group_commit = GroupCommit::new();
        sleep(TICK * 3).await;
        group_commit.done(expected, Instant::now());
        group_commit
    }

    /// How many ticks one request waits if `arrivals` more arrive with each tick.
    async fn ticks(group_commit: &mut GroupCommit, arrivals: usize) -> u128 {
        let (waiting, started) = (&Cell::new(1), Instant::now());
        let gather = |expected| async move {
            while waiting.get() < expected {
                sleep(TICK).await;
                waiting.set(waiting.get() + arrivals);
            }
        };
        group_commit.wait(|| waiting.get(), gather).await;
        started.elapsed().as_millis()
    }

    #[test]
    fn waits_only_while_the_expected_requests_arrive_quickly() {
        virtual_time::run(async || {
            assert_eq!(ticks(&mut after(1).await, 0).await, 0, "a lone client");
            assert_eq!(ticks(&mut after(64).await, 21).await, 3, "until all are there");
            assert_eq!(ticks(&mut after(64).await, 1).await, 4, "a trickle");
            assert_eq!(ticks(&mut after(500).await, 21).await, 6, "twice the last batch");
        });
    }

    #[test]
    fn backs_off_after_an_unsuccessful_wait() {
        virtual_time::run(async || {
            let mut group_commit = after(2).await;
            for expected in [1, 0, 1, 0, 0, 1] {
                assert_eq!(ticks(&mut group_commit, 0).await, expected);
            }
        });
    }

    #[test]
    fn does_not_wait_when_the_last_responses_are_old() {
        virtual_time::run(async || {
            let mut group_commit = after(2).await;
            sleep(TICK * 6).await;
            assert_eq!(ticks(&mut group_commit, 1).await, 0);
        });
    }
}
