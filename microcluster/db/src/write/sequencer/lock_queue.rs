//! The queue for the write lock, and the current lease.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedSemaphorePermit, mpsc, oneshot};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::NOT_LEADER;
use crate::entry::{Claimant, Failure, LockReply, Request, RequestId, Submission, SubmitError, Terms};
use crate::state::activity::has_tag;
use crate::state::{Candidate, ReservedExecution, ResponseSender};
use crate::write::IN_FLIGHT_MAX;
use crate::write::durations::{ANTICIPATION, LONG_TURN};
use crate::write::fairness::{Ledger, Rank};

/// How many plain writes may wait, and how many members.
const WAITING_MAX: usize = 4_096;
/// How many plain writes one log entry holds at most.
pub(super) const BATCH_REQUESTS_MAX: usize = 512;
/// How many bytes of plain writes one log entry holds at most, plus the last one.
const BATCH_BYTES_MAX: usize = 1 << 20;
/// How far the ids of a member may advance past that of a waiting write.
const OVERTAKEN_MAX: u64 = IN_FLIGHT_MAX as u64 / 4;

#[derive(Default)]
pub(super) struct Queue {
    state: Mutex<Contenders>,
    pushed: Notify,
    /// The number of waiting writes has reached `Contenders::expected_writes`.
    gathered: Notify,
}

#[derive(Default)]
struct Contenders {
    members: VecDeque<Member>,
    /// The plain writes. They share one place in the queue.
    writes: VecDeque<QueuedWrite>,
    /// When their last turn ended, and they went to the back of the queue.
    writes_served_at: Option<Instant>,
    expected_writes: usize,
    ledger: Ledger,
    lease: Option<Lease>,
    /// The next turn, while the sequencer is idle.
    offer: Option<ReservedExecution>,
    /// The write that has taken that turn.
    started: Option<QueuedWrite>,
    is_closed: bool,
}

/// A place in the queue.
pub(super) enum Turn {
    Writes,
    Member(Member),
}

/// A plain write that waits.
pub(super) struct QueuedWrite {
    pub submission: Submission,
    pub terms: Terms,
    /// `None` once the writer thread has it.
    responder: Option<ResponseSender>,
    pub queued_at: Instant,
    /// Its share of the bytes that may wait, unless it is small.
    _permit: Option<OwnedSemaphorePermit>,
}

/// A member that waits for the lock.
pub(super) struct Member {
    pub grant: oneshot::Sender<Result<LockReply, SubmitError>>,
    origin: u64,
    pub claimants: Vec<Claimant>,
    /// Cancelled when its connection closes. `None` for the leader itself.
    pub closed: Option<CancellationToken>,
    queued_at: Instant,
    timeout: Duration,
}

/// The right of one member to make the next entries.
#[derive(Clone)]
pub(super) struct Lease {
    pub id: u64,
    pub term: u64,
    pub renewed_at: Instant,
    /// Takes those entries. Dropping it releases the lock.
    pub groups: mpsc::Sender<GroupProposal>,
}

/// The transactions of the lease holder, and their callers.
pub(super) struct GroupProposal {
    pub requests: Vec<Request>,
    pub responders: Vec<ResponseSender>,
    pub is_isolated: bool,
}

impl Queue {
    /// Queues a write, or starts it if a turn is on offer. `now` returns the current term and the cluster's time.
    pub fn push_write(&self, mut write: QueuedWrite, now: impl FnOnce() -> (u64, i64)) {
        let mut state = self.state.lock();
        if let Err(error) = state.check_space(state.writes.len()) {
            return write.fail(error);
        }
        if state.offer.is_some()
            && state.may_start(&write)
            && let (term, time_ms) = now()
            && let Some(execution) = state.offer.take_if(|offer| offer.term() == term)
        {
            write.stamp(time_ms);
            let candidate = write.take_candidate();
            state.started = Some(write);
            drop(state);
            return execution.start(candidate);
        }
        state.writes.push_back(write);
        let is_gathered = state.writes.len() == state.expected_writes;
        drop(state);
        if is_gathered {
            self.gathered.notify_one();
        }
        self.pushed.notify_one();
    }

