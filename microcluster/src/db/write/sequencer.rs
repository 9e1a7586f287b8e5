//! The leader's sequencer. It puts the waiting requests into one log entry, and accepts an interactive transaction only
//! if no request sequenced since its snapshot writes to a table that it has touched.
//!
//! The check covers one term: it looks at the batches that this sequencer has proposed in the present term, and treats
//! all earlier entries as writes to every table. The request carries the term, and apply refuses it in another one. So
//! the check stays valid under a later leader.

mod analysis;
mod history;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;

use super::reserve::may_use_reserve;
use crate::db::entry::{Answer, Batch, Request, RequestId, Seen, Submission, SubmitError};
use crate::db::raft::{Consensus, GroupCommit, Status};
use crate::db::state::{AnswerSender, DiskRoom, Landed, Shared};
use analysis::writes_touched;
use history::History;

/// How many requests may wait to be sequenced.
const QUEUE_MAX: usize = 4_096;
/// How many bytes of requests may wait or be in flight.
const BYTES_MAX: usize = 64 << 20;
/// How many requests one log entry holds at most.
const BATCH_REQUESTS_MAX: usize = 512;
/// How many bytes of requests one log entry holds at most, unless one alone is larger.
const BATCH_BYTES_MAX: usize = 1 << 20;
/// How many entries may be in flight at once.
const BATCHES_IN_FLIGHT_MAX: usize = 3;
/// How long to wait for an entry in flight before the next one follows. The next one collects requests meanwhile, which
/// makes fewer entries and less work for each request. With far members or a slow disk, several are in flight.
const PACE: Duration = Duration::from_millis(10);

/// A handle on the sequencer's task.
#[derive(Clone)]
pub(crate) struct Sequencer {
    queue: mpsc::Sender<Queued>,
    consensus: Arc<Consensus>,
    room: watch::Receiver<DiskRoom>,
    /// How many more bytes of requests may wait or be in flight.
    bytes: Arc<Semaphore>,
}

impl Sequencer {
    /// The handle, and its task for the database to spawn.
    pub fn new(
        consensus: Arc<Consensus>,
        shared: Arc<Shared>,
        cancelled: CancellationToken,
    ) -> (Sequencer, impl Future<Output = ()> + Send) {
        let (queue, receiver) = mpsc::channel(QUEUE_MAX);
        let room = shared.room.subscribe();
        let task = Task { consensus: Arc::clone(&consensus), shared, history: History::default(), deferred: None };
        (
            Sequencer { queue, consensus, room, bytes: Arc::new(Semaphore::new(BYTES_MAX)) },
            task.run(receiver, cancelled),
        )
    }

    /// Sequences the request and waits until this member has applied it. Bound it with a timeout.
    pub async fn submit(&self, submission: Submission) -> Result<Answer, SubmitError> {
        {
            let status = self.consensus.status_watch.borrow();
            if !status.is_leader() || self.consensus.leadership.handing_over.load(Ordering::Acquire) {
                return Err(SubmitError::NotLeader { leader: None });
            }
            if !status.has_quorum {
                return Err(SubmitError::NoQuorum);
            }
        }
        let room = *self.room.borrow();
        if room < DiskRoom::Enough && !may_use_reserve(&submission.request, room) {
            return Err(SubmitError::NoRoom);
        }
        let bytes = u32::try_from(submission.request.size()).unwrap_or(u32::MAX);
        // Held until the request is applied, even if the caller stops waiting.
        let waiting = Arc::clone(&self.bytes).try_acquire_many_owned(bytes).map_err(|_| SubmitError::Busy)?;
        let (answer, receiver) = oneshot::channel();
        self.queue.try_send((submission, answer, waiting)).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => SubmitError::Busy,
            mpsc::error::TrySendError::Closed(_) => SubmitError::NotLeader { leader: None },
        })?;
        receiver.await.unwrap_or(Err(SubmitError::Lost))
    }
}

/// A waiting request, its answer's sender, and its share of the bytes.
type Queued = (Submission, AnswerSender, OwnedSemaphorePermit);

async fn next(deferred: &mut Option<Queued>, queue: &mut mpsc::Receiver<Queued>) -> Option<Queued> {
    match deferred.take() {
        Some(queued) => Some(queued),
        None => queue.recv().await,
    }
}

async fn leads_no_longer(status: &mut watch::Receiver<Status>) {
    // An error means that the database is closed, which ends this task too.
    let _ = status.wait_for(|status| !status.is_leader()).await;
}

struct Task {
    consensus: Arc<Consensus>,
    shared: Arc<Shared>,
    history: History,
    /// A request from the queue for the next entry.
    deferred: Option<Queued>,
}

/// A batch that Raft has got.
struct Proposed {
    ids: Vec<RequestId>,
    landed: Arc<Landed>,
    /// Whether no more requests would have fitted.
    is_full: bool,
    /// Their share of the bytes.
    _waiting: Vec<OwnedSemaphorePermit>,
}

