//! Sends a plain write to the leader. Its request number limits those of all later writes, and its caller may stop
//! polling. The number therefore belongs to a task, or on the leader to the sequencer (`local_write`).

use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::forward_to_leader::{LeaderRequest, Submitting};
use super::{Attempted, BUSY, Cause, Forwarder, Recorded, Ticket};
use crate::entry::{Error, Failure, Outcome, Precondition, QueryResult, Submission, Terms, Write, WriteResponse};
use crate::write::WriteContext;
use crate::write::authorization::Authorization;
use crate::write::request_effects::{Effect, record_outcome};
use crate::write::write_context::{Unsettled, WriteOrder};

/// What has become of a write under one request number. One that is returned needs a new number.
type SendOutcome = Attempted<Write, Applied>;

struct Applied {
    index: u64,
    results: Vec<QueryResult>,
    has_changed: bool,
}

/// A write with a request number, and the way to its caller.
pub(super) struct PendingWrite {
    pub write: Submitting,
    ticket: Ticket,
    /// Set if a session waits for the outcome.
    pub unsettled: Option<Unsettled>,
    done: oneshot::Sender<Result<SendOutcome, Error>>,
}

impl Forwarder {
    /// Has a plain write applied once, and returns its log index and its results. Once the future is dropped, the write
    /// is not sent again, so that it cannot overwrite a later one.
    pub async fn submit(
        self: &Arc<Self>,
        caller: &WriteContext,
        mut write: Write,
    ) -> Result<(u64, Vec<QueryResult>), Error> {
        caller.wait_for_writes().await;
        let fenced = self.fenced(caller);
        let caller = fenced.as_deref().unwrap_or(caller);
        let is_guarded = caller.guard(&mut write);
        self.check(caller.scope, &write)?;
        let first_at = OnceLock::new();
        let attempt = |write, preconditions| self.attempt(caller, write, preconditions, &first_at);
        let Applied { index, mut results, .. } = self.until_run(caller, write, attempt).await?;
        self.note_write(caller.scope);
        if is_guarded {
            results.pop();
        }
        Ok((index, results))
    }

    /// Sends the write under a new number. All attempts share the time in the queue, from `first_at` on.
    async fn attempt(
        self: &Arc<Self>,
        caller: &WriteContext,
        write: Write,
        preconditions: Vec<Precondition>,
        first_at: &OnceLock<Instant>,
    ) -> Result<SendOutcome, Error> {
        let mut terms = caller.terms(preconditions);
        if let Some(first_at) = first_at.get() {
            terms.queue = caller.timeouts.queue.checked_sub(first_at.elapsed()).ok_or(BUSY)?;
        }
        let started = *first_at.get_or_init(Instant::now);
        // The leader checks only what it executes first.
        if write.body.is_alone()
            && std::mem::take(&mut terms.preconditions).iter().any(|precondition| precondition.query().is_some())
            && let Some(authorization) = Authorization::current()
        {
            self.reauthorize(&authorization, caller, &mut None).await?;
        }
        let (done, sent) = oneshot::channel();
        let effect = Effect::begin();
        let guard = self.start(caller, write, terms, done);
        let sent = sent.await.unwrap_or_else(|_| Err(Error::OutcomeUnknown { waited: started.elapsed() }));
        drop(guard);
        record_outcome(
            effect,
            sent.as_ref().map(|sent| matches!(sent, Attempted::Ran(Applied { has_changed: true, .. }))),
        );
        sent.map_err(|error| caller.explain(error))
    }

    /// Numbers the write and sends it. The returned ticket releases the number as soon as the caller is dropped, so
    /// that the write is stale after any later one. A session gets none, because it still needs the outcome.
    fn start(
        self: &Arc<Self>,
        caller: &WriteContext,
        write: Write,
        terms: Terms,
        done: oneshot::Sender<Result<SendOutcome, Error>>,
    ) -> Option<Ticket> {
        // The leader sets the time and the seed.
        let (ticket, request) = match self.numbers.assign(Recorded { scope: caller.scope, time_ms: 0, seed: 0, write })
        {
            Ok(numbered) => numbered,
            Err(error) => {
                drop(done.send(Err(error)));
                return None;
            }
        };
        let guard = caller.order.is_none().then(|| ticket.clone());
        let write = Submitting { submission: Submission::new(request), terms, queued: Mutex::default() };
        let pending =
            PendingWrite { write, ticket, unsettled: caller.order.as_ref().map(WriteOrder::begin_write), done };
        if self.status.borrow().is_leader() {
            self.queue_locally(pending);
        } else {
            self.spawn_sender(pending);
        }
        guard
    }

    /// Gives the write a task, which enforces its deadline and sends it to one leader after the other.
    pub(super) fn spawn_sender(self: &Arc<Self>, mut pending: PendingWrite) {
        let this = Arc::clone(self);
        self.tasks.spawn(async move {
            if let Some(response) = this.send(&mut pending).await {
                pending.finish(response);
            }
        });
    }

    /// `None` if the caller is gone, and nothing more is known.
    async fn send(&self, pending: &mut PendingWrite) -> Option<Result<Option<WriteResponse>, Error>> {
        let PendingWrite { write, unsettled, done, .. } = pending;
        if done.is_closed() && write.queued_at().is_none() {
            return None;
        }
        let deadline = write.queued_at().unwrap_or_else(Instant::now) + self.timeout;
        tokio::select! {
            biased;
            () = done.closed() => {}
            response = self.ask_leader(write, deadline) => return Some(response),
        }
        // A session waits for a final outcome. A rejection under the same number either finds that of the write, or
        // keeps the write from running.
        unsettled.as_ref()?;
        write.submission.request.write = Failure::Conflict.into();
        write.again();
        let response = self.ask_leader(write, Instant::now() + self.timeout).await;
        Some(response.inspect_err(|error| tracing::debug!(%error, "the outcome of an abandoned write is not known")))
    }
}

impl PendingWrite {
    /// Releases the request number, and responds to the caller.
    pub fn finish(self, response: Result<Option<WriteResponse>, Error>) {
        let PendingWrite { write, ticket, unsettled, done } = self;
        if let Ok(Some(response)) = &response {
            ticket.numbers.note_completed(response.index);
        }
        drop((ticket, unsettled));
        drop(done.send(response.and_then(|response| outcome_of(write.submission.request.write, response))));
    }
}

fn outcome_of(write: Write, response: Option<WriteResponse>) -> Result<SendOutcome, Error> {
    let Some(WriteResponse { index, outcome }) = response else {
        return Ok(Attempted::Returned(write, Cause::Displaced));
    };
    Ok(match outcome {
        Outcome::Done(results) => Attempted::Ran(Applied { index, results, has_changed: true }),
        Outcome::Unchanged(results) => Attempted::Ran(Applied { index, results, has_changed: false }),
        Outcome::Failed(Failure::Conflict) => Attempted::Returned(write, Cause::Displaced),
        Outcome::Failed(Failure::Unmet(position)) => Attempted::Returned(write, Cause::Unmet(Some(position))),
        Outcome::Failed(Failure::AccessChanged) => Attempted::Returned(write, Cause::Unmet(None)),
        Outcome::Failed(failure) => return Err(failure.into()),
        Outcome::Committed(_) => return Err(Error::ResultLost),
    })
}