    pub fn push_member(
        &self,
        origin: u64,
        claimants: Vec<Claimant>,
        timeout: Duration,
        closed: Option<CancellationToken>,
    ) -> Result<oneshot::Receiver<Result<LockReply, SubmitError>>, SubmitError> {
        let (grant, receiver) = oneshot::channel();
        let mut state = self.state.lock();
        state.check_space(state.members.len())?;
        state.members.push_back(Member { grant, origin, claimants, closed, queued_at: Instant::now(), timeout });
        self.pushed.notify_one();
        Ok(receiver)
    }

    /// Replaces the claimants of a waiting member.
    pub fn amend(&self, origin: u64, claimants: &[Claimant]) {
        for member in self.state.lock().members.iter_mut().filter(|member| member.origin == origin) {
            member.claimants = claimants.to_vec();
        }
        self.pushed.notify_one();
    }

    /// Notes how long these claimants have just held the lock.
    pub fn charge(&self, usage: &[(Claimant, Duration)]) {
        let (mut state, now) = (self.state.lock(), Instant::now());
        usage.iter().for_each(|(claimant, time)| state.ledger.charge(*claimant, *time, now));
    }

    /// Those of `claimants` that yield, and for how much longer.
    pub fn yielding(&self, claimants: &[Claimant]) -> Vec<(Claimant, Duration)> {
        let (state, now) = (self.state.lock(), Instant::now());
        let remaining = claimants.iter().map(|claimant| (*claimant, state.ledger.remaining(*claimant, now)));
        remaining.filter(|(_, time)| !time.is_zero()).collect()
    }

    /// Waits until the next turn may start.
    pub async fn wait(&self) {
        let deadline = Instant::now() + ANTICIPATION;
        loop {
            let now = Instant::now();
            let first = self.state.lock().first(now);
            match first {
                None => self.pushed.notified().await,
                Some((rank, _)) if rank.due_at - now <= LONG_TURN || now >= deadline => return,
                Some(_) => drop(tokio::time::timeout_at(deadline, self.pushed.notified()).await),
            }
        }
    }

    /// Waits until `count` plain writes are waiting. Only the last of them wakes the caller.
    pub async fn gather_writes(&self, count: usize) {
        self.state.lock().expected_writes = count;
        while self.waiting_writes() < count {
            self.gathered.notified().await;
        }
    }

    /// Lets the next plain write start its own turn, if nothing else is waiting then.
    pub fn offer_turn(&self, execution: ReservedExecution) {
        let mut state = self.state.lock();
        assert!(state.lease.is_none(), "no turn is on offer while a member holds the write lock");
        debug_assert!(state.started.is_none(), "the last turn has ended");
        state.offer = Some(execution);
    }

    /// Withdraws the offer. Returns the write that has taken it, if there is one.
    pub fn end_offer(&self) -> Option<QueuedWrite> {
        let mut state = self.state.lock();
        state.offer = None;
        state.started.take()
    }

    /// Starts the next turn. [`Turn::Writes`] lasts until [`Queue::end_writes_turn`].
    pub fn next_turn(&self) -> Option<Turn> {
        let mut state = self.state.lock();
        debug_assert!(state.lease.is_none(), "a turn starts after the last lease has ended");
        debug_assert!(state.offer.is_none() && state.started.is_none(), "one turn runs at a time");
        match state.first(Instant::now())?.1 {
            Some(position) => state.members.remove(position).map(Turn::Member),
            None => Some(Turn::Writes),
        }
    }

    pub fn waiting_writes(&self) -> usize {
        self.state.lock().writes.len()
    }

    /// Takes the plain writes for one entry. A mark or a restore has an entry of its own.
    pub fn take_writes(&self) -> VecDeque<QueuedWrite> {
        let mut state = self.state.lock();
        assert!(state.lease.is_none(), "plain writes wait while a member holds the write lock");
        let state = &mut *state;
        state.ledger.sort(&mut state.writes, |write| (write.claimant(), write.queued_at));
        let first = state.writes.front().map(QueuedWrite::claimant).unwrap_or_default();
        let is_alone = |write: &QueuedWrite| write.submission.request.write.body.is_alone();
        let mut bytes = 0;
        let fits = |write: &&QueuedWrite| {
            let has_space = bytes < BATCH_BYTES_MAX;
            bytes += write.submission.request.size();
            has_space && !is_alone(write) && state.ledger.may_follow(first, write.claimant())
        };
        let count =
            state.writes.iter().take(BATCH_REQUESTS_MAX).take_while(fits).count().max(1).min(state.writes.len());
        state.writes.drain(..count).collect()
    }

