//! The client on whose behalf a task uses the database.

use std::any::Any;
use std::fmt::Display;
use std::sync::atomic::{AtomicBool, Ordering, fence};
use std::sync::{Arc, OnceLock};

use super::client_key::ClientKey;

tokio::task_local! {
    static CURRENT: Requester;
}

/// What the database knows about the origin of a call. The default is the application itself.
#[derive(Clone, Default)]
pub struct Requester {
    /// The client whose shares the calls use.
    pub key: Option<ClientKey>,
    /// Names the request or the job in the list of running statements.
    pub description: Option<Arc<dyn Display + Send + Sync>>,
    /// Ties the writes to the client's access.
    pub writes: Option<Arc<RevocableWrites>>,
    /// The request's `Authorization`, whose type belongs to a higher layer.
    pub authorization: Option<Arc<dyn Any + Send + Sync>>,
}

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

impl Requester {
    pub fn with_key(key: Option<ClientKey>) -> Requester {
        Requester { key, ..Requester::default() }
    }

    pub fn described_as(description: String) -> Requester {
        Requester { description: Some(Arc::new(description)), ..Requester::default() }
    }

    /// Runs `work` on behalf of this requester.
    pub fn scope<F: Future>(self, work: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(self, work)
    }

    pub fn sync_scope<T>(self, work: impl FnOnce() -> T) -> T {
        CURRENT.sync_scope(self, work)
    }

    /// Reads a part of the current task's requester, if it has one.
    pub fn current<T>(read: impl FnOnce(&Requester) -> Option<T>) -> Option<T> {
        CURRENT.try_with(read).ok().flatten()
    }

    pub fn current_key() -> Option<ClientKey> {
        Requester::current(|requester| requester.key)
    }

    /// Notes that a database call of the current task has failed. If the task's writes were cancelled, the cancellation
    /// counts as the cause.
    pub(crate) fn note_failure() {
        Requester::current(|requester| {
            let writes = requester.writes.as_ref()?;
            writes.is_cancelled.load(Ordering::SeqCst).then(|| writes.note_stopped_work())
        });
    }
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
