//! Repeats a write whose object has changed meanwhile.
//!
//! A patch without a `resourceVersion` therefore never fails because of a concurrent write: it is applied again until
//! it succeeds or times out. The same holds for conflicts over a quota, a disruption budget or a CRD's names. Admission
//! rules and webhooks run for each attempt.

use serde_json::Value;
use tokio::time::Instant;

use super::target::{ATTEMPTS_MAX, Target};
use super::write_queues::Ticket;
use crate::wire::object::text;

/// The first attempt of a creation often fails only for a missing namespace, which is no reason to queue.
const UNQUEUED_ATTEMPTS: usize = 2;

/// The attempts of one write. Those of a client continue until the request times out.
pub(super) struct Attempts<'a> {
    target: &'a Target,
    /// Empty if the write competes with those to other objects.
    name: &'a str,
    has_precondition: bool,
    count: usize,
    started_at: Instant,
    ticket: Option<Ticket<'a>>,
}

impl<'a> Attempts<'a> {
    pub fn new(target: &'a Target, name: &'a str) -> Attempts<'a> {
        Attempts { target, name, has_precondition: false, count: 0, started_at: Instant::now(), ticket: None }
    }

    /// For a write that competes with those to other objects: for a quota, a disruption budget, an address or a name.
    /// Only writes that keep failing take turns, so that the others stay concurrent.
    pub fn across_objects(target: &'a Target) -> Attempts<'a> {
        Attempts::new(target, "")
    }

    /// Whether an attempt has failed before the current one.
    pub fn is_retry(&self) -> bool {
        self.count > 1
    }

    /// A write that names a resource version never queues, because the writes before it would make it fail.
    pub fn with_precondition(mut self, has_precondition: bool) -> Attempts<'a> {
        self.has_precondition = has_precondition;
        self
    }

    /// Waits until the next attempt is due. `false` if there is none.
    pub async fn next(&mut self) -> bool {
        let (is_retry, last_attempt) = (self.count > 0, self.started_at.elapsed());
        self.count += 1;
        let may_queue = !self.has_precondition && (!self.name.is_empty() || self.count > UNQUEUED_ATTEMPTS);
        let queues = self.target.queues.as_deref();
        // The server's own writes have no deadline, and an application can reject the version of its object forever.
        if self.count > ATTEMPTS_MAX && (queues.is_none() || self.target.served.kind.computed.is_some()) {
            return false;
        }
        if let (None, Some(queues)) = (&self.ticket, queues.filter(|_| may_queue)) {
            let place = self.target.place(self.name);
            self.ticket = queues.join([place.resource, place.namespace, place.name], is_retry);
        }
        if let Some(ticket) = &mut self.ticket {
            Box::pin(ticket.wait(last_attempt)).await;
        }
        self.started_at = Instant::now();
        true
    }
}

impl Drop for Attempts<'_> {
    fn drop(&mut self) {
        if let Some(ticket) = &mut self.ticket {
            ticket.note_attempt(self.started_at.elapsed());
        }
    }
}

/// Whether an object or a patch names the resource version that it is based on.
pub(super) fn names_version(object: &Value) -> bool {
    !text(object, "/metadata/resourceVersion").is_empty()
}