    /// Returns writes that have not been executed to the front.
    pub fn put_back(&self, writes: VecDeque<QueuedWrite>) {
        if !writes.is_empty() {
            let mut state = self.state.lock();
            writes.into_iter().rev().for_each(|write| state.writes.push_front(write));
        }
    }

    /// Sends the remaining plain writes to the back of the queue.
    pub fn end_writes_turn(&self) {
        self.state.lock().writes_served_at = Some(Instant::now());
    }

    /// Sends back the waiting writes whose ids are far behind the `served` ones. A member has only a window of ids in
    /// flight, so a write that yields for long would block all others of its member.
    pub fn return_overtaken(&self, served: impl Iterator<Item = RequestId>) {
        let mut state = self.state.lock();
        // A sample is enough, because the window has space to spare.
        for later in served.filter(|id| id.sequence.is_multiple_of(OVERTAKEN_MAX / 16)) {
            state.fail_writes(|write| {
                let id = write.submission.request.id;
                let is_overtaken =
                    id.origin == later.origin && later.sequence.saturating_sub(id.sequence) > OVERTAKEN_MAX;
                (is_overtaken && write.claimant() != Claimant::Unknown).then_some(SubmitError::Overtaken)
            });
        }
    }

    pub fn grant(&self, lease: Lease) {
        let earlier = self.state.lock().lease.replace(lease);
        assert!(earlier.is_none(), "one member at a time holds the write lock");
    }

    /// `is_wanted` says that a membership change or a leadership transfer is waiting.
    pub fn renew(&self, id: u64, is_wanted: bool) -> Result<LockReply, SubmitError> {
        let mut state = self.state.lock();
        let lease = state.lease.as_mut().filter(|lease| lease.id == id).ok_or(SubmitError::Conflict)?;
        lease.renewed_at = Instant::now();
        let is_urgent = |claimant: &Claimant| *claimant != Claimant::Periodic;
        let writes = state.writes.iter().filter(|write| is_urgent(&write.terms.claimant)).map(|write| write.queued_at);
        let members = state.members.iter().filter(|member| member.claimants.iter().any(is_urgent));
        let since = writes.chain(members.map(|member| member.queued_at)).chain(is_wanted.then(Instant::now)).min();
        Ok(LockReply::Renewed { waited: since.map(|since| since.elapsed()) })
    }

    /// A copy of the current lease, if it has this id.
    pub fn current_lease(&self, id: u64) -> Option<Lease> {
        self.state.lock().lease.clone().filter(|lease| lease.id == id)
    }

    /// Takes the current lease if it has this id. It cannot expire afterwards.
    pub fn take_lease(&self, id: u64) -> Option<Lease> {
        self.state.lock().lease.take_if(|lease| lease.id == id)
    }

    /// Postpones the expiry of the current lease, by no more than a renewal would.
    pub fn extend_lease(&self, by: Duration) {
        if let Some(lease) = &mut self.state.lock().lease {
            lease.renewed_at = Instant::now().min(lease.renewed_at + by);
        }
    }

    /// Drops the current lease if it has not been renewed for `timeout`. Returns whether it did.
    pub fn expire_lease(&self, timeout: Duration) -> bool {
        self.state.lock().lease.take_if(|lease| lease.renewed_at.elapsed() >= timeout).is_some()
    }

    /// Removes each waiting write or member for which `error` returns one, given its waiting time and its timeout.
    pub fn reject(&self, error: impl Fn(Duration, Duration) -> Option<SubmitError>) {
        let mut state = self.state.lock();
        state.fail_writes(|write| error(write.queued_at.elapsed(), write.terms.queue));
        for member in std::mem::take(&mut state.members) {
            match error(member.queued_at.elapsed(), member.timeout) {
                Some(error) => drop(member.grant.send(Err(error))),
                None => state.members.push_back(member),
            }
        }
    }

