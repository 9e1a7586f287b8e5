//! Keeps membership changes and leadership transfers from rolling back the transaction that has the write lock.

use std::sync::Arc;

use tokio::sync::{Mutex, MutexGuard};

/// A mutex that knows whether a task is waiting for it.
#[derive(Default)]
pub(crate) struct ReconfigurationLock {
    mutex: Mutex<Handover>,
    /// Each waiting task holds a clone.
    waiting: Arc<()>,
}

/// What one holder leaves to the next.
#[derive(Default)]
pub(crate) struct Handover {
    /// A membership change was cancelled, and its entry may still be on its way.
    pub has_pending_entry: bool,
}

impl ReconfigurationLock {
    pub async fn lock(&self) -> MutexGuard<'_, Handover> {
        let _waiting = Arc::clone(&self.waiting);
        self.mutex.lock().await
    }

    pub fn is_wanted(&self) -> bool {
        Arc::strong_count(&self.waiting) > 1
    }
}
