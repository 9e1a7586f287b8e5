//! Tracks whether another member waits for this leader.
//!
//! The commit index normally waits briefly for the next entries to carry it, which saves one call per write.
//! It is sent immediately if another member is waiting for a response from the leader, or has just received one,
//! because that member may want to read its own write.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// How long after a response a member may want to read what it wrote. Its own log may be the last to have that.
const READ_AFTER_WRITE_MAX: Duration = Duration::from_millis(20);

/// The calls of other members that wait for a response from this one.
#[derive(Default)]
pub(crate) struct OpenCalls {
    count: AtomicUsize,
    responded_at: Mutex<Option<Instant>>,
}

/// Another member waits for a response for as long as this guard lives.
pub(crate) struct OpenCall<'a>(&'a OpenCalls);

impl OpenCalls {
    pub fn begin(&self) -> OpenCall<'_> {
        self.count.fetch_add(1, Ordering::Relaxed);
        OpenCall(self)
    }

    /// Whether another member waits for a response, or may still read what it wrote.
    pub fn is_commit_urgent(&self) -> bool {
        self.count.load(Ordering::Relaxed) > 0
            || self.responded_at.lock().is_some_and(|at| at.elapsed() < READ_AFTER_WRITE_MAX)
    }
}

impl Drop for OpenCall<'_> {
    fn drop(&mut self) {
        *self.0.responded_at.lock() = Some(Instant::now());
        self.0.count.fetch_sub(1, Ordering::Relaxed);
    }
}
