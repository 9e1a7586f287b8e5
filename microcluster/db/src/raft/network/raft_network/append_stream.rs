//! Pipelines openraft's replication to one follower: sends each request without waiting for the earlier responses.
//!
//! The calls in flight together count as one for [`Route`]. So they delay other calls no more than one small call does,
//! and nothing overtakes a large call, which takes the other connection.

use std::collections::VecDeque;
use std::time::Duration;

use futures_util::future::OptionFuture;
use futures_util::stream::BoxStream;
use futures_util::{Stream, StreamExt, stream};
use openraft::raft::{AppendError, AppendResult};
use tokio::time::{Instant, sleep_until};

use super::{Network, RpcError, appended, failed};
use crate::entry::{LogId, TypeConfig};
use crate::raft::network::client::{ReplyReceiver, Route};
use crate::raft::network::message::Call;
use crate::raft::{AppendRequest, SYNC_MAX};

/// How many calls may be in flight. Later entries wait in the log, and then share a call.
const CALLS_MAX: usize = 16;
/// How long a commit index waits for the next entries, which carry it too. Feeds and watches on followers wait as long.
const COMMIT_DELAY: Duration = Duration::from_millis(1);

type Response = Result<AppendResult<TypeConfig>, RpcError>;

struct Pipeline<'a, S> {
    network: &'a Network,
    /// `None` once openraft has no more requests.
    requests: Option<S>,
    /// The call that waits for space.
    next: Option<(Call, SentEntries)>,
    in_flight: VecDeque<(ReplyReceiver, SentEntries)>,
    /// A request with only the commit index, and when it is sent unless the next request replaces it.
    held: Option<(AppendRequest, Instant)>,
}

#[derive(Clone, Copy)]
struct SentEntries {
    previous: Option<LogId>,
    last: Option<LogId>,
    bytes: usize,
    /// Whether earlier entries were in flight when it was sent.
    is_pipelined: bool,
}

/// Sends the requests and yields their responses. Ends after the first one that is not a full success.
pub(super) fn pipeline<'a, S>(network: &'a Network, requests: S) -> BoxStream<'a, Response>
where
    S: Stream<Item = AppendRequest> + Send + Unpin + 'a,
{
    let pipeline = Pipeline { network, requests: Some(requests), next: None, in_flight: VecDeque::new(), held: None };
    Box::pin(stream::unfold(Some(pipeline), async |pipeline| {
        let mut pipeline = pipeline?;
        let (response, continues) = pipeline.next_response().await?;
        Some((response, continues.then_some(pipeline)))
    }))
}

impl<S: Stream<Item = AppendRequest> + Unpin> Pipeline<'_, S> {
    /// The next response, and whether the follower has accepted all of its request.
    async fn next_response(&mut self) -> Option<(Response, bool)> {
        loop {
            if let Err(error) = self.send_next() {
                return Some((Err(error), false));
            }
            let has_room = self.next.is_none() && self.in_flight.len() < CALLS_MAX;
            let due = self.held.as_ref().map(|(_, due)| *due).filter(|_| has_room);
            let (requests, oldest) = (self.requests.as_mut().filter(|_| has_room), self.in_flight.front_mut());
            tokio::select! {
                biased;
                Some(request) = async { Some(requests?.next().await) } => match request {
                    Some(request) => self.accept(request),
                    None => self.requests = None,
                },
                Some(response) = async { Some(response(self.network, oldest?).await) } => {
                    let (_, sent) = self.in_flight.pop_front()?;
                    let is_complete = matches!(response, Ok(Ok(last)) if last == sent.last);
                    // A later response says more than the one to a commit index.
                    if !is_complete || sent.has_entries() || self.in_flight.is_empty() {
                        return Some((response, is_complete));
                    }
                }
                Some(()) = OptionFuture::from(due.map(sleep_until)) => {
                    self.next = self.held.take().map(|(request, _)| self.call_for(request));
                }
                else => return None,
            }
        }
    }

    fn accept(&mut self, request: AppendRequest) {
        let due = self.held.take().map(|(_, due)| due);
        if request.entries.is_empty() && !self.network.is_commit_urgent() {
            self.held = Some((request, due.unwrap_or_else(|| Instant::now() + COMMIT_DELAY)));
        } else {
            self.next = Some(self.call_for(request));
        }
    }

    fn call_for(&self, request: AppendRequest) -> (Call, SentEntries) {
        self.network.note_commit(&request);
        let (previous, last) = (request.prev_log_id, request.last_log_id());
        let call = Call::Append(request);
        let sent = SentEntries { previous, last, bytes: call.size(), is_pipelined: false };
        (call, sent)
    }

    fn send_next(&mut self) -> Result<(), RpcError> {
        // A joiner must not execute the cluster's history, which ran with other versions of SQLite and the application.
        if self.next.as_ref().is_some_and(|(_, next)| next.has_entries() && next.previous.is_none()) {
            return Err(self.network.require_snapshot());
        }
        // openraft purges no entry that a stream has yet to send, so a slow follower would let the log grow without
        // bound. After an error, it purges them and sends a snapshot.
        if self
            .next
            .as_ref()
            .is_some_and(|(_, next)| next.has_entries() && self.network.is_due_for_purge(next.previous))
        {
            return if self.in_flight.is_empty() { Err(failed("the follower is too far behind")) } else { Ok(()) };
        }
        let is_pipelined = self.in_flight.iter().any(|(_, sent)| sent.has_entries());
        let bytes: usize = self.in_flight.iter().map(|(_, sent)| sent.bytes).sum();
        let fits = |next: &SentEntries| !is_pipelined || Route::of(bytes + next.bytes) == Route::Prompt;
        if let Some((call, sent)) = self.next.take_if(|(_, next)| fits(next)) {
            self.in_flight.push_back((self.network.start(call)?, SentEntries { is_pipelined, ..sent }));
        }
        Ok(())
    }
}

impl SentEntries {
    fn has_entries(&self) -> bool {
        self.previous != self.last
    }
}

async fn response(network: &Network, (reply, sent): &mut (ReplyReceiver, SentEntries)) -> Response {
    let reply = match Route::of(sent.bytes) {
        // openraft purges no entry that is in flight, so a follower whose disk hangs must fail.
        Route::Prompt => tokio::time::timeout(SYNC_MAX, reply).await.map_err(|_| failed("no response in time"))?,
        // The connection fails once the transfer has stalled.
        Route::Bulk => reply.await,
    };
    match appended(network.replied(reply)?, sent.previous, sent.last)? {
        // The follower has delayed the earlier entries. openraft would conclude that it has lost them.
        Err(AppendError::Conflict { .. }) if sent.is_pipelined => Err(failed("a call has overtaken an earlier one")),
        result => Ok(result),
    }
}

#[cfg(test)]
mod tests;