impl Task {
    async fn run(mut self, mut queue: mpsc::Receiver<Queued>, cancelled: CancellationToken) {
        let mut in_flight = FuturesUnordered::new();
        let mut group_commit = GroupCommit::new();
        let mut status = self.consensus.status_watch.clone();
        // Restarts with each entry.
        let mut pace = std::pin::pin!(tokio::time::sleep(Duration::ZERO));
        loop {
            // Read once, because it can change.
            let is_paced = pace.is_elapsed();
            let may_follow = in_flight.is_empty() || (is_paced && in_flight.len() < BATCHES_IN_FLIGHT_MAX);
            tokio::select! {
                biased;
                () = cancelled.cancelled() => break,
                Some(requests) = in_flight.next(), if !in_flight.is_empty() => {
                    group_commit.done(BATCH_REQUESTS_MAX.min(requests + queue.len()), Instant::now());
                }
                // openraft does not answer for entries that another leader's snapshot has replaced. The callers send
                // the same requests again.
                () = leads_no_longer(&mut status), if !in_flight.is_empty() => {
                    in_flight.clear();
                    self.shared.waiters.close();
                    self.history = History::default();
                }
                () = pace.as_mut(), if !in_flight.is_empty() && !is_paced => {}
                Some(first) = next(&mut self.deferred, &mut queue), if may_follow => {
                    if in_flight.is_empty() && !first.0.request.body.is_alone() {
                        group_commit.wait(|| queue.len() + 1).await;
                    }
                    if let Some((proposed, result)) = self.propose(first, &mut queue).await {
                        pace.as_mut().reset(tokio::time::Instant::now() + PACE);
                        group_commit.sent();
                        let shared = Arc::clone(&self.shared);
                        in_flight.push(async move {
                            // The whole struct, because its drop gives the bytes back.
                            let proposed = proposed;
                            // After a full batch, more requests are ready, so the next one need not wait.
                            let requests: usize = if proposed.is_full { 0 } else { proposed.ids.len() };
                            // The writer thread has answered the callers when it applied the batch.
                            if let Some(index) = result.await {
                                proposed.landed.at(index);
                                return requests;
                            }
                            proposed.landed.nowhere();
                            shared.waiters.fail(&proposed.ids, &proposed.landed, &SubmitError::Lost);
                            requests
                        });
                    }
                }
            }
        }
        // The callers get an error that leaves the outcome open.
        self.shared.waiters.close();
    }

    /// Puts `first` and the requests behind it into one entry for Raft.
    async fn propose(
        &mut self,
        first: Queued,
        queue: &mut mpsc::Receiver<Queued>,
    ) -> Option<(Proposed, impl Future<Output = Option<u64>> + use<>)> {
        let landed = Arc::new(Landed::default());
        let mut requests = Vec::new();
        let mut ids = Vec::new();
        let mut permits = Vec::new();
        let mut bytes = 0;
        let mut next = Some(first);
        while let Some((submission, answer, permit)) = next {
            let Submission { mut request, seen, resent } = submission;
            if let Some(seen) = seen {
                match self.validate(&seen, &requests).await {
                    Ok(term) => request.only_in_term = Some(term),
                    // The request may conflict with its own first copy. No leader has term 0, so apply returns the
                    // first outcome if there is one, or records a conflict, which also stops a copy that arrives later.
                    Err(SubmitError::Conflict) if resent => request.only_in_term = Some(0),
                    Err(error) => {
                        let _ = answer.send(Err(error));
                        next = queue.try_recv().ok();
                        continue;
                    }
                }
            }
            if request.only_in_term.is_none() {
                (request.time_ms, request.seed) = (self.shared.clock.now_ms(), rand::random());
            }
            bytes += request.size();
            ids.push(request.id);
            permits.push(permit);
            self.shared.waiters.register(request.id, answer, Arc::clone(&landed), resent);
            requests.push(request);
            let is_alone = requests.last().is_some_and(|request| request.body.is_alone());
            next = if requests.len() < BATCH_REQUESTS_MAX && bytes < BATCH_BYTES_MAX && !is_alone {
                queue.try_recv().ok()
            } else {
                None
            };
            // A mark or a restore has its own entry, the next one.
            if next.as_ref().is_some_and(|(submission, ..)| submission.request.body.is_alone()) {
                self.deferred = next.take();
            }
        }
        if requests.is_empty() {
            return None;
        }
        let is_full = requests.len() >= BATCH_REQUESTS_MAX || bytes >= BATCH_BYTES_MAX;
        let proposed = Proposed { ids, landed, is_full, _waiting: permits };
        let batch = Batch { requests };
        let sent = match batch.encode() {
            Ok(command) => self.consensus.propose(command).await,
            Err(error) => {
                tracing::error!(%error, "a batch of requests could not be encoded");
                None
            }
        };
        match sent {
            Some(result) => {
                self.history.note(batch.requests, Arc::clone(&proposed.landed));
                Some((proposed, result))
            }
            None => {
                self.shared.waiters.fail(&proposed.ids, &proposed.landed, &SubmitError::NotLeader { leader: None });
                None
            }
        }
    }

    /// Checks that an interactive transaction may follow all sequenced requests. Returns the term in which that is
    /// valid.
    async fn validate(&mut self, seen: &Seen, before_it: &[Request]) -> Result<u64, SubmitError> {
        let term = self.consensus.term();
        if self.history.term() != Some(term) {
            let position = self.consensus.term_and_last_index().await;
            let (term, last_index) = position.ok_or(SubmitError::NotLeader { leader: None })?;
            self.history.begin(term, last_index);
        }
        if *self.shared.applied.borrow() < seen.index {
            // The tables that a statement writes depend on the schema, which may be older here than the transaction's.
            return Err(SubmitError::Conflict);
        }
        let term = self.history.term().unwrap_or(term);
        let writes = |request: &Request| writes_touched(&self.shared.readers, request, &seen.touched);
        if self.history.conflicts(seen.index, writes) || before_it.iter().any(writes) {
            return Err(SubmitError::Conflict);
        }
        Ok(term)
    }
}
