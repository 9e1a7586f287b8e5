//! Admission control: the slots that a request needs before its handler runs.

use std::hash::Hash;
use std::sync::Arc;

use http::{Uri, Version};
use microcluster_client::Fingerprint;
use microcluster_client::internal::QueryString;
use tokio::sync::OwnedSemaphorePermit;

use crate::User;
use crate::api::caller::Caller;
use crate::api::context::RequestContext;
use crate::api::request_scope::RequestScope;
use crate::api::route::{Capacity, Connection, ListenerKind, Route, RouteAccess};
use crate::api::slots::Admission;
use crate::error::Error;
use crate::state::State;
use crate::support::fair_share::{ClientKey, Share};

const NO_SLOT: &str = "this member is handling too many concurrent requests; try again, or use another member";

/// # Limits for each client
impl State {
    /// Runs `work` as a request of `client`, for a handler that authenticates its callers itself.
    ///
    /// The daemon shares request slots, memory, slow reads and turns at the write lock fairly among clients. It knows a
    /// caller that is not one of its users only by the IP address, which all callers behind a load balancer share. From
    /// this call on, the current request and its response count against `client` instead. No such client is the same as
    /// a user of the cluster. Outside of a request, only the database calls of `work` count.
    ///
    /// ```
    /// use microcluster::{Result, State};
    ///
    /// async fn visit_record(state: &State, tenant: &str) -> Result<()> {
    ///     let database = state.database()?;
    ///     state.on_behalf_of(tenant, database.execute("INSERT INTO visits VALUES (?1)", [tenant])).await??;
    ///     Ok(())
    /// }
    /// ```
    ///
    /// # Errors
    /// 429 if the client's other requests hold its share of the request slots or of the memory budget, and 507 if this
    /// request alone exceeds its share of the memory. `work` does not run then.
    pub async fn on_behalf_of<F: Future>(&self, client: impl Hash, work: F) -> Result<F::Output, Error> {
        let client = application_key(client);
        let mut scope = RequestScope::current();
        if scope.grant.slot.as_ref().is_some_and(|slot| !slot.lock().transfer(client)) {
            return Err(Error::throttled(NO_SLOT));
        }
        if let Some(memory) = &scope.memory {
            memory.transfer(self.budgets().memory.charge(Some(client)))?;
        }
        scope.requester.key = Some(client);
        if let Some(revocation) = &scope.grant.revocation {
            revocation.guarded_work().count_against(Some(client));
        }
        Ok(scope.enter(work).await)
    }
}

/// A client that the application has authenticated itself.
pub(crate) fn application_key(client: impl Hash) -> ClientKey {
    ClientKey::of(("application", client))
}

pub(crate) fn user_key(user: &User) -> ClientKey {
    ClientKey::of(("user", user.full_name()))
}

/// The client that a request counts against: its user, the Unix user on the control socket, or the IP address.
pub(crate) fn client_key(context: &RequestContext) -> ClientKey {
    match (&context.caller, &context.user) {
        (Some(Caller::User(user)), _) => user_key(user),
        (_, Some(credential)) => user_key(&credential.user),
        _ => context.accepted.unwrap_or(context.connection.peer_key),
    }
}

/// Takes one of the member's request slots.
pub(crate) fn request_slot(context: &RequestContext, client: ClientKey) -> Result<Share, Error> {
    context.state.request_slots().take(client).ok_or_else(|| Error::throttled(NO_SLOT))
}

/// Whether the request may use the control runtime. On an open route, every client may, unless it names a target.
/// Otherwise only members and the control socket may, so that users cannot keep that runtime busy.
pub(crate) fn is_reserved(route: &Route, uri: &Uri, state: &State, connection: &Connection) -> bool {
    route.capacity == Capacity::Reserved
        && (route.access == RouteAccess::Open && QueryString::of(uri).value("target").is_none()
            || connection.listener == ListenerKind::Unix
            || connection.certificate.is_some_and(|certificate| is_member(state, &certificate)))
}

pub(crate) fn is_member(state: &State, certificate: &Fingerprint) -> bool {
    state.joined_node().is_ok_and(|node| node.trust.is_trusted(certificate))
}

/// Admits a request on its connection. Unauthenticated requests beyond the connection's limit wait.
pub(crate) async fn on_connection(context: &RequestContext) -> Result<Option<OwnedSemaphorePermit>, Error> {
    let Some(slot) = &context.connection.slot else { return Ok(None) };
    let admission = match context.connection.forwarded_over {
        None => slot.admit(context.user.as_ref().map(|credential| user_key(&credential.user)).or(context.accepted)),
        // Many clients share such a connection.
        Some(Version::HTTP_2) => slot.admit_forwarded(ClientKey::of(context.connection.certificate)),
        Some(_) => slot.admit_forwarded(client_key(context)),
    };
    match admission {
        Admission::Granted => Ok(None),
        Admission::Limited(permits) => {
            if let Ok(permit) = Arc::clone(&permits).try_acquire_owned() {
                return Ok(Some(permit));
            }
            // Limits the waiting requests of all connections together.
            let _waiting = request_slot(context, ClientKey::of("waiting for a connection"))?;
            Ok(Box::pin(permits.acquire_owned()).await.ok())
        }
        Admission::Full => Err(Error::throttled(
            "too many connections to this member are open; close some, share one with HTTP/2, or use another member",
        )),
    }
}
