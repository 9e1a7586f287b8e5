//! Hedged requests: calls members in turn, and also calls the next one if a response is slow.

use std::collections::VecDeque;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::Instant;

/// How long to wait for a response before the next member is asked.
pub(crate) const NEXT_CALL_AFTER: Duration = Duration::from_millis(250);

/// Members that are asked now or later.
pub(crate) struct HedgedCalls<T, F> {
    waiting: VecDeque<T>,
    running: FuturesUnordered<F>,
    next_at: Instant,
}

impl<T, F: Future> HedgedCalls<T, F> {
    pub fn new(waiting: impl IntoIterator<Item = T>) -> Self {
        HedgedCalls {
            waiting: waiting.into_iter().collect(),
            running: FuturesUnordered::new(),
            next_at: Instant::now(),
        }
    }

    /// The next response, or `None` once all members have responded. Several members may execute the
    /// call, so it must be idempotent.
    pub async fn next(&mut self, ask: impl Fn(T) -> F) -> Option<F::Output> {
        loop {
            if self.running.is_empty() || Instant::now() >= self.next_at {
                self.running.extend(self.waiting.pop_front().map(&ask));
                self.next_at = Instant::now() + NEXT_CALL_AFTER;
            }
            tokio::select! {
                biased;
                Some(response) = self.running.next() => return Some(response),
                () = tokio::time::sleep_until(self.next_at), if !self.waiting.is_empty() => {}
                else => return None,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::BoxFuture;

    use super::*;

    /// Member 1 never responds; the others respond with their number.
    fn reply(member: u32) -> BoxFuture<'static, u32> {
        Box::pin(async move { if member == 1 { std::future::pending().await } else { member } })
    }

    #[tokio::test]
    async fn a_silent_member_does_not_hold_up_the_next_one() {
        let begun = Instant::now();
        let mut calls = HedgedCalls::new([1, 2, 3]);
        assert_eq!(calls.next(reply).await, Some(2));
        assert!(begun.elapsed() >= NEXT_CALL_AFTER);
        assert_eq!(calls.next(reply).await, Some(3));
        assert!(tokio::time::timeout(NEXT_CALL_AFTER, calls.next(reply)).await.is_err(), "member 1 may still answer");
        let mut calls = HedgedCalls::new([2, 3]);
        assert_eq!(calls.next(reply).await, Some(2));
        assert_eq!((calls.running.len(), calls.waiting.len()), (0, 1), "a member that answers is asked alone");
        assert_eq!((calls.next(reply).await, calls.next(reply).await), (Some(3), None));
    }
}
