//! The queue for the write lock, and the current lease.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedSemaphorePermit, oneshot};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::NOT_LEADER;
use crate::entry::{Grant, Request, RequestId, Submission, SubmitError, Terms, WriteResponse};
use crate::state::ResponseSender;
use crate::state::activity::has_tag;

/// How many plain writes may wait, and how many members.
const WAITING_MAX: usize = 4_096;
/// How many plain writes one log entry holds at most.
pub(super) const BATCH_REQUESTS_MAX: usize = 512;
/// How many bytes of plain writes one log entry holds at most, plus the last one.
const BATCH_BYTES_MAX: usize = 1 << 20;

#[derive(Default)]
pub(super) struct Queue {
    state: Mutex<State>,
    pushed: Notify,
}

#[derive(Default)]
struct State {
    turns: VecDeque<Turn>,
    /// The plain writes. They share one place in `turns`.
    writes: VecDeque<Write>,
    /// Whether they have that place, or their turn has started.
    has_writes_turn: bool,
    lease: Option<Lease>,
    is_closed: bool,
}

/// A place in the queue.
pub(super) enum Turn {
    Writes,
    Member(Member),
}

/// A plain write that waits.
pub(super) struct Write {
    pub submission: Submission,
    pub terms: Terms,
    /// `None` once the writer thread has it.
    answer: Option<ResponseSender>,
    queued_at: Instant,
    /// Its share of the bytes that may wait.
    _permit: OwnedSemaphorePermit,
}

/// A member that waits for the lock.
pub(super) struct Member {
    pub grant: oneshot::Sender<Result<Grant, SubmitError>>,
    /// Cancelled when its connection closes. `None` for the leader itself.
    pub closed: Option<CancellationToken>,
    queued_at: Instant,
    timeout: Duration,
}

/// The right of one member to make the next entry.
pub(super) struct Lease {
    pub id: u64,
    pub term: u64,
    pub renewed_at: Instant,
    /// Takes that entry. Dropping it releases the lock.
    pub group: oneshot::Sender<Group>,
}

/// The transactions of the lease holder, and their callers.
pub(super) struct Group {
    pub requests: Vec<Request>,
    pub answers: Vec<ResponseSender>,
    pub is_isolated: bool,
}

impl Queue {
    pub fn push_write(
        &self,
        submission: Submission,
        terms: Terms,
        permit: OwnedSemaphorePermit,
    ) -> Result<oneshot::Receiver<Result<WriteResponse, SubmitError>>, SubmitError> {
        let (answer, receiver) = oneshot::channel();
        let mut state = self.state.lock();
        state.check_space(state.writes.len())?;
        state.writes.push_back(Write {
            submission,
            terms,
            answer: Some(answer),
            queued_at: Instant::now(),
            _permit: permit,
        });
        if !std::mem::replace(&mut state.has_writes_turn, true) {
            state.turns.push_back(Turn::Writes);
            self.pushed.notify_one();
        }
        Ok(receiver)
    }

    pub fn push_member(
        &self,
        timeout: Duration,
        closed: Option<CancellationToken>,
    ) -> Result<oneshot::Receiver<Result<Grant, SubmitError>>, SubmitError> {
        let (grant, receiver) = oneshot::channel();
        let mut state = self.state.lock();
        state.check_space(state.turns.len())?;
        state.turns.push_back(Turn::Member(Member { grant, closed, queued_at: Instant::now(), timeout }));
        self.pushed.notify_one();
        Ok(receiver)
    }

    /// Waits until the queue is not empty.
    pub async fn wait(&self) {
        while self.state.lock().turns.is_empty() {
            self.pushed.notified().await;
        }
    }

    /// Starts the next turn. [`Turn::Writes`] lasts until [`Queue::end_writes_turn`].
    pub fn next_turn(&self) -> Option<Turn> {
        self.state.lock().turns.pop_front()
    }

    pub fn waiting_writes(&self) -> usize {
        self.state.lock().writes.len()
    }

