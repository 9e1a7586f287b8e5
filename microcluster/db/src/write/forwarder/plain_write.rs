//! Sends a plain write to the leader. The write has a task of its own, because its request number limits those of all
//! later writes, and its caller may stop polling.

use std::sync::Arc;

use tokio::sync::oneshot;
use tokio::time::Instant;

use super::forward_to_leader::{LeaderRequest, Submitting};
use super::{BUSY, Forwarder, Recorded};
use crate::entry::{Body, Error, Failure, Outcome, QueryResult, Scope, Submission, Terms, WriteResponse};
use crate::write::Caller;
use crate::write::order::{Unsettled, WriteOrder};

/// What has become of a write under one request number.
enum Sent {
    Answered(WriteResponse),
    /// The write is in no log, and needs a new number.
    Overtaken(Body, Terms),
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
        let response = loop {
            if self.cancelled.is_cancelled() {
                return Err(Error::ShuttingDown);
            }
            let (done, sent) = oneshot::channel();
            let unsettled = caller.order.as_ref().map(WriteOrder::begin_write);
            self.tasks.spawn(Arc::clone(self).send(caller.scope, body, terms, unsettled, done));
            (body, terms) = match sent.await.map_err(|_| Error::OutcomeUnknown { waited: started.elapsed() })?? {
                Sent::Answered(response) => break response,
                Sent::Overtaken(body, terms) => (body, terms),
            };
            caller.check_access()?;
            terms.queue = caller.timeouts.queue.checked_sub(started.elapsed()).ok_or(BUSY)?;
        };
        let mut results = match response.outcome {
            Outcome::Done(results) => results,
            Outcome::Failed(failure) => return Err(caller.explain(failure.into())),
            Outcome::Committed(_) => return Err(Error::ResultLost),
        };
        if is_guarded {
            results.pop();
        }
        Ok((response.index, results))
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
                let overtaken = || Sent::Overtaken(write.submission.request.body, write.terms);
                drop(done.send(response.map(|response| response.map_or_else(overtaken, Sent::Answered))));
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
