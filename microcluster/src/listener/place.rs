//! A connection's slot, and the conditions under which it stops accepting requests.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::OwnedSemaphorePermit;
use tokio_util::sync::CancellationToken;

use super::connection_slots::ConnectionSlots;
use crate::api::ConnectionUser;

pub(super) struct Place {
    /// Held for its drop, which frees the slot.
    slot: OwnedSemaphorePermit,
    user: ConnectionUser,
    /// For an unauthenticated client.
    stranger: Option<Stranger>,
    /// Cancelled when the connection is evicted for another one.
    crowded_out: CancellationToken,
}

/// What a connection needs that can become a user's.
pub(super) struct Stranger {
    pub slots: Arc<ConnectionSlots>,
    /// After this time the connection accepts no more requests.
    pub age: Duration,
}

impl Place {
    pub fn new(slot: OwnedSemaphorePermit, user: ConnectionUser, stranger: Option<Stranger>) -> Place {
        Place { slot, user, stranger, crowded_out: CancellationToken::new() }
    }

    /// The same place, which is over when the token is cancelled.
    pub fn until(self, crowded_out: CancellationToken) -> Place {
        Place { crowded_out, ..self }
    }

    /// Completes when the connection stops accepting requests: it has reached its maximum age, its user's credential is
    /// no longer valid, or it is evicted.
    pub async fn over(&mut self) {
        let crowded_out = self.crowded_out.clone();
        tokio::select! {
            () = crowded_out.cancelled() => {}
            () = self.is_spent() => {}
        }
    }

    /// On a user's first request, an unauthenticated connection moves to an authenticated slot and loses its maximum
    /// age.
    async fn is_spent(&mut self) {
        let Some(Stranger { slots, age }) = &self.stranger else {
            return self.user.ended().await;
        };
        let mut aged = std::pin::pin!(tokio::time::sleep(*age));
        tokio::select! {
            () = &mut aged => return,
            () = self.user.arrived() => {}
        }
        match slots.take(false) {
            Some(slot) => self.slot = slot,
            // The user keeps the place of a stranger.
            None => return aged.await,
        }
        self.user.ended().await;
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use futures_util::FutureExt;

    use super::*;
    use crate::listener::limits::Limits;

    #[tokio::test]
    async fn the_connection_of_a_stranger_ends_after_its_age() {
        let slots = Arc::new(ConnectionSlots::new(&Limits { strangers: 1, ..Limits::default() }));
        let stranger = |age| Some(Stranger { slots: slots.clone(), age });
        let mut place = Place::new(slots.take(true).unwrap(), ConnectionUser::default(), stranger(Duration::ZERO));
        place.over().await;
        drop(place);
        let mut known = Place::new(slots.take(true).unwrap(), ConnectionUser::default(), None);
        assert!(known.over().now_or_never().is_none());
    }
}
