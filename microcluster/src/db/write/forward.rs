//! Brings requests to the leader: runs them here if this member leads, and otherwise sends them to the leader. Sends a
//! request again, under the same id, if the leader changes or its answer is lost.

mod read_index_batch;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

use super::reserve::{NO_ROOM, may_use_reserve};
use super::sequencer::Sequencer;
use crate::db::entry::{
    Body, Error, NodeId, Outcome, Peer, QueryResult, Request, RequestId, Scope, Seen, Submission, SubmitError,
};
use crate::db::raft::{
    AtAddress, Attempt, Call, CallError, CallSlot, LeaderCall, NoAnswer, Peers, ReadIndex, Reply, Route, Status,
    call_leader,
};
use crate::db::state::{DiskRoom, NumberedWrite};
use read_index_batch::ReadIndexBatch;

/// How many requests of this member may be in flight. The sessions of the replicated state remember as many.
pub(crate) const IN_FLIGHT_MAX: usize = 4_096;
/// The largest request.
pub(crate) const REQUEST_BYTES_MAX: usize = 16 << 20;
/// The queue of the leader, or of the connection to it, is full.
const BUSY: Error = Error::Busy { detail: "too many calls wait for the leader" };

/// Brings requests to the leader.
pub(crate) struct Forwarder {
    origin: u64,
    sequence: AtomicU64,
    in_flight: Mutex<BTreeSet<u64>>,
    /// The highest log index of a request that this member has answered.
    answered: AtomicU64,
    sequencer: Sequencer,
    read_index: ReadIndex,
    peers: Arc<Peers>,
    read_index_batch: ReadIndexBatch,
    status: watch::Receiver<Status>,
    room: watch::Receiver<DiskRoom>,
    timeout: Duration,
}

/// The number of a request in flight, until it is dropped.
struct Ticket<'a> {
    forwarder: &'a Forwarder,
    sequence: u64,
}

/// Where the leader is.
enum Leader {
    Here(NodeId),
    There(NodeId, Peer),
}

impl Leader {
    fn of(status: &Status) -> Option<Leader> {
        if status.is_leader() {
            return Some(Leader::Here(status.node_id));
        }
        let id = status.leader.filter(|id| *id != status.node_id)?;
        Some(Leader::There(id, status.nodes.get(&id)?.clone()))
    }

    fn id(&self) -> NodeId {
        match self {
            Leader::Here(id) | Leader::There(id, _) => *id,
        }
    }
}

impl Forwarder {
    /// A forwarder with a new origin, and its task for the database to spawn.
    pub fn new(
        sequencer: Sequencer,
        read_index: ReadIndex,
        peers: Arc<Peers>,
        status: watch::Receiver<Status>,
        room: watch::Receiver<DiskRoom>,
        timeout: Duration,
        cancelled: CancellationToken,
    ) -> (Forwarder, impl Future<Output = ()> + Send) {
        let asking = read_index.clone();
        let (read_index_batch, task) = ReadIndexBatch::new(Arc::clone(&peers), move || asking.follower(), cancelled);
        let forwarder = Forwarder {
            origin: rand::random(),
            sequence: AtomicU64::new(0),
            in_flight: Mutex::new(BTreeSet::new()),
            answered: AtomicU64::new(0),
            sequencer,
            read_index,
            peers,
            read_index_batch,
            status,
            room,
            timeout,
        };
        (forwarder, task)
    }

    /// Has the request applied once, and returns its log index and its results.
    pub async fn submit(
        &self,
        scope: Scope,
        body: Body,
        closure: Option<Closure>,
    ) -> Result<(u64, Vec<QueryResult>), Error> {
        let (ticket, answered_below) = self.ticket()?;
        let (time_ms, seed, seen) = match closure {
            Some(closure) => (closure.time_ms, closure.seed, Some(closure.seen)),
            // The leader sets them.
            None => (0, 0, None),
        };
        let id = RequestId { origin: self.origin, sequence: ticket.sequence };
        let request = Request { id, answered_below, time_ms, seed, only_in_term: None, scope, body };
        self.send(Submission { request, seen, resent: false }).await
    }

    /// Has a write applied, unless a member has done so under the same number. Returns its first results.
    pub async fn submit_numbered(
        &self,
        scope: Scope,
        body: Body,
        write: NumberedWrite,
    ) -> Result<(u64, Vec<QueryResult>), Error> {
        let (id, answered_below) = (write.id(), write.answered_below());
        let request = Request { id, answered_below, time_ms: 0, seed: 0, only_in_term: None, scope, body };
        // Only the client knows whether this is the first attempt.
        self.send(Submission { request, seen: None, resent: true }).await
    }

