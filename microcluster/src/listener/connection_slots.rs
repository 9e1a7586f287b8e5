//! Slots that limit connections and TLS handshakes. Unauthenticated clients cannot use the members' slots, and stalled
//! handshakes do not block new ones.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;

use super::limits::Limits;

/// The connections of one listener.
pub(super) struct ConnectionSlots {
    known: Arc<Semaphore>,
    strangers: Arc<Semaphore>,
}

/// The TLS handshakes of one listener.
pub(super) struct Handshakes {
    max: usize,
    running: Mutex<Running>,
}

#[derive(Default)]
struct Running {
    /// The number of the next handshake.
    next: u64,
    /// By number, oldest first.
    tokens: VecDeque<(u64, CancellationToken)>,
}

/// A running handshake. Dropping it frees the slot.
pub(super) struct Handshake {
    number: u64,
    ended: CancellationToken,
    all: Arc<Handshakes>,
}

impl ConnectionSlots {
    pub fn new(limits: &Limits) -> ConnectionSlots {
        ConnectionSlots {
            known: Arc::new(Semaphore::new(limits.connections)),
            strangers: Arc::new(Semaphore::new(limits.strangers)),
        }
    }

    /// Takes a slot, if one is free.
    pub fn take(&self, is_stranger: bool) -> Option<OwnedSemaphorePermit> {
        let slots = if is_stranger { &self.strangers } else { &self.known };
        slots.clone().try_acquire_owned().ok()
    }

    /// Waits for a free slot of known clients.
    pub async fn wait(&self) -> Option<OwnedSemaphorePermit> {
        self.known.clone().acquire_owned().await.ok()
    }
}

impl Handshakes {
    pub fn new(limits: &Limits) -> Arc<Handshakes> {
        Arc::new(Handshakes { max: limits.handshakes, running: Mutex::default() })
    }

    /// Starts a handshake, and aborts the oldest one if there are too many.
    pub fn begin(self: &Arc<Self>) -> Handshake {
        let mut running = self.running.lock();
        while running.tokens.len() >= self.max {
            if let Some((_, oldest)) = running.tokens.pop_front() {
                oldest.cancel();
            }
        }
        let (number, ended) = (running.next, CancellationToken::new());
        running.next += 1;
        running.tokens.push_back((number, ended.clone()));
        Handshake { number, ended, all: self.clone() }
    }
}

impl Handshake {
    /// Completes when a newer handshake needs the slot.
    pub async fn crowded_out(&self) {
        self.ended.cancelled().await;
    }
}

impl Drop for Handshake {
    fn drop(&mut self) {
        let mut running = self.all.running.lock();
        if let Ok(index) = running.tokens.binary_search_by_key(&self.number, |(number, _)| *number) {
            running.tokens.remove(index);
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn strangers_do_not_take_the_slots_of_members() {
        let slots = ConnectionSlots::new(&Limits { connections: 2, strangers: 1, ..Limits::default() });
        let stranger = slots.take(true).unwrap();
        assert!(slots.take(true).is_none());
        let members = [slots.take(false).unwrap(), slots.take(false).unwrap()];
        assert!(slots.take(false).is_none() && slots.take(true).is_none());
        drop(stranger);
        assert!(slots.take(false).is_none() && slots.take(true).is_some());
        drop(members);
        assert!(slots.wait().now_or_never().unwrap().is_some());
    }

    #[test]
    fn a_new_handshake_ends_the_oldest_past_the_limit() {
        let handshakes = Handshakes::new(&Limits { handshakes: 2, ..Limits::default() });
        let is_out = |handshake: &Handshake| handshake.crowded_out().now_or_never().is_some();
        let (first, second) = (handshakes.begin(), handshakes.begin());
        assert!(!is_out(&first) && !is_out(&second));
        let third = handshakes.begin();
        assert!(is_out(&first) && !is_out(&second) && !is_out(&third));
        // Finished handshakes free their slots.
        drop((first, second));
        let fourth = handshakes.begin();
        assert!(!is_out(&third) && !is_out(&fourth));
        drop((third, fourth));
        assert!(handshakes.running.lock().tokens.is_empty());
    }
}