    /// Rejects the waiting writes with this tag.
    pub fn withdraw(&self, tag: u32) {
        self.state.lock().fail_writes(|write| has_tag(&write.terms.client, tag).then_some(SubmitError::Busy));
    }

    /// Rejects everything that waits, now and later.
    pub fn close(&self) {
        let mut state = self.state.lock();
        (state.is_closed, state.lease) = (true, None);
        drop(state);
        if let Some(write) = self.end_offer() {
            write.fail(NOT_LEADER);
        }
        self.reject(|_, _| Some(NOT_LEADER));
    }
}

impl QueuedWrite {
    pub fn new(
        submission: Submission,
        terms: Terms,
        responder: ResponseSender,
        permit: Option<OwnedSemaphorePermit>,
    ) -> QueuedWrite {
        QueuedWrite { submission, terms, responder: Some(responder), queued_at: Instant::now(), _permit: permit }
    }

    /// A resent write has to keep its id, so it must not be overtaken for long.
    fn claimant(&self) -> Claimant {
        if self.submission.resent { Claimant::Unknown } else { self.terms.claimant }
    }

    /// Sets the time and the seed with which the write runs.
    pub fn stamp(&mut self, time_ms: i64) {
        (self.submission.request.time_ms, self.submission.request.seed) = (time_ms, rand::random());
    }

    /// Moves out what the writer thread needs to execute the write.
    pub fn take_candidate(&mut self) -> Candidate {
        let QueuedWrite { submission, terms, .. } = self;
        let write = std::mem::replace(&mut submission.request.write, Failure::Conflict.into());
        let (client, preconditions) = (std::mem::take(&mut terms.client), std::mem::take(&mut terms.preconditions));
        let request = Request { write, ..submission.request };
        Candidate { request, client, preconditions, timeout: terms.execution }
    }

    /// The caller, for the writer thread to respond to.
    pub fn take_caller(&mut self) -> Option<(RequestId, ResponseSender)> {
        Some((self.submission.request.id, self.responder.take()?))
    }

    /// Tells the caller that the write was not logged.
    pub fn fail(self, error: SubmitError) {
        if let Some(response) = self.responder {
            response.send(Err(error));
        }
    }
}

impl Contenders {
    /// Whether the sequencer would execute this write immediately.
    fn may_start(&self, write: &QueuedWrite) -> bool {
        self.writes.is_empty()
            && self.members.is_empty()
            && !write.submission.request.write.body.is_alone()
            && self.ledger.remaining(write.claimant(), write.queued_at) <= LONG_TURN
    }

    /// The rank of the next turn, and the position of its member unless it is that of the plain writes.
    fn first(&self, now: Instant) -> Option<(Rank, Option<usize>)> {
        let members = self.members.iter().enumerate().map(|(position, member)| {
            let rank = |claimant: &Claimant| self.ledger.rank(*claimant, member.queued_at, now);
            (member.claimants.iter().map(rank).min().unwrap_or_else(|| rank(&Claimant::Unknown)), Some(position))
        });
        // The writes of one claimant are in order, so the first of a series stands for all.
        let mut previous = None;
        let writes = self.writes.iter().filter(|write| previous.replace(write.claimant()) != Some(write.claimant()));
        let writes = writes.map(|write| {
            let queued_at = self.writes_served_at.map_or(write.queued_at, |at| at.max(write.queued_at));
            (self.ledger.rank(write.claimant(), queued_at, now), None)
        });
        members.chain(writes).min_by_key(|(rank, _)| *rank)
    }

    fn fail_writes(&mut self, error: impl Fn(&QueuedWrite) -> Option<SubmitError>) {
        if self.writes.iter().any(|write| error(write).is_some()) {
            for write in std::mem::take(&mut self.writes) {
                match error(&write) {
                    Some(error) => write.fail(error),
                    None => self.writes.push_back(write),
                }
            }
        }
    }

    fn check_space(&self, waiting: usize) -> Result<(), SubmitError> {
        if self.is_closed {
            return Err(NOT_LEADER);
        }
        if waiting < WAITING_MAX { Ok(()) } else { Err(SubmitError::Busy) }
    }
}