    async fn send(&self, submission: Submission) -> Result<(u64, Vec<QueryResult>), Error> {
        let Submission { request, seen, .. } = &submission;
        let size = request.size();
        if size > REQUEST_BYTES_MAX {
            return Err(Error::TooLarge { what: "the request", size, limit: REQUEST_BYTES_MAX });
        }
        // Whether there is room for a log entry is for the leader to say.
        if *self.room.borrow() < DiskRoom::Enough && !may_use_reserve(request, DiskRoom::Reserve) {
            return Err(Error::NoRoom { message: NO_ROOM.to_owned() });
        }
        if seen.is_some() {
            // The leader compares log indices to see whether the closure has read the newest rows.
            self.compared().await?;
        }
        let answer = self.ask_leader(Submitting(submission)).await?;
        self.answered.fetch_max(answer.index, Ordering::AcqRel);
        match answer.outcome {
            Outcome::Done(results) => Ok((answer.index, results)),
            Outcome::Failed(failure) => Err(failure.into()),
        }
    }

    /// The highest log index of a request that this member has answered.
    pub fn answered_index(&self) -> u64 {
        self.answered.load(Ordering::Acquire)
    }

    /// The log index that a linearizable read must have seen, confirmed by a quorum after this call began.
    pub async fn read_index(&self) -> Result<u64, Error> {
        loop {
            self.compared().await?;
            let index = self.ask_leader(AskingIndex).await?;
            // The answer may come from a leader whose log has not been compared yet.
            if self.is_compared() {
                return Ok(index);
            }
        }
    }

    /// Waits until this member has compared its log with its leader's: before that, the same index can mean different
    /// entries. [`Error::NoQuorum`] after the request timeout.
    pub async fn compared(&self) -> Result<(), Error> {
        if self.is_compared() {
            return Ok(());
        }
        let mut status = self.status.clone();
        let compared = async {
            while !self.is_compared() {
                if status.borrow_and_update().is_shut_down() {
                    return Err(Error::ShuttingDown);
                }
                tokio::select! {
                    damage = self.read_index.compared() => if let Some(reason) = damage {
                        return Err(Error::NoQuorum { detail: format!("this member is being rebuilt: {reason}") });
                    },
                    changed = status.changed() => if changed.is_err() { return Err(Error::ShuttingDown) },
                }
            }
            Ok(())
        };
        let late = |_| Err(Error::NoQuorum { detail: "this member follows no leader".to_owned() });
        tokio::time::timeout(self.timeout, compared).await.unwrap_or_else(late)
    }

    fn is_compared(&self) -> bool {
        self.read_index.is_compared() || self.status.borrow().is_leader()
    }

    async fn ask_leader<A: Ask>(&self, ask: A) -> Result<A::Answer, Error> {
        let started = Instant::now();
        let deadline = started + self.timeout;
        match call_leader(Asking { forwarder: self, ask, deadline }, self.status.clone(), deadline).await {
            Ok(answer) => answer,
            Err(NoAnswer::Late { maybe_done: true, .. } | NoAnswer::ShutDown { maybe_done: true }) if A::CHANGES => {
                Err(Error::OutcomeUnknown { waited: started.elapsed() })
            }
            Err(NoAnswer::Late { error, .. }) => Err(error.unwrap_or_else(|| no_quorum("no leader is known"))),
            Err(NoAnswer::ShutDown { .. }) => Err(Error::ShuttingDown),
        }
    }

    /// Sets `is_sent` as soon as the leader may run the request.
    async fn ask_peer<A: Ask>(
        &self,
        ask: &A,
        id: NodeId,
        peer: &Peer,
        is_sent: &AtomicBool,
    ) -> Result<A::Answer, Failed> {
        match ask.there(self, id, peer, is_sent).await {
            Ok(reply) => match A::answer(reply) {
                Some(result) => result.map_err(Failed::from),
                None => {
                    Err(Failed::MaybeDone(no_quorum(format!("the leader {peer} gave an answer of the wrong kind"))))
                }
            },
            Err(error @ CallError::Broken { .. }) => Err(Failed::MaybeDone(no_quorum(error))),
            Err(error) => Err(Failed::NotDone(no_quorum(error))),
        }
    }

    /// Waits for a free slot in the queue to the leader.
    async fn slot(&self, leader: NodeId, peer: &Peer, route: Route) -> Result<CallSlot, CallError> {
        // A connection that ends before there is a slot has sent nothing.
        self.peers.slot(leader, &peer.address, route).await.map_err(|error| CallError::Unreachable {
            address: peer.address.clone(),
            reason: error.to_string().into(),
            found: AtAddress::NoMember,
        })
    }

