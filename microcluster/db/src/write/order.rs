//! Keeps the statements of a session in order, also when a caller drops the future of a write.

use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;

/// The writes of one session that may still commit.
#[derive(Clone)]
pub(crate) struct WriteOrder(TaskTracker);

/// Delays the session's next statement until it is dropped.
pub(super) type Unsettled = TaskTrackerToken;

impl Default for WriteOrder {
    fn default() -> WriteOrder {
        let tracker = TaskTracker::new();
        // A closed tracker still counts new tokens, and lets its waiters go whenever it has none.
        tracker.close();
        WriteOrder(tracker)
    }
}

impl WriteOrder {
    pub(super) async fn settled(&self) {
        if !self.0.is_empty() {
            Box::pin(self.0.wait()).await;
        }
    }

    pub(super) fn begin_write(&self) -> Unsettled {
        self.0.token()
    }
}
