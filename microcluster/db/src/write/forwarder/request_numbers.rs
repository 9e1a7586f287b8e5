//! The IDs of this member's requests, by which the replicated state recognises a retry.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use super::{IN_FLIGHT_MAX, Recorded};
use crate::entry::{Error, Request, RequestId};

pub(super) struct RequestNumbers {
    pub origin: u64,
    last: AtomicU64,
    in_flight: Mutex<BTreeSet<u64>>,
    /// The highest log index of a request that this member has acknowledged.
    acknowledged_index: AtomicU64,
}

/// The number of a request in flight, until the ticket or any of its clones is dropped.
#[derive(Clone)]
pub(super) struct Ticket {
    pub numbers: Arc<RequestNumbers>,
    sequence: u64,
}

impl RequestNumbers {
    /// Numbers with a new origin.
    pub fn new() -> Arc<RequestNumbers> {
        let (last, in_flight, acknowledged_index) = Default::default();
        Arc::new(RequestNumbers { origin: rand::random(), last, in_flight, acknowledged_index })
    }

    /// Gives a write the next request ID.
    pub fn assign(self: &Arc<Self>, writes: Recorded) -> Result<(Ticket, Request), Error> {
        let mut in_flight = self.in_flight.lock();
        let sequence = self.last.load(Ordering::Relaxed) + 1;
        let oldest = in_flight.first().copied().unwrap_or(sequence);
        if sequence - oldest >= IN_FLIGHT_MAX as u64 {
            return Err(Error::Busy { detail: "too many writes of this member wait for their answers" });
        }
        self.last.store(sequence, Ordering::Relaxed);
        in_flight.insert(sequence);
        let (Recorded { scope, time_ms, seed, body }, id) = (writes, RequestId { origin: self.origin, sequence });
        let request = Request { id, completed_below: oldest, time_ms, seed, only_in_term: None, scope, body };
        Ok((Ticket { numbers: Arc::clone(self), sequence }, request))
    }

    pub fn note_completed(&self, index: u64) {
        self.acknowledged_index.fetch_max(index, Ordering::AcqRel);
    }

    pub fn completed_index(&self) -> u64 {
        self.acknowledged_index.load(Ordering::Acquire)
    }

    #[cfg(test)]
    pub fn in_flight(&self) -> usize {
        self.in_flight.lock().len()
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.numbers.in_flight.lock().remove(&self.sequence);
    }
}
