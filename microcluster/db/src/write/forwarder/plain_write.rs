//! Sends a plain write to the leader. The write has a task of its own, because its request number limits those of all
//! later writes, and its caller may stop polling.

use std::sync::Arc;

use tokio::sync::oneshot;
use tokio::time::Instant;

use super::forward_to_leader::{LeaderRequest, Submitting};
use super::{BUSY, Forwarder, Recorded};
use crate::entry::{Body, Error, Failure, Outcome, QueryResult, Scope, Submission, Terms, WriteResponse};
use crate::state::Level;
use crate::write::Caller;
use crate::write::authorization::Authorization;
use crate::write::order::{Unsettled, WriteOrder};

/// What has become of a write under one request number.
enum Sent {
    /// Its log index and its results.
    Applied(u64, Vec<QueryResult>),
    /// The write has not run, and needs a new number: later writes have overtaken it, or a premise was false.
    Returned { body: Body, terms: Terms, has_access_changed: bool },
}

type Done = oneshot::Sender<Result<Sent, Error>>;

impl Forwarder {
    /// Has a plain write applied once, and returns its log index and its results. Once the future is dropped, the write
    /// is not sent again, so that it cannot overwrite a later one.
    pub async fn submit(self: &Arc<Self>, caller: &Caller, body: Body) -> Result<(u64, Vec<QueryResult>), Error> {
        caller.settled().await;
        caller.check_access()?;
        let is_guarded = caller.fence.is_some() && !body.is_alone();
        let (mut body, mut terms, started) = (caller.guard(body), caller.terms(), Instant::now());
        self.check(caller.scope, &body)?;
        let (authorization, mut reauthorized_at) = (Authorization::current(), None);
        let (index, mut results) = loop {
            if self.cancelled.is_cancelled() {
                return Err(Error::ShuttingDown);
            }
            if let Some(authorization) = &authorization {
                terms.premises = authorization.begin_write(caller.scope)?;
                // The leader checks only what it executes first, and 0.1.13 checks nothing.
                if !terms.premises.is_empty() && (body.is_alone() || !self.shared.has_version(Level::ACCESS_CHECKS)) {
                    terms.premises.clear();
                    let confirmed = self.reauthorize(authorization, caller, &mut None).await;
                    confirmed.inspect_err(|error| authorization.end_write(caller.scope, Some(error)))?;
                }
            }
            let (done, sent) = oneshot::channel();
            let unsettled = caller.order.as_ref().map(WriteOrder::begin_write);
            self.tasks.spawn(Arc::clone(self).send(caller.scope, body, terms, unsettled, done));
            let sent = sent.await.unwrap_or_else(|_| Err(Error::OutcomeUnknown { waited: started.elapsed() }));
            if let Some(authorization) = &authorization {
                match &sent {
                    Ok(Sent::Returned { .. }) => authorization.end_write(caller.scope, Some(&BUSY)),
                    sent => authorization.end_write(caller.scope, sent.as_ref().err()),
                }
            }
            let has_access_changed;
            (body, terms, has_access_changed) = match sent.map_err(|error| caller.explain(error))? {
                Sent::Applied(index, results) => break (index, results),
                Sent::Returned { body, terms, has_access_changed } => (body, terms, has_access_changed),
            };
            if let Some(authorization) = authorization.as_ref().filter(|_| has_access_changed) {
                self.reauthorize(authorization, caller, &mut reauthorized_at).await?;
            }
            caller.check_access()?;
            terms.queue = caller.timeouts.queue.checked_sub(started.elapsed()).ok_or(BUSY)?;
        };
        if is_guarded {
            results.pop();
        }
        Ok((index, results))
    }

    async fn send(
        self: Arc<Self>,
        scope: Scope,
        body: Body,
        terms: Terms,
        unsettled: Option<Unsettled>,
        mut done: Done,
    ) {
        if done.is_closed() {
            return;
        }
        // The leader sets the time and the seed.
        let (ticket, request) = match self.number(Recorded { scope, time_ms: 0, seed: 0, body }) {
            Ok(numbered) => numbered,
            Err(error) => return drop(done.send(Err(error))),
        };
        let mut write = Submitting { submission: Submission::new(request), terms };
        let response = tokio::select! {
            biased;
            () = done.closed() => None,
            response = self.ask_about(&mut write) => Some(response),
        };
        match response {
            Some(response) => {
                drop((ticket, unsettled));
                drop(done.send(response.and_then(|response| Sent::of(write, response))));
            }
            // The session waits for a final outcome. A rejection under the same number either finds that of the write,
            // or keeps the write from running.
            None if unsettled.is_some() => {
                write.submission.request.body = Body::Rejected(Failure::Conflict);
                write.again();
                if let Err(error) = self.ask_about(&mut write).await {
                    tracing::debug!(%error, "the outcome of an abandoned write is not known");
                }
            }
            None => {}
        }
    }

    async fn ask_about(&self, write: &mut Submitting) -> Result<Option<WriteResponse>, Error> {
        let response = self.ask_leader(write, Instant::now() + self.timeout).await?;
        Ok(response.inspect(|response| self.note_answered(response.index)))
    }
}

impl Sent {
    fn of(write: Submitting, response: Option<WriteResponse>) -> Result<Sent, Error> {
        let has_access_changed = match response.map(|response| (response.index, response.outcome)) {
            None => false,
            Some((_, Outcome::Failed(Failure::AccessChanged))) => true,
            Some((index, Outcome::Done(results))) => return Ok(Sent::Applied(index, results)),
            Some((_, Outcome::Failed(failure))) => return Err(failure.into()),
            Some((_, Outcome::Committed(_))) => return Err(Error::ResultLost),
        };
        Ok(Sent::Returned { body: write.submission.request.body, terms: write.terms, has_access_changed })
    }
}
