//! Runs a call here if this member leads, and otherwise forwards it to the leader. Sends it again if the leader changes
//! or its response is lost.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::FutureExt;
use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};
use tokio::task::unconstrained;
use tokio::time::{Instant, sleep, sleep_until};

use super::Forwarder;
use crate::entry::{Error, LockCall, LockReply, NodeId, Peer, Submission, SubmitError, Terms, WriteResponse};
use crate::raft::{
    AtAddress, Attempt, Call, CallError, CallSlot, LeaderCall, NoResponse, Reply, Route, Status, call_leader,
    version_floor,
};

/// The queue of the leader, or of the connection to it, is full or too slow.
pub(in crate::write) const BUSY: Error = Error::Busy { detail: "too many writes are waiting for the write lock" };
/// A write is not resent after this many leaders have disconnected while they had it, because it may be the cause.
const LOST_LEADERS_MAX: usize = 2;
/// How often a call that is past its deadline checks that the leader still has a quorum.
const QUORUM_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// How often a read checks a full queue to the leader.
const SLOT_CHECK_INTERVAL: Duration = Duration::from_millis(2);

/// Where the leader is.
#[derive(Clone)]
pub(super) enum Leader {
    Here(NodeId),
    There(NodeId, Peer),
}

impl Leader {
    pub fn of(status: &Status) -> Option<Leader> {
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
    /// Makes a call to one leader after the other. Gives up at `deadline`, unless a leader with a quorum has the call.
    pub(super) async fn ask_leader<A: LeaderRequest>(
        &self,
        ask: &mut A,
        deadline: Instant,
    ) -> Result<A::Response, Error> {
        let (started, changes) = (ask.queued_at().unwrap_or_else(Instant::now), ask.changes());
        let asking = Retrying { forwarder: self, ask, deadline, is_extended: false, lost_leaders: BTreeSet::new() };
        match call_leader(asking, self.status.clone(), deadline).await {
            Ok(response) => response,
            Err(NoResponse::Late { maybe_done: true, .. } | NoResponse::ShutDown { maybe_done: true }) if changes => {
                Err(Error::OutcomeUnknown { waited: started.elapsed() })
            }
            Err(NoResponse::Late { error, .. }) => Err(error.unwrap_or_else(|| no_quorum("no leader is known"))),
            Err(NoResponse::ShutDown { .. }) => Err(Error::ShuttingDown),
        }
    }

    /// Makes one call about a lease to the leader that granted it. `None` if it fails.
    pub(super) async fn tell(&self, leader: &Leader, call: LockCall) -> Option<LockReply> {
        let call = Locking { call, patience: Duration::ZERO };
        let reported = tokio::time::timeout(self.sequencer.lease_time(), async {
            self.ask_once(&call, leader, &AtomicBool::new(false)).await
        });
        Some(reported.await.ok()?.ok()?.1)
    }

    /// Sets `is_sent` as soon as the leader may act on the call.
    async fn ask_once<A: LeaderRequest>(
        &self,
        ask: &A,
        leader: &Leader,
        is_sent: &AtomicBool,
    ) -> Result<A::Response, Failed> {
        let reply = match leader {
            Leader::Here(_) => {
                is_sent.store(true, Ordering::Relaxed);
                ask.run_locally(self).await
            }
            Leader::There(id, peer) => match ask.run_remotely(self, *id, peer, is_sent).await {
                Ok(reply) => reply,
                Err(error @ CallError::Broken { .. }) => return Err(Failed::Disconnected(no_quorum(error))),
                Err(error) => return Err(Failed::NotDone(no_quorum(error))),
            },
        };
        A::from_reply(leader, reply).ok_or_else(|| Failed::MaybeDone(wrong_reply()))?.map_err(|error| match error {
            SubmitError::NotLeader { .. } => Failed::NotLeader(no_quorum(error)),
            SubmitError::NoQuorum => Failed::NotDone(no_quorum(error)),
            SubmitError::Conflict => Failed::Rejected(Error::Conflict { attempts: 1 }),
            SubmitError::Busy | SubmitError::Overtaken => Failed::Rejected(self.busy()),
            SubmitError::NoRoom => Failed::Rejected(Error::NoRoom { message: error.to_string() }),
            SubmitError::Lost => Failed::MaybeDone(no_quorum(error)),
        })
    }

    /// Waits for a free slot in the queue to the leader.
    async fn slot(&self, leader: NodeId, peer: &Peer, route: Route) -> Result<CallSlot, CallError> {
        self.sequencer.note_call();
        // A connection that closes before there is a slot has sent nothing.
        self.peers.slot(leader, &peer.address, route).await.map_err(|error| CallError::Unreachable {
            address: peer.address.clone(),
            reason: error.to_string().into(),
            found: AtAddress::NoMember,
        })
    }

    /// Sends a write, or a call about the write lock.
    async fn call(&self, leader: NodeId, peer: &Peer, is_sent: &AtomicBool, call: Call) -> Result<Reply, CallError> {
        version_floor::check_leader(&self.shared, &self.peers, leader, peer).await?;
        let slot = self.slot(leader, peer, Route::of(call.size())).await?;
        is_sent.store(true, Ordering::Relaxed);
        slot.call(call).await
    }
}

/// A call to one leader after the other, with the same request ids.
struct Retrying<'a, A> {
    forwarder: &'a Forwarder,
    ask: &'a mut A,
    deadline: Instant,
    /// Whether the deadline has been renewed after a long wait in a leader's queue.
    is_extended: bool,
    lost_leaders: BTreeSet<NodeId>,
}