    /// Takes the plain writes for one entry. A mark or a restore has an entry of its own.
    pub fn take_writes(&self) -> VecDeque<Write> {
        let mut state = self.state.lock();
        assert!(state.lease.is_none(), "plain writes wait while a member holds the write lock");
        let is_alone = |write: &Write| write.submission.request.body.is_alone();
        let mut bytes = 0;
        let fits = |write: &&Write| {
            let has_space = bytes < BATCH_BYTES_MAX;
            bytes += write.submission.request.size();
            has_space && !is_alone(write)
        };
        let count =
            state.writes.iter().take(BATCH_REQUESTS_MAX).take_while(fits).count().max(1).min(state.writes.len());
        state.writes.drain(..count).collect()
    }

    /// Returns writes that have not been executed to the front.
    pub fn put_back(&self, writes: VecDeque<Write>) {
        if !writes.is_empty() {
            let mut state = self.state.lock();
            writes.into_iter().rev().for_each(|write| state.writes.push_front(write));
        }
    }

    /// Sends the remaining plain writes to the back of the queue.
    pub fn end_writes_turn(&self) {
        let mut state = self.state.lock();
        state.has_writes_turn = !state.writes.is_empty();
        if state.has_writes_turn {
            state.turns.push_back(Turn::Writes);
        }
    }

    pub fn grant(&self, lease: Lease) {
        let earlier = self.state.lock().lease.replace(lease);
        assert!(earlier.is_none(), "one member at a time holds the write lock");
    }

    pub fn renew(&self, id: u64) -> Result<(), SubmitError> {
        let mut state = self.state.lock();
        let lease = state.lease.as_mut().filter(|lease| lease.id == id).ok_or(SubmitError::Conflict)?;
        lease.renewed_at = Instant::now();
        Ok(())
    }

    /// Takes the current lease if it has this id. It cannot expire afterwards.
    pub fn take_lease(&self, id: u64) -> Option<Lease> {
        self.state.lock().lease.take_if(|lease| lease.id == id)
    }

    /// Drops the current lease if it has not been renewed for `timeout`. Returns whether it did.
    pub fn expire_lease(&self, timeout: Duration) -> bool {
        self.state.lock().lease.take_if(|lease| lease.renewed_at.elapsed() >= timeout).is_some()
    }

    /// Removes each waiting write or member for which `error` returns one, given its waiting time and its timeout.
    pub fn reject(&self, error: impl Fn(Duration, Duration) -> Option<SubmitError>) {
        let mut state = self.state.lock();
        for write in std::mem::take(&mut state.writes) {
            match error(write.queued_at.elapsed(), write.terms.queue) {
                Some(error) => write.fail(error),
                None => state.writes.push_back(write),
            }
        }
        for turn in std::mem::take(&mut state.turns) {
            match turn {
                Turn::Member(member) => match error(member.queued_at.elapsed(), member.timeout) {
                    Some(error) => drop(member.grant.send(Err(error))),
                    None => state.turns.push_back(Turn::Member(member)),
                },
                Turn::Writes => state.turns.push_back(Turn::Writes),
            }
        }
    }

    /// Rejects the waiting writes with this tag.
    pub fn withdraw(&self, tag: u32) {
        let mut state = self.state.lock();
        for write in std::mem::take(&mut state.writes) {
            if has_tag(&write.terms.client, tag) {
                write.fail(SubmitError::Busy)
            } else {
                state.writes.push_back(write)
            }
        }
    }

    /// Rejects everything that waits, now and later.
    pub fn close(&self) {
        let mut state = self.state.lock();
        (state.is_closed, state.lease) = (true, None);
        drop(state);
        self.reject(|_, _| Some(NOT_LEADER));
    }
}

impl Write {
    /// The caller, for the writer thread to answer.
    pub fn take_caller(&mut self) -> Option<(RequestId, ResponseSender)> {
        Some((self.submission.request.id, self.answer.take()?))
    }

    /// Tells the caller that the write was not logged.
    pub fn fail(self, error: SubmitError) {
        drop(self.answer.map(|response| response.send(Err(error))));
    }
}

impl State {
    fn check_space(&self, waiting: usize) -> Result<(), SubmitError> {
        if self.is_closed {
            return Err(NOT_LEADER);
        }
        if waiting < WAITING_MAX { Ok(()) } else { Err(SubmitError::Busy) }
    }
}
