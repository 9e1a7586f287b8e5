//! What the database knows about the task that calls it.
//!
//! The scope is ambient, because a handle can outlive the request that uses it, as those in a pool of sqlx do. Each
//! `scope` function replaces one part, and keeps the others from where its future is first polled.

use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::FutureExt;
use futures_util::future::lazy;

use super::authorization::Authorization;
use super::fencing::Fence;
use crate::entry::{Error, Scope};
use crate::state::TablesRead;
use crate::support::client_key::ClientKey;
use crate::support::revocable_writes::RevocableWrites;

tokio::task_local! {
    static CURRENT: TaskScope;
}

#[derive(Clone, Default)]
pub(super) struct TaskScope {
    pub requester: Requester,
    /// Applies to writes to the application's tables, unless their handle has its own.
    pub fence: Option<Fence>,
    /// Records the tables that the task reads.
    pub tables_read: Option<Arc<TablesRead>>,
    pub repetition: Option<Arc<Repetition>>,
    /// The writes are housekeeping.
    pub is_periodic: bool,
}

/// The origin of a call. The default is the application itself.
#[derive(Clone, Default)]
pub struct Requester {
    /// The client whose shares the calls use.
    pub key: Option<ClientKey>,
    /// Names the request or the job in the list of running statements.
    pub description: Option<Arc<dyn Display + Send + Sync>>,
    /// Ties the writes to the client's access.
    pub writes: Option<Arc<RevocableWrites>>,
    /// What the reads and writes have to confirm.
    pub authorization: Option<Arc<Authorization>>,
}

/// A later run of a [`RepeatedCheck`](super::RepeatedCheck).
pub(crate) struct Repetition {
    /// The request holds the write lock, so a write would wait for the request that waits for it.
    pub(super) is_locked_out: bool,
    pub(super) has_written: AtomicBool,
}

impl TaskScope {
    /// Reads a part of the current task's scope, if it has one.
    pub fn current<T>(read: impl FnOnce(&TaskScope) -> Option<T>) -> Option<T> {
        CURRENT.try_with(read).ok().flatten()
    }

    /// Runs `work` in this scope alone.
    pub fn enter<F: Future>(self, work: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(self, work)
    }

    /// Runs `work` in the current scope, after a `change`. An `async fn` would have twice the size of `work`.
    fn within<F: Future>(change: impl FnOnce(&mut TaskScope), work: F) -> impl Future<Output = F::Output> {
        lazy(move |_| TaskScope::changed(change).enter(work)).flatten()
    }

    /// The same for work that does not await.
    pub fn within_sync<T>(change: impl FnOnce(&mut TaskScope), work: impl FnOnce() -> T) -> T {
        CURRENT.sync_scope(TaskScope::changed(change), work)
    }

    fn changed(change: impl FnOnce(&mut TaskScope)) -> TaskScope {
        let mut scope = CURRENT.try_with(TaskScope::clone).unwrap_or_default();
        change(&mut scope);
        scope
    }
}

impl Requester {
    /// A client of which only the key is known.
    pub fn with_key(key: Option<ClientKey>) -> Requester {
        Requester { key, ..Requester::default() }
    }

    /// A part of the application, such as a job.
    pub fn described_as(description: String) -> Requester {
        Requester { description: Some(Arc::new(description)), ..Requester::default() }
    }

    /// Runs `work` on behalf of this requester.
    pub fn scope<F: Future>(self, work: F) -> impl Future<Output = F::Output> {
        TaskScope::within(|scope| scope.requester = self, work)
    }

    /// The same for work that does not await.
    pub fn sync_scope<T>(self, work: impl FnOnce() -> T) -> T {
        TaskScope::within_sync(|scope| scope.requester = self, work)
    }

    /// Reads a part of the current task's requester.
    pub fn current<T>(read: impl FnOnce(&Requester) -> Option<T>) -> Option<T> {
        TaskScope::current(|scope| read(&scope.requester))
    }

    /// The key of the current task's client.
    pub fn current_key() -> Option<ClientKey> {
        Requester::current(|requester| requester.key)
    }

    /// Notes that a database call of the current task has failed.
    pub(super) fn note_failure() {
        Requester::current(|requester| requester.writes.as_deref().map(RevocableWrites::note_failure));
    }
}

impl Authorization {
    /// The authorization of the current task's request.
    pub fn current() -> Option<Arc<Authorization>> {
        Requester::current(|requester| requester.authorization.clone())
    }

    /// Runs `work` for the current requester, but with this authorization.
    pub fn scope<F: Future>(self: Arc<Self>, work: F) -> impl Future<Output = F::Output> {
        TaskScope::within(|scope| scope.requester.authorization = Some(self), work)
    }
}

impl Fence {
    /// Runs `work`, whose writes to the application's tables have this fence unless their handle has its own.
    pub fn scope<F: Future>(self, work: F) -> impl Future<Output = F::Output> {
        TaskScope::within(|scope| scope.fence = Some(self), work)
    }

    /// Runs `work` without the fence of the current task.
    pub fn exempt<F: Future>(work: F) -> impl Future<Output = F::Output> {
        TaskScope::within(|scope| scope.fence = None, work)
    }
}

impl TablesRead {
    /// Runs `work`, and records its reads in `tables`.
    pub fn scope<F: Future>(tables: Option<Arc<TablesRead>>, work: F) -> impl Future<Output = F::Output> {
        TaskScope::within(|scope| scope.tables_read = tables, work)
    }

    /// The record of the current task.
    pub(super) fn current() -> Option<Arc<TablesRead>> {
        TaskScope::current(|scope| scope.tables_read.clone())
    }
}

impl Repetition {
    /// Whether the current task's writes of this scope are rolled back.
    pub fn applies(scope: Scope) -> bool {
        scope == Scope::User && Repetition::current().is_some()
    }

    /// Fails if the current task is a repetition that must not wait for the write lock.
    pub(super) fn admit_write() -> Result<(), Error> {
        let Some(repetition) = Repetition::current() else { return Ok(()) };
        repetition.has_written.store(true, Ordering::Relaxed);
        match repetition.is_locked_out {
            true => Err(Error::Busy { detail: "the request of this access check holds the write lock" }),
            false => Ok(()),
        }
    }

    fn current() -> Option<Arc<Repetition>> {
        TaskScope::current(|scope| scope.repetition.clone())
    }
}

/// Runs `work`, whose writes are housekeeping: they wait for an open transaction without starting its timeouts.
pub fn periodic<F: Future>(work: F) -> impl Future<Output = F::Output> {
    TaskScope::within(|scope| scope.is_periodic = true, work)
}

/// The error of a call that is rejected, which the current request also notes.
pub(super) fn revoked() -> Error {
    Requester::note_failure();
    Error::Cancelled { reason: "the client's access was revoked".to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn nested_scopes_keep_each_others_parts() {
        let key = Some(ClientKey::of("client"));
        let look = || async { TaskScope::current(|it| Some((it.requester.key, it.fence.is_some(), it.is_periodic))) };
        // The inner futures exist before the outer scopes are entered.
        let nested = |work| Fence::prohibition("no").scope(Requester::with_key(key).scope(periodic(work)));
        assert_eq!(nested(look().boxed()).await, Some((key, true, true)));
        assert_eq!(nested(Fence::exempt(look()).boxed()).await, Some((key, false, true)));
        assert_eq!(look().await, None);
    }
}