    fn ticket(&self) -> Result<(Ticket<'_>, u64), Error> {
        let mut in_flight = self.in_flight.lock();
        let sequence = self.sequence.load(Ordering::Relaxed) + 1;
        let oldest = in_flight.first().copied().unwrap_or(sequence);
        if sequence - oldest >= IN_FLIGHT_MAX as u64 {
            return Err(Error::Busy { detail: "too many writes of this member wait for their answers" });
        }
        self.sequence.store(sequence, Ordering::Relaxed);
        in_flight.insert(sequence);
        Ok((Ticket { forwarder: self, sequence }, oldest))
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        self.forwarder.in_flight.lock().remove(&self.sequence);
    }
}

/// What an interactive transaction adds to its request.
pub(crate) struct Closure {
    pub time_ms: i64,
    pub seed: u64,
    pub seen: Seen,
}

/// A request at one leader after the other, under the same id.
struct Asking<'a, A> {
    forwarder: &'a Forwarder,
    ask: A,
    deadline: Instant,
}

impl<A: Ask> LeaderCall for Asking<'_, A> {
    type Leader = Leader;
    type Answer = Result<A::Answer, Error>;
    type Error = Error;

    const PAUSE: Duration = Duration::from_millis(20);

    fn leader(&self, status: &Status) -> Option<Leader> {
        Leader::of(status)
    }

    async fn attempt(
        &mut self,
        leader: Leader,
        status: &mut watch::Receiver<Status>,
        maybe_done: bool,
    ) -> Attempt<Self::Answer, Error> {
        if maybe_done {
            self.ask.again();
        }
        let Asking { forwarder, ask, deadline } = &*self;
        let (leader_id, is_sent) = (leader.id(), AtomicBool::new(false));
        let answer = async {
            match &leader {
                Leader::Here(_) => {
                    is_sent.store(true, Ordering::Relaxed);
                    ask.here(forwarder).await.map_err(Failed::from)
                }
                Leader::There(id, peer) => forwarder.ask_peer(ask, *id, peer, &is_sent).await,
            }
        };
        let unanswered = |error| {
            let is_sent = is_sent.load(Ordering::Relaxed);
            if is_sent { Attempt::MaybeDone { error, deadline: *deadline } } else { Attempt::NotDone(error) }
        };
        tokio::select! {
            result = timeout_at(*deadline, answer) => match result {
                Ok(Ok(answer)) => Attempt::Answered(Ok(answer)),
                // "Nothing was changed" is true for this attempt, but not for an earlier one that may have worked.
                Ok(Err(Failed::Refused(error))) if !maybe_done => Attempt::Answered(Err(error)),
                Ok(Err(Failed::Refused(error) | Failed::NotDone(error))) => Attempt::NotDone(error),
                Ok(Err(Failed::MaybeDone(error))) => Attempt::MaybeDone { error, deadline: *deadline },
                Err(_) if matches!(leader, Leader::Here(_)) => unanswered(no_quorum("too few voters answer")),
                Err(_) if is_sent.load(Ordering::Relaxed) => unanswered(no_quorum("the leader does not answer")),
                Err(_) => Attempt::NotDone(BUSY),
            },
            // The former leader may never answer. Its successor can get the same request, because the id stays the
            // same.
            () = leader_changed(status, leader_id) => unanswered(no_quorum("the leader has changed")),
        }
    }
}

/// Why an attempt got no answer.
enum Failed {
    /// The leader has not run the request.
    NotDone(Error),
    /// The leader may have run the request.
    MaybeDone(Error),
    /// The leader has not run the request, and no other attempt can help.
    Refused(Error),
}

impl From<SubmitError> for Failed {
    fn from(error: SubmitError) -> Self {
        match error {
            SubmitError::NotLeader { .. } | SubmitError::NoQuorum => Failed::NotDone(no_quorum(error)),
            SubmitError::Conflict => Failed::Refused(Error::Conflict { attempts: 1 }),
            SubmitError::Busy => Failed::Refused(BUSY),
            SubmitError::NoRoom => Failed::Refused(Error::NoRoom { message: error.to_string() }),
            SubmitError::Lost => Failed::MaybeDone(no_quorum(error)),
        }
    }
}

fn no_quorum(detail: impl ToString) -> Error {
    Error::NoQuorum { detail: detail.to_string() }
}

/// A request to the leader.
trait Ask {
    type Answer;
    /// Whether the request can change the database, so that a lost answer leaves its outcome unknown.
    const CHANGES: bool;
    /// Called before each attempt that may be a repetition.
    fn again(&mut self) {}
    async fn here(&self, forwarder: &Forwarder) -> Result<Self::Answer, SubmitError>;
    /// Sets `is_sent` as soon as the leader may run the request.
    async fn there(
        &self,
        forwarder: &Forwarder,
        leader: NodeId,
        peer: &Peer,
        is_sent: &AtomicBool,
    ) -> Result<Reply, CallError>;
    fn answer(reply: Reply) -> Option<Result<Self::Answer, SubmitError>>;
}

struct Submitting(Submission);

impl Ask for Submitting {
    type Answer = crate::db::entry::Answer;
    const CHANGES: bool = true;