impl<A: LeaderRequest> LeaderCall for Retrying<'_, A> {
    type Leader = Leader;
    type Response = Result<A::Response, Error>;
    type Error = Error;

    const PAUSE: Duration = Duration::from_millis(20);

    fn leader(&self, status: &Status) -> Option<Leader> {
        Leader::of(status)
    }

    fn first_leader(&self) -> Option<Leader> {
        self.ask.queued_at().map(|_| Leader::Here(self.forwarder.consensus().node_id))
    }

    fn deadline(&self) -> Option<Instant> {
        Some(self.deadline)
    }

    async fn attempt(
        &mut self,
        leader: Leader,
        status: &mut watch::Receiver<Status>,
        maybe_done: bool,
    ) -> Attempt<Self::Response, Error> {
        if maybe_done {
            self.ask.again();
        }
        let (started, is_sent) = (self.ask.queued_at().unwrap_or_else(Instant::now), AtomicBool::new(false));
        let unanswered = |error| match is_sent.load(Ordering::Relaxed) {
            true => Failed::MaybeDone(error),
            false => Failed::NotDone(error),
        };
        let (failed, is_failover) = tokio::select! {
            biased;
            response = self.forwarder.ask_once(&*self.ask, &leader, &is_sent) => match response {
                Ok(response) => return Attempt::Responded(Ok(response)),
                Err(failed) => {
                    let is_failover = !matches!(failed, Failed::NotDone(_) | Failed::Rejected(_));
                    (failed, is_failover)
                }
            },
            () = self.overdue(&is_sent) => (unanswered(match leader {
                Leader::Here(_) => no_quorum("too few voters respond"),
                Leader::There(..) if is_sent.load(Ordering::Relaxed) => no_quorum("the leader does not respond"),
                Leader::There(..) => BUSY,
            }), false),
            // The former leader may never respond.
            () = leader_changed(status, leader.id()) => (unanswered(no_quorum("the leader has changed")), true),
        };
        let timeout = self.forwarder.timeout;
        // The time in the queue of a working leader does not count against the failover.
        if is_failover && !self.is_extended && !self.ask.patience().is_zero() && started.elapsed() > timeout / 2 {
            (self.deadline, self.is_extended) = (Instant::now() + timeout, true);
        }
        let deadline = self.deadline;
        match failed {
            // "Nothing was changed" is true for this attempt, but not for an earlier one that may have worked.
            Failed::Rejected(error) if !maybe_done || !self.ask.changes() => Attempt::Responded(Err(error)),
            Failed::Disconnected(error) => {
                self.lost_leaders.insert(leader.id());
                let is_suspect = self.lost_leaders.len() >= LOST_LEADERS_MAX && self.ask.is_unexecuted();
                Attempt::MaybeDone { error, deadline: if is_suspect { Instant::now() } else { deadline } }
            }
            Failed::MaybeDone(error) => Attempt::MaybeDone { error, deadline },
            Failed::Rejected(error) | Failed::NotDone(error) | Failed::NotLeader(error) => Attempt::NotDone(error),
        }
    }
}

impl<A: LeaderRequest> Retrying<'_, A> {
    /// Returns at the deadline. If a leader with a quorum has the call, that leader enforces the call's own timeouts,
    /// so this waits for as long as those allow.
    async fn overdue(&self, is_sent: &AtomicBool) {
        sleep_until(self.deadline).await;
        let latest = self.deadline + self.ask.patience();
        while Instant::now() < latest && is_sent.load(Ordering::Relaxed) && self.forwarder.status.borrow().has_quorum {
            sleep(QUORUM_CHECK_INTERVAL).await;
        }
    }
}

