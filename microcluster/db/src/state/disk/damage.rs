//! Whether this member's replica is known to be corrupt.
//!
//! A damaged member is not condemned: it votes, and serves the requests that do not meet the damage. It only avoids
//! leading, sends no snapshot, and does not count in a comparison. The daemon condemns it once its rebuild can start.

use tokio::sync::{Notify, watch};

/// Shared by everything that reads the state file.
#[derive(Default)]
pub struct Damage {
    reason: watch::Sender<Option<String>>,
    check_due: Notify,
}

impl Damage {
    /// What is corrupt or missing.
    pub fn reason(&self) -> Option<String> {
        self.reason.borrow().clone()
    }

    /// Whether there is a [reason](Damage::reason).
    pub fn is_known(&self) -> bool {
        self.reason.borrow().is_some()
    }

    /// Follows the [reason](Damage::reason).
    pub fn subscribe(&self) -> watch::Receiver<Option<String>> {
        self.reason.subscribe()
    }

    /// The first reason stays.
    pub(crate) fn report(&self, reason: String) {
        if self.reason.send_if_modified(|known| known.is_none() && known.replace(reason.clone()).is_none()) {
            tracing::error!(reason, "the database of this member is corrupt; check its disk");
            self.request_check();
        }
    }

    /// Called when the file has been replaced, or has returned.
    pub(crate) fn clear(&self) {
        self.reason.send_if_modified(|known| known.take().is_some());
        self.request_check();
    }

    /// Has the state file checked in the background.
    pub(crate) fn request_check(&self) {
        self.check_due.notify_one();
    }

    pub(crate) async fn check_requested(&self) {
        self.check_due.notified().await;
    }
}
