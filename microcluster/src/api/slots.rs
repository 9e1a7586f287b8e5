//! The slots that a connection and a request hold. `limits::admission_control` assigns them.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::support::fair_share::{ClientKey, Share};

/// The slot that a connection holds in its listener.
pub(crate) trait ConnectionSlot: Send + Sync {
    /// Decides whether the connection may carry a request. The first request of a `user` moves an unauthenticated
    /// connection to the users' slots.
    fn admit(&self, user: Option<ClientKey>) -> Admission;

    /// The same for a member's connection that carries an application's forwarded requests.
    fn admit_forwarded(&self, client: ClientKey) -> Admission;
}

pub(crate) enum Admission {
    Granted,
    /// The client is unauthenticated, and the request needs a permit.
    Limited(Arc<Semaphore>),
    /// The client has too many connections, and this one is closing.
    Full,
}

/// What a running request holds. Dropping it frees the slots.
pub(crate) enum RequestSlot {
    Unlimited,
    Share(Share),
    Token(#[expect(dead_code, reason = "held until the request ends")] OwnedSemaphorePermit),
}

impl RequestSlot {
    /// The client in whose queue the request's slow reads wait.
    pub fn client(&self) -> Option<ClientKey> {
        match self {
            RequestSlot::Share(share) => Some(share.client),
            RequestSlot::Unlimited | RequestSlot::Token(_) => None,
        }
    }

    /// Counts the slot against another client. `false` if that client could not have taken it.
    pub(super) fn transfer(&mut self, client: ClientKey) -> bool {
        match self {
            RequestSlot::Share(share) => share.transfer(client),
            RequestSlot::Unlimited | RequestSlot::Token(_) => true,
        }
    }
}