    fn again(&mut self) {
        self.0.resent = true;
    }

    async fn here(&self, forwarder: &Forwarder) -> Result<Self::Answer, SubmitError> {
        forwarder.sequencer.submit(self.0.clone()).await
    }

    async fn there(
        &self,
        forwarder: &Forwarder,
        leader: NodeId,
        peer: &Peer,
        is_sent: &AtomicBool,
    ) -> Result<Reply, CallError> {
        let slot = forwarder.slot(leader, peer, Route::of(self.0.request.size())).await?;
        is_sent.store(true, Ordering::Relaxed);
        slot.call(Call::Submit(self.0.clone())).await
    }

    fn answer(reply: Reply) -> Option<Result<Self::Answer, SubmitError>> {
        match reply {
            Reply::Submit(result) => Some(result),
            _ => None,
        }
    }
}

struct AskingIndex;

impl Ask for AskingIndex {
    type Answer = u64;
    const CHANGES: bool = false;

    async fn here(&self, forwarder: &Forwarder) -> Result<u64, SubmitError> {
        forwarder.read_index.on_leader().await
    }

    async fn there(
        &self,
        forwarder: &Forwarder,
        leader: NodeId,
        peer: &Peer,
        is_sent: &AtomicBool,
    ) -> Result<Reply, CallError> {
        drop(forwarder.slot(leader, peer, Route::Prompt).await?);
        is_sent.store(true, Ordering::Relaxed);
        forwarder.read_index_batch.ask(leader, peer).await.map(Reply::ReadIndex)
    }

    fn answer(reply: Reply) -> Option<Result<u64, SubmitError>> {
        match reply {
            Reply::ReadIndex(result) => Some(result),
            _ => None,
        }
    }
}

async fn leader_changed(status: &mut watch::Receiver<Status>, leader_id: NodeId) {
    // An error means that the database is closed, which the status shows too.
    let _ = status
        .wait_for(|status| status.leader.is_some_and(|leader| leader != leader_id) || status.is_shut_down())
        .await;
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::io;
    use std::pin::Pin;

    use futures_util::StreamExt;
    use tokio::io::AsyncWriteExt;
    use tokio_util::codec::FramedRead;

    use super::*;
    use crate::db::entry::Vote;
    use crate::db::raft::network::testing;
    use crate::db::raft::{PeerConnector, PeerStream};
    use crate::db::tests::kit::{Cluster, peer};

    /// A leader that accepts a connection and then reads nothing.
    struct Stuck;

    impl PeerConnector for Stuck {
        fn connect(&self, _: String) -> Pin<Box<dyn Future<Output = io::Result<PeerStream>> + Send>> {
            let (ours, mut theirs) = tokio::io::duplex(64);
            tokio::spawn(async move {
                FramedRead::new(&mut theirs, testing::frames()).next().await.unwrap().unwrap();
                theirs.write_all(&testing::welcome()).await.unwrap();
                std::future::pending::<()>().await;
            });
            Box::pin(async move { Ok(Box::new(ours) as PeerStream) })
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_full_queue_to_the_leader_is_an_error_before_anything_is_sent() {
        let cluster = Cluster::new(1).await;
        let inner = &cluster.db(1).inner;
        let peers = Arc::new(Peers::new(Arc::new(Stuck), Arc::default()));
        let mut status = cluster.db(1).status();
        status.leader = Some(2);
        status.nodes.insert(2, peer(2));
        let (_sender, status) = watch::channel(status);
        let (sequencer, read_index) = (inner.service.sequencer.clone(), inner.consensus.read_index.clone());
        let (timeout, cancelled) = (Duration::from_millis(300), CancellationToken::new());
        let room = inner.shared.room.subscribe();
        let (forwarder, task) =
            Forwarder::new(sequencer, read_index, Arc::clone(&peers), status, room, timeout, cancelled);
        tokio::spawn(task);
        inner.consensus.leadership.agreed.send_replace(Some(Vote::new_committed(1, 2)));
        // More than fits into the connection.
        let write = || forwarder.submit(Scope::User, Body::Script("SELECT 1 ".repeat(100)), None);
        let error = write().await.unwrap_err();
        assert!(matches!(error, Error::OutcomeUnknown { .. }), "it was sent: {error:?}");
        let full = || peers.start(2, &peer(2).address, Call::Ping);
        let waiting: Vec<_> = std::iter::from_fn(|| full().ok()).collect();
        assert!(waiting.len() > 100, "{} calls wait", waiting.len());
        for error in [write().await.map(drop), forwarder.read_index().await.map(drop)].map(Result::unwrap_err) {
            assert!(matches!(error, Error::Busy { .. }), "{error:?}");
            assert_eq!(crate::error::Error::from(error).status().as_u16(), 503);
        }
    }
}
