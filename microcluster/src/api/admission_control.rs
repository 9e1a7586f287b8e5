//! Admission control: the slots that a request needs before its handler runs.

use std::sync::Arc;

use http::StatusCode;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::caller::Caller;
use super::context::RequestContext;
use super::route::Peer;
use crate::User;
use crate::error::Error;
use crate::fair_share::{ClientKey, Share};

/// The slot that a connection holds in its listener.
pub(crate) trait ConnectionSlot: Send + Sync {
    /// Decides whether the connection may carry a request. The first request of a `user` moves an unauthenticated
    /// connection to the users' slots.
    fn admit(&self, user: Option<ClientKey>) -> Admission;
}

pub(crate) enum Admission {
    Granted,
    /// The client is unauthenticated, and the request needs a permit.
    Limited(Arc<Semaphore>),
    /// The client has too many connections, and this one is closing.
    Full,
}

/// What a running request holds. Dropping it frees the slots.
pub(super) enum Admitted {
    Unlimited,
    Share(Share),
    Token(#[expect(dead_code, reason = "held until the request ends")] OwnedSemaphorePermit),
}

impl Admitted {
    /// The client in whose queue the request's slow reads wait.
    pub fn client(&self) -> Option<ClientKey> {
        match self {
            Admitted::Share(share) => Some(share.client),
            Admitted::Unlimited | Admitted::Token(_) => None,
        }
    }
}

pub(crate) fn user_key(user: &User) -> ClientKey {
    ClientKey::of(("user", user.full_name()))
}

/// The client that a request counts against: its user, the Unix user on the control socket, or the IP address.
pub(super) fn client_key(context: &RequestContext) -> ClientKey {
    match (&context.caller, &context.user, context.connection.peer) {
        (Some(Caller::User(user)), ..) => user_key(user),
        (_, Some(credential), _) => user_key(&credential.user),
        (.., Peer::Process { user, .. }) => ClientKey::of(("uid", user)),
        (.., Peer::Network(address)) => ClientKey::of_address(address.ip()),
        (.., Peer::Unknown) => ClientKey::of(()),
    }
}

/// Takes one of the member's request slots.
pub(super) fn request_slot(context: &RequestContext, client: ClientKey) -> Result<Share, Error> {
    let message = "this member is handling too many concurrent requests; try again, or use another member";
    context.state.request_slots().take(client).ok_or_else(|| too_many(message))
}

/// Admits a request on its connection. Unauthenticated requests beyond the connection's limit wait.
pub(super) async fn on_connection(context: &RequestContext) -> Result<Option<OwnedSemaphorePermit>, Error> {
    let Some(slot) = &context.connection.slot else { return Ok(None) };
    match slot.admit(context.user.as_ref().map(|credential| user_key(&credential.user))) {
        Admission::Granted => Ok(None),
        Admission::Limited(permits) => {
            if let Ok(permit) = Arc::clone(&permits).try_acquire_owned() {
                return Ok(Some(permit));
            }
            // Limits the waiting requests of all connections together.
            let _waiting = request_slot(context, ClientKey::of("waiting for a connection"))?;
            Ok(Box::pin(permits.acquire_owned()).await.ok())
        }
        Admission::Full => Err(too_many(
            "too many connections to this member are open; close some, share one with HTTP/2, or use another member",
        )),
    }
}

fn too_many(message: &str) -> Error {
    Error::new(StatusCode::TOO_MANY_REQUESTS, message).retry_after(1)
}
