//! Ties the writes of a request or a session to its client's access.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering, fence};

/// The writes of one request or session.
#[derive(Debug, Default)]
pub struct RevocableWrites {
    is_revoked: AtomicBool,
    /// The writes in progress are cancelled, because a revocation has happened or is waiting for the write lock.
    is_cancelled: AtomicBool,
    has_stopped_work: AtomicBool,
    /// Identifies the writes on every member. Set by the first one.
    tag: OnceLock<u32>,
}

impl RevocableWrites {
    /// Whether a new write may start.
    pub(crate) fn admit(&self) -> bool {
        // In this order, so that a concurrent revocation either is seen here or finds the tag.
        self.tag.get_or_init(rand::random);
        fence(Ordering::SeqCst);
        !self.is_revoked.load(Ordering::SeqCst)
    }

    /// Rejects all further writes. If there were earlier ones, returns the id that cancels those still in progress.
    pub fn revoke(&self) -> Option<u32> {
        self.is_cancelled.store(true, Ordering::SeqCst);
        self.is_revoked.store(true, Ordering::SeqCst);
        fence(Ordering::SeqCst);
        self.tag()
    }

    /// Like [`RevocableWrites::revoke`], but later writes may still start.
    pub fn cancel(&self) -> Option<u32> {
        self.is_cancelled.store(true, Ordering::SeqCst);
        self.tag()
    }

    /// Notes that a database call has failed. If the writes were cancelled, the cancellation counts as the cause.
    pub(crate) fn note_failure(&self) {
        if self.is_cancelled.load(Ordering::SeqCst) {
            self.note_stopped_work();
        }
    }

    /// Notes that the loss of the access has stopped a write, a read or other work.
    pub fn note_stopped_work(&self) {
        self.has_stopped_work.store(true, Ordering::SeqCst);
    }

    /// See [`RevocableWrites::note_stopped_work`].
    pub fn has_stopped_work(&self) -> bool {
        self.has_stopped_work.load(Ordering::SeqCst)
    }

    /// The id that cancels the writes in progress, if there have been any.
    pub fn tag(&self) -> Option<u32> {
        self.tag.get().copied()
    }
}
