//! Exponential backoff with jitter, for the retry loops of all crates in this workspace.

use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

/// Retry delays whose limit doubles up to a maximum. Each delay is a random value between half the limit and the
/// limit, so that callers that failed together do not retry together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Backoff {
    first: Duration,
    max: Duration,
    limit: Duration,
}

impl Backoff {
    /// Starts with the limit `first`.
    pub const fn new(first: Duration, max: Duration) -> Backoff {
        Backoff { first, max, limit: first }
    }

    /// The upper bound of the next delay.
    pub fn limit(&self) -> Duration {
        self.limit
    }

    /// Returns the next delay, and doubles the limit.
    pub fn next_delay(&mut self) -> Duration {
        // Each `RandomState` has different keys, which saves clients a dependency on `rand`.
        let random = RandomState::new().hash_one(()) as u16;
        let delay = self.limit - self.limit / (2 << u16::BITS) * u32::from(random);
        self.raise_to(self.limit.saturating_mul(2));
        delay
    }

    /// Sleeps for the next delay. The limit stays the same if the future is dropped early.
    pub async fn wait(&mut self) {
        let mut after = self.clone();
        tokio::time::sleep(after.next_delay()).await;
        *self = after;
    }

    /// Raises the limit to `limit`, but not above the maximum.
    pub fn raise_to(&mut self, limit: Duration) {
        self.limit = self.limit.max(limit).min(self.max);
    }

    /// Returns to the first limit.
    pub fn reset(&mut self) {
        self.limit = self.first;
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(10));

    #[test]
    fn the_limit_doubles_up_to_the_maximum() {
        let mut backoff = BACKOFF;
        for limit in [1, 2, 4, 8, 10, 10].map(Duration::from_secs) {
            assert_eq!(backoff.limit(), limit);
            assert!((limit / 2..=limit).contains(&backoff.next_delay()));
        }
        backoff.reset();
        for (requested, limit) in [(3, 3), (2, 3), (60, 10)] {
            backoff.raise_to(Duration::from_secs(requested));
            assert_eq!(backoff.limit().as_secs(), limit);
        }
        assert!(Backoff::new(Duration::MAX, Duration::MAX).next_delay() >= Duration::MAX / 2);
    }

    #[test]
    fn delays_differ_and_never_exceed_the_limit() {
        let delays: BTreeSet<_> = std::iter::repeat_n(BACKOFF, 1000).map(|mut backoff| backoff.next_delay()).collect();
        assert!(delays.len() > 500);
        assert!(delays.iter().all(|delay| (500..=1000).contains(&delay.as_millis())));
    }
}
