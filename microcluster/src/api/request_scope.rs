//! What a task carries while it works for a request. Handlers, streams, WebSockets and guarded work all enter it here.

use std::sync::Arc;

use microcluster_client::internal::CallScope;
use parking_lot::Mutex;

use super::auth::revocation::Revocation;
use super::context::RequestContext;
use super::slots::RequestSlot;
use crate::db::{Authorization, Requester};
use crate::state::State;
use crate::support::fair_share::ClientKey;
use crate::support::memory_budget::{Bound, RequestMemory};

tokio::task_local! {
    static CURRENT: Grant;
}

/// One field for each layer that reads it: the client, the database, the memory budget and the API. The lower ones
/// cannot see this module, so each layer has its own task-local.
#[derive(Clone, Default)]
pub(crate) struct RequestScope {
    pub(crate) calls: Option<Arc<CallScope>>,
    pub(super) requester: Requester,
    pub(crate) memory: Option<RequestMemory>,
    pub(super) grant: Grant,
}

#[derive(Clone, Default)]
pub(super) struct Grant {
    /// Streams and WebSockets do not keep it.
    pub slot: Option<Arc<Mutex<RequestSlot>>>,
    pub revocation: Option<Revocation>,
}

/// The parts of a request's scope that its work keeps in another task, where no task-local has them.
pub(super) struct GuardedWork {
    calls: Option<Arc<CallScope>>,
    client: Mutex<Option<ClientKey>>,
}

impl GuardedWork {
    pub fn of(context: &RequestContext) -> GuardedWork {
        GuardedWork { calls: context.calls.clone(), client: Mutex::default() }
    }

    /// Sets the client whose shares the work uses.
    pub fn count_against(&self, client: Option<ClientKey>) {
        *self.client.lock() = client;
    }
}

impl RequestScope {
    /// All parts are empty outside of a request, except for the description of a job.
    pub(crate) fn current() -> RequestScope {
        RequestScope {
            requester: Requester::current(|requester| Some(requester.clone())).unwrap_or_default(),
            calls: CallScope::current(),
            memory: RequestMemory::current(),
            grant: CURRENT.try_with(Grant::clone).unwrap_or_default(),
        }
    }

    /// The scope for [`Revocation::guard`]. In another task, the work may outlive the request, so it gets a memory
    /// account of its own.
    pub(super) fn of_guarded_work(revocation: &Revocation, state: &State) -> RequestScope {
        let mut scope = RequestScope::current().revoked_by(revocation);
        let is_other_task = CURRENT.try_with(|_| ()).is_err();
        if is_other_task && let Some(client) = *revocation.guarded_work().client.lock() {
            scope.requester.key = Some(client);
            scope.memory = RequestMemory::new(state.budgets().memory.charge(Some(client)), Bound::None, 0).ok();
        }
        scope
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
        self.calls = self.calls.or_else(|| revocation.guarded_work().calls.clone());
        self.grant.revocation = Some(revocation.clone());
        self.authorized_by(revocation)
    }

    /// Makes the scope's reads and writes confirm this access, in addition to any that they confirm already.
    pub(super) fn authorized_by(mut self, revocation: &Revocation) -> RequestScope {
        let own = Arc::clone(revocation.authorization());
        let both = match self.requester.authorization.take() {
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
