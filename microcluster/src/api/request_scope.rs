//! What a task carries while it works for a request. Handlers, streams, WebSockets and guarded work all enter it here.

use std::sync::Arc;

use microcluster_client::internal::CallScope;
use parking_lot::Mutex;

use super::auth::revocation::Revocation;
use super::slots::Admitted;
use crate::db::{Authorization, Requester};
use crate::memory_budget::RequestMemory;

tokio::task_local! {
    static CURRENT: Grant;
}

/// One field for each layer that reads it: the client, the database, the memory budget and the API. The lower ones
/// cannot see this module, so each layer has its own task-local.
#[derive(Clone, Default)]
pub(crate) struct RequestScope {
    pub(super) calls: Option<Arc<CallScope>>,
    pub(super) requester: Requester,
    pub(super) memory: Option<RequestMemory>,
    pub(super) grant: Grant,
}

#[derive(Clone, Default)]
pub(super) struct Grant {
    /// Streams and WebSockets do not keep it.
    pub slot: Option<Arc<Mutex<Admitted>>>,
    pub revocation: Option<Revocation>,
}

impl RequestScope {
    /// All parts are empty outside of a request, except for the description of a job.
    pub(super) fn current() -> RequestScope {
        RequestScope {
            requester: Requester::current(|requester| Some(requester.clone())).unwrap_or_default(),
            calls: CallScope::current(),
            memory: RequestMemory::current(),
            grant: CURRENT.try_with(Grant::clone).unwrap_or_default(),
        }
    }

    pub(super) fn is_entered() -> bool {
        CURRENT.try_with(|_| ()).is_ok()
    }

    /// The scope for a stream or a WebSocket, which outlives its handler: the request's memory and authorization, and
    /// the client that it now counts against. It omits the description, which would keep the connection's read buffer
    /// alive.
    pub fn after_handler() -> RequestScope {
        let RequestScope { requester, memory, grant, .. } = RequestScope::current();
        let key = grant.slot.and_then(|slot| slot.lock().client()).or(requester.key);
        let requester = Requester { authorization: requester.authorization, ..Requester::with_key(key) };
        RequestScope { requester, memory, ..RequestScope::default() }
    }

    /// Ties the scope's writes and SQL permissions to this access.
    pub fn revoked_by(mut self, revocation: &Revocation) -> RequestScope {
        self.requester.writes = Some(Arc::clone(revocation.writes()));
        self.calls = self.calls.or_else(|| revocation.calls().cloned());
        self.grant.revocation = Some(revocation.clone());
        self.authorized_by(revocation)
    }

    /// Makes the scope's reads and writes confirm this access, in addition to any that they confirm already.
    pub(super) fn authorized_by(mut self, revocation: &Revocation) -> RequestScope {
        let own = Arc::clone(revocation.authorization());
        let both = match Authorization::of(&self.requester) {
            Some(outer) if !Arc::ptr_eq(&outer, &own) => Authorization::within(vec![outer, own]),
            _ => own,
        };
        self.requester.authorization = Some(both);
        self
    }

    pub fn enter<F: Future>(self, work: F) -> impl Future<Output = F::Output> {
        let work = CallScope::enter(self.calls, work);
        self.requester.scope(RequestMemory::scope(self.memory, CURRENT.scope(self.grant, work)))
    }

    pub(super) fn enter_sync<T>(self, work: impl FnOnce() -> T) -> T {
        let RequestScope { requester, memory, grant, .. } = self;
        requester.sync_scope(|| RequestMemory::sync_scope(memory, || CURRENT.sync_scope(grant, work)))
    }
}
