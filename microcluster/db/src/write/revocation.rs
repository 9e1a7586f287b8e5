//! Ties writes to the access of the client that makes them. The cluster's own writes are never affected.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use super::caller::Caller;
use crate::entry::{Error, Scope};

tokio::task_local! {
    static CURRENT: Arc<RevocableWrites>;
}

/// The writes of one request or session.
#[derive(Debug, Default)]
pub struct RevocableWrites {
    is_revoked: AtomicBool,
    /// Identifies the writes on every member. Set by the first one.
    tag: OnceLock<u32>,
}

impl RevocableWrites {
    /// Runs `work`, whose writes are among these.
    pub fn scope<F: Future>(self: Arc<Self>, work: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(self, work)
    }

    /// Rejects all further writes. If there were earlier ones, returns the id that cancels those still in progress.
    pub fn revoke(&self) -> Option<u32> {
        self.is_revoked.store(true, Ordering::SeqCst);
        std::sync::atomic::fence(Ordering::SeqCst);
        self.tag()
    }

    /// The id that cancels the writes in progress, if there have been any.
    pub fn tag(&self) -> Option<u32> {
        self.tag.get().copied()
    }
}

impl Caller {
    /// Admits a new write of the current task, unless its client's access was revoked.
    pub(crate) fn check_access(&self) -> Result<(), Error> {
        let is_revoked = |writes: &Arc<RevocableWrites>| {
            // In this order, so that a concurrent revocation either is seen here or finds the tag.
            writes.tag.get_or_init(rand::random);
            std::sync::atomic::fence(Ordering::SeqCst);
            writes.is_revoked.load(Ordering::SeqCst)
        };
        if self.scope == Scope::User && CURRENT.try_with(is_revoked).unwrap_or(false) {
            return Err(Error::Cancelled { reason: "the client's access was revoked".to_owned() });
        }
        Ok(())
    }

    /// The tag of the current task's writes.
    pub(super) fn tag(&self) -> Option<u32> {
        CURRENT.try_with(|writes| writes.tag.get().copied()).ok()?.filter(|_| self.scope == Scope::User)
    }
}