/// Why an attempt got no response.
enum Failed {
    /// The leader has not acted on the call.
    NotDone(Error),
    /// The same, because another member leads.
    NotLeader(Error),
    /// The same, and no other attempt can help.
    Rejected(Error),
    /// The leader may have acted on the call.
    MaybeDone(Error),
    /// The same, and its connection has closed.
    Disconnected(Error),
}

fn no_quorum(detail: impl ToString) -> Error {
    Error::NoQuorum { detail: detail.to_string() }
}

pub(super) fn wrong_reply() -> Error {
    no_quorum("the leader sent a response of the wrong kind")
}

async fn leader_changed(status: &mut watch::Receiver<Status>, leader_id: NodeId) {
    // An error means that the database is closed, which the status shows too.
    let _ = status
        .wait_for(|status| status.leader.is_some_and(|leader| leader != leader_id) || status.is_shut_down())
        .await;
}

/// A call to the leader.
pub(super) trait LeaderRequest {
    type Response;
    /// Whether the call can change the database, so that a lost response leaves its outcome unknown.
    fn changes(&self) -> bool;
    /// Whether it contains SQL that no member has run yet.
    fn is_unexecuted(&self) -> bool {
        false
    }
    /// How long a working leader may take, beyond the time for replication.
    fn patience(&self) -> Duration {
        Duration::ZERO
    }
    /// When this member's own sequencer got the call, if the next attempt only has to wait for that response.
    fn queued_at(&self) -> Option<Instant> {
        None
    }
    /// Called before each attempt that may be a repetition.
    fn again(&mut self) {}
    async fn run_locally(&self, forwarder: &Forwarder) -> Reply;
    /// Sets `is_sent` as soon as the leader may act on the call.
    async fn run_remotely(
        &self,
        forwarder: &Forwarder,
        leader: NodeId,
        peer: &Peer,
        is_sent: &AtomicBool,
    ) -> Result<Reply, CallError>;
    fn from_reply(leader: &Leader, reply: Reply) -> Option<Result<Self::Response, SubmitError>>;
}

/// A plain write.
pub(super) struct Submitting {
    pub submission: Submission,
    pub terms: Terms,
    pub queued: Mutex<Option<Queued>>,
}

/// A first attempt that the caller has started at this member's own sequencer.
pub(super) struct Queued {
    pub at: Instant,
    pub response: oneshot::Receiver<Result<WriteResponse, SubmitError>>,
}

impl LeaderRequest for Submitting {
    /// `None` if the write needs a new id. No leader says so of a resent write, so it is in no log.
    type Response = Option<WriteResponse>;

    fn changes(&self) -> bool {
        true
    }

    fn is_unexecuted(&self) -> bool {
        true
    }

    fn patience(&self) -> Duration {
        // The leader runs some writes a second time when it applies them.
        self.terms.queue + self.terms.execution * 2
    }

    fn queued_at(&self) -> Option<Instant> {
        self.queued.lock().as_ref().map(|queued| queued.at)
    }

    fn again(&mut self) {
        self.submission.resent = true;
        *self.queued.get_mut() = None;
    }

    async fn run_locally(&self, forwarder: &Forwarder) -> Reply {
        let queued = self.queued.lock().take();
        Reply::Submit(match queued {
            Some(queued) => queued.response.await.unwrap_or(Err(SubmitError::Lost)),
            None => forwarder.sequencer.submit(self.submission.clone(), self.terms.clone()).await,
        })
    }

    async fn run_remotely(
        &self,
        forwarder: &Forwarder,
        leader: NodeId,
        peer: &Peer,
        is_sent: &AtomicBool,
    ) -> Result<Reply, CallError> {
        let call = Call::Write(self.submission.clone(), self.terms.clone());
        forwarder.call(leader, peer, is_sent, call).await
    }

    fn from_reply(_: &Leader, reply: Reply) -> Option<Result<Self::Response, SubmitError>> {
        match reply {
            Reply::Submit(Err(SubmitError::Overtaken)) => Some(Ok(None)),
            Reply::Submit(result) => Some(result.map(Some)),
            _ => None,
        }
    }
}

/// A call about the write lock.
pub(super) struct Locking {
    pub call: LockCall,
    pub patience: Duration,
}

impl LeaderRequest for Locking {
    type Response = (Leader, LockReply);

    fn changes(&self) -> bool {
        matches!(&self.call, LockCall::Commit(group) | LockCall::Flush(group) if !group.requests.is_empty())
    }

    fn patience(&self) -> Duration {
        self.patience
    }

    fn again(&mut self) {
        // A late first copy must not find the lease, so a resent flush gives it up.
        if let LockCall::Flush(group) = &self.call {
            self.call = LockCall::Commit(group.clone());
        }
        if let LockCall::Commit(group) = &mut self.call {
            group.resent = true;
        }
    }

