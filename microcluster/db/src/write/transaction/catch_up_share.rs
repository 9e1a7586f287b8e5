//! Limits the time for which a slow member holds the write lock only to catch up with the log.
//!
//! That time is the member's, not its clients': the same user may write through fast members too.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use crate::write::durations::{CATCH_UP_FREE, CATCH_UP_SAVED_MAX};

/// A member may spend one part in so many catching up under the lock.
const PARTS: u32 = 5;

#[derive(Default)]
pub(super) struct CatchUpShare {
    /// When the member will have saved [`CATCH_UP_SAVED_MAX`] again.
    full_at: Option<Instant>,
    last: Duration,
}

impl CatchUpShare {
    pub fn charge(&mut self, started_at: Instant, time: Duration) {
        self.last = time.saturating_sub(CATCH_UP_FREE);
        self.full_at = Some(self.full_at.map_or(started_at, |at| at.max(started_at)) + self.last * PARTS);
    }

    /// Waits until the member may ask for the lock again, or until the other members have stopped writing.
    pub async fn wait(&mut self, mut applied: watch::Receiver<u64>) {
        while let Some(left) = self.full_at.and_then(|at| (at - Instant::now()).checked_sub(CATCH_UP_SAVED_MAX)) {
            let quiet = self.last * 2 + CATCH_UP_FREE * PARTS;
            if !matches!(timeout_at(Instant::now() + left.min(quiet), applied.changed()).await, Ok(Ok(()))) {
                self.full_at = self.full_at.min(Some(Instant::now() + CATCH_UP_SAVED_MAX));
                return;
            }
        }
    }
}
