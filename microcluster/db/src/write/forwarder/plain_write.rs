//! Sends a plain write to the leader. Its request number limits those of all later writes, and its caller may stop
//! polling. The number therefore belongs to a task, or on the leader to the sequencer (`local_write`).

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::forward_to_leader::{LeaderRequest, Submitting};
use super::{BUSY, Forwarder, Recorded, Ticket};
use crate::entry::{Error, Failure, Outcome, QueryResult, Submission, Terms, Write, WriteResponse};
use crate::write::WriteContext;
use crate::write::authorization::Authorization;
use crate::write::durations::RETRY_DELAY;
use crate::write::request_effects::{Effect, settle};
use crate::write::write_context::{Unsettled, WriteOrder};

/// What has become of a write under one request number.
enum SendOutcome {
    Applied {
        index: u64,
        results: Vec<QueryResult>,
        has_changed: bool,
    },
    /// The write has not run, and needs a new number: later writes have overtaken it, a premise was false, restored
    /// tables lack their migrations, or it was logged in another term than that of its first run.
    Returned {
        write: Write,
        terms: Terms,
        has_access_changed: bool,
    },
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
        caller.settled().await;
        // A new leader stamps its own writes.
        self.await_time(caller).await?;
        caller.check_access()?;
        let fenced = caller.with_task_fence();
        let caller = fenced.as_deref().unwrap_or(caller);
        let is_guarded = caller.guard(&mut write);
        let (mut terms, started) = (caller.terms(), Instant::now());
        self.check(caller.scope, &write)?;
        let (authorization, mut reauthorized_at) = (Authorization::current(), None);
        let (index, mut results) = loop {
            if self.cancelled.is_cancelled() {
                return Err(Error::ShuttingDown);
            }
            self.await_migrations(caller).await?;
            self.check_write(authorization.as_deref(), caller.scope).await?;
            if let Some(authorization) = &authorization {
                terms.premises = authorization.begin_write(self.serial(), caller.scope)?;
                self.learn(&terms.premises);
                // The leader checks only what it executes first.
                if !terms.premises.is_empty() && write.body.is_alone() {
                    terms.premises.clear();
                    let confirmed = self.reauthorize(authorization, caller, &mut None).await;
                    confirmed.inspect_err(|error| authorization.end_write(caller.scope, Some(error)))?;
                }
            }
            let (done, sent) = oneshot::channel();
            let effect = Effect::begin();
            let guard = self.start(caller, write, terms, done);
            let sent = sent.await.unwrap_or_else(|_| Err(Error::OutcomeUnknown { waited: started.elapsed() }));
            drop(guard);
            settle(effect, sent.as_ref().map(|sent| matches!(sent, SendOutcome::Applied { has_changed: true, .. })));
            if let Some(authorization) = &authorization {
                match &sent {
                    Ok(SendOutcome::Returned { .. }) => authorization.end_write(caller.scope, Some(&BUSY)),
                    sent => authorization.end_write(caller.scope, sent.as_ref().err()),
                }
            }
            let has_access_changed;
            (write, terms, has_access_changed) = match sent.map_err(|error| caller.explain(error))? {
                SendOutcome::Applied { index, results, .. } => break (index, results),
                SendOutcome::Returned { write, terms, has_access_changed } => (write, terms, has_access_changed),
            };
            match &authorization {
                _ if !has_access_changed => {}
                Some(authorization) => self.reauthorize(authorization, caller, &mut reauthorized_at).await?,
                // This member may have yet to apply the restore.
                None => Box::pin(tokio::time::sleep(RETRY_DELAY)).await,
            }
            caller.check_access()?;
            terms.queue = caller.timeouts.queue.checked_sub(started.elapsed()).ok_or(BUSY)?;
        };
        self.note_write(caller.scope);
        if is_guarded {
            results.pop();
        }
        Ok((index, results))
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
        drop(done.send(response.and_then(|response| SendOutcome::of(write, response))));
    }
}

impl SendOutcome {
    fn of(write: Submitting, response: Option<WriteResponse>) -> Result<SendOutcome, Error> {
        let has_access_changed = match response.map(|response| (response.index, response.outcome)) {
            None | Some((_, Outcome::Failed(Failure::Conflict))) => false,
            Some((_, Outcome::Failed(Failure::AccessChanged))) => true,
            Some((index, Outcome::Done(results))) => {
                return Ok(SendOutcome::Applied { index, results, has_changed: true });
            }
            Some((index, Outcome::Unchanged(results))) => {
                return Ok(SendOutcome::Applied { index, results, has_changed: false });
            }
            Some((_, Outcome::Failed(failure))) => return Err(failure.into()),
            Some((_, Outcome::Committed(_))) => return Err(Error::ResultLost),
        };
        Ok(SendOutcome::Returned { write: write.submission.request.write, terms: write.terms, has_access_changed })
    }
}