    async fn run_locally(&self, forwarder: &Forwarder) -> Reply {
        Reply::Lock(forwarder.sequencer.lock(self.call.clone(), None).await)
    }

    async fn run_remotely(
        &self,
        forwarder: &Forwarder,
        leader: NodeId,
        peer: &Peer,
        is_sent: &AtomicBool,
    ) -> Result<Reply, CallError> {
        forwarder.call(leader, peer, is_sent, Call::Lock(self.call.clone())).await
    }

    fn from_reply(leader: &Leader, reply: Reply) -> Option<Result<Self::Response, SubmitError>> {
        if let Reply::Lock(result) = reply { Some(result.map(|reply| (leader.clone(), reply))) } else { None }
    }
}

/// The read index.
pub(super) struct ReadingIndex;

impl LeaderRequest for ReadingIndex {
    type Response = u64;

    fn changes(&self) -> bool {
        false
    }

    async fn run_locally(&self, forwarder: &Forwarder) -> Reply {
        Reply::ReadIndex(forwarder.read_index.on_leader().await)
    }

    async fn run_remotely(
        &self,
        forwarder: &Forwarder,
        leader: NodeId,
        peer: &Peer,
        is_sent: &AtomicBool,
    ) -> Result<Reply, CallError> {
        // A read runs in its caller's task. If it queued for a slot, it would keep that while the caller does not poll.
        while unconstrained(forwarder.slot(leader, peer, Route::Prompt)).now_or_never().transpose()?.is_none() {
            sleep(SLOT_CHECK_INTERVAL).await;
        }
        is_sent.store(true, Ordering::Relaxed);
        forwarder.read_index_batch.ask(leader, peer).await.map(Reply::ReadIndex)
    }

    fn from_reply(_: &Leader, reply: Reply) -> Option<Result<u64, SubmitError>> {
        if let Reply::ReadIndex(result) = reply { Some(result) } else { None }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::sync::Arc;

    use tokio_util::sync::CancellationToken;

    use super::*;
    use crate::harness::{Cluster, DEADLINE};
    use crate::tests::virtual_time;

    /// A write that waits in the first leader's queue until it is past its deadline.
    struct SlowWrite {
        first: SubmitError,
        later: Result<u64, SubmitError>,
        has_waited: AtomicBool,
    }

    impl LeaderRequest for SlowWrite {
        type Response = u64;

        fn changes(&self) -> bool {
            true
        }

        fn patience(&self) -> Duration {
            DEADLINE
        }

        async fn run_locally(&self, forwarder: &Forwarder) -> Reply {
            if self.has_waited.swap(true, Ordering::Relaxed) {
                return Reply::ReadIndex(self.later.clone());
            }
            sleep(forwarder.timeout).await;
            Reply::ReadIndex(Err(self.first.clone()))
        }

        async fn run_remotely(
            &self,
            forwarder: &Forwarder,
            _: NodeId,
            _: &Peer,
            _: &AtomicBool,
        ) -> Result<Reply, CallError> {
            Ok(self.run_locally(forwarder).await)
        }

        fn from_reply(leader: &Leader, reply: Reply) -> Option<Result<u64, SubmitError>> {
            ReadingIndex::from_reply(leader, reply)
        }
    }

    #[test]
    fn a_write_that_has_waited_long_gets_the_response_of_the_next_leader() {
        virtual_time::run(async || {
            let cluster = Cluster::new(1).await;
            let db = cluster.db(1);
            let (_sender, status) = watch::channel(db.status());
            let forwarder = Forwarder::new(
                db.inner.service.sequencer.clone(),
                Arc::clone(&db.inner.consensus.peers),
                status,
                Arc::clone(&db.inner.shared),
                Duration::from_secs(2),
                db.inner.own_tasks.clone(),
                CancellationToken::new(),
            );
            let lost = &mut SlowWrite { first: SubmitError::Lost, later: Ok(7), has_waited: AtomicBool::new(false) };
            let first = SubmitError::NotLeader { leader: None };
            let rejected =
                &mut SlowWrite { first, later: Err(SubmitError::NoRoom), has_waited: AtomicBool::new(false) };
            let deadline = Instant::now();
            let (lost, rejected) =
                tokio::join!(forwarder.ask_leader(lost, deadline), forwarder.ask_leader(rejected, deadline));
            assert_matches!(lost, Ok(7));
            assert_matches!(rejected, Err(Error::NoRoom { .. }), "no leader has logged it: {rejected:?}");
        });
    }
}
