//! The entries that were in the log when this process opened it.
//!
//! A power loss makes a member apply such entries again, perhaps with another binary. If one fails, the binary that has
//! logged it can still apply it, so the member stops or waits instead of dropping the write. No client can cause that
//! by a write to a running member.

use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::watch;

use crate::entry::LogId;

#[derive(Default)]
pub(crate) struct InheritedEntries {
    last_index: AtomicU64,
    last_term: AtomicU64,
    waits_before: watch::Sender<Option<u64>>,
}

impl InheritedEntries {
    /// Sets the end of the log, before any entry is applied.
    pub fn end_at(&self, last: LogId) {
        self.last_index.store(last.index, Ordering::Relaxed);
        self.last_term.store(last.leader_id.term, Ordering::Relaxed);
    }

    pub fn last_index(&self) -> u64 {
        self.last_index.load(Ordering::Relaxed)
    }

    /// Whether a later leader has written this entry, in place of an uncommitted one that was inherited.
    pub fn is_replacement(&self, log_id: LogId) -> bool {
        log_id.leader_id.term > self.last_term.load(Ordering::Relaxed)
    }

    /// The index of the entry that this member cannot apply, while it waits.
    pub fn waits_before(&self) -> Option<u64> {
        *self.waits_before.borrow()
    }

    /// Follows [`InheritedEntries::waits_before`].
    pub fn subscribe(&self) -> watch::Receiver<Option<u64>> {
        self.waits_before.subscribe()
    }

    /// Returns after [`InheritedEntries::give_up`].
    pub async fn wait_before(&self, index: u64) {
        self.waits_before.send_replace(Some(index));
        // The sender outlives this call.
        drop(self.subscribe().wait_for(Option::is_none).await);
    }

    /// Ends the wait. From now on, the failure of the entry `index` or of a later one marks this member as diverged.
    pub fn give_up(&self, index: u64) {
        self.last_index.fetch_min(index.saturating_sub(1), Ordering::Relaxed);
        self.waits_before.send_replace(None);
    }
}
