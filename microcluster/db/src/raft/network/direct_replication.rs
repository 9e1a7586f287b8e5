//! Replicates entries to the followers in parallel with the leader's own fsync (section 10.2.1 of Ongaro's dissertation
//! "Consensus: Bridging Theory and Practice").
//!
//! openraft 0.9 waits for its own log before it replicates. Here, the log reports new entries as soon as they are
//! queued, and each follower receives them as soon as it has all earlier entries. When openraft later sends the same
//! entries, it gets the reply to the call already in flight, but never before its own log is durable. It therefore
//! counts no replica too early, and only gets the reply sooner.
//!
//! The commit index is piggybacked on the next entries if they follow immediately, and is otherwise sent alone after a
//! short delay. This saves one message per write. If another member is waiting for a response from this one, or has
//! just received one, the commit index is sent immediately, because that member may want to read its own write.
//!
//! openraft sends no heartbeats while it waits for the leader's disk, so [`DirectReplication::send_heartbeats`] sends
//! them. Otherwise the followers would start elections, which cannot help when a shared disk is briefly slow. The
//! leader sends no heartbeats if only its own disk is slow, or if an fsync hangs, so that the followers replace it.
//!
//! A leader that crashes before its fsync may lose entries that a follower has stored. It must not reuse their log ids,
//! so it must not lead again in the same term: see [`leader_log`](crate::raft::leader_log).

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use super::client::{CallError, Peers, ReplyReceiver, Route};
use super::message::{Call, Reply};
use crate::entry::{Entry, LogId, NodeId, TypeConfig, Vote, payload_bytes};
use crate::log::LogStore;
use crate::raft::leader_log::Queued;

/// How long a sync may take before the leader sends no more heartbeats.
pub(crate) const SYNC_MAX: Duration = Duration::from_secs(5);
/// How long after an answer a member may want to read what it wrote. Its own log may be the last to have that.
const READ_AFTER_WRITE_MAX: Duration = Duration::from_millis(20);

/// Sends entries to the followers before this member has synced them.
#[derive(Default)]
pub(crate) struct DirectReplication {
    lanes: Mutex<Vec<Weak<Lane>>>,
    /// The last change that was queued for the log of this member.
    change: Mutex<Option<LogChange>>,
    /// Notified of such a change.
    changed: Notify,
    /// Whether the sync of that change takes longer than [`SYNC_MAX`].
    disk_hangs: Arc<AtomicBool>,
    open_calls: Arc<OpenCalls>,
}

/// A change of this member's log. openraft does nothing else until it is synced.
#[derive(Clone, Copy)]
struct LogChange {
    vote: Vote,
    /// The last entry, if the change has entries.
    last: Option<LogId>,
    ticket: u64,
    since: Instant,
}

/// The calls of other members that wait for an answer of this one.
#[derive(Default)]
struct OpenCalls {
    count: AtomicUsize,
    /// When the last answer was sent.
    answered: Mutex<Option<Instant>>,
}

/// Another member waits for an answer for as long as this guard lives.
pub(crate) struct OpenCall(Arc<OpenCalls>);

impl Drop for OpenCall {
    fn drop(&mut self) {
        *self.0.answered.lock() = Some(Instant::now());
        self.0.count.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Sends entries to one follower.
pub(crate) struct Lane {
    peers: Arc<Peers>,
    target: NodeId,
    address: String,
    state: Mutex<LaneState>,
    open_calls: Arc<OpenCalls>,
    disk_hangs: Arc<AtomicBool>,
}

#[derive(Default)]
struct LaneState {
    /// The last entry that the follower is known to have, under this leader.
    matched: Option<LogId>,
    /// The last commit index that openraft sent.
    committed: Option<LogId>,
    /// The call with entries that is under way.
    append_call: Option<AppendCall>,
    /// The entries to send once the follower is known to have all earlier ones.
    next: Option<Next>,
    /// Receives the reply to the last call without entries. Kept, because a call without a receiver is not sent.
    commit_reply: Option<ReplyReceiver>,
}

/// A call with entries.
struct AppendCall {
    vote: Vote,
    /// The entry before the first one of the call.
    previous: Option<LogId>,
    /// The last entry of the call.
    last: LogId,
    /// The commit index in the call.
    committed: Option<LogId>,
    /// Whether openraft has stopped waiting for the reply.
    is_late: bool,
    reply: ReplyReceiver,
}

/// Entries that were queued for the log of this member.
#[derive(Clone)]
struct Next {
    vote: Vote,
    previous: LogId,
    last: LogId,
    entries: Vec<Entry>,
}

/// A call that openraft waits for.
pub(crate) struct Joined {
    pub reply: ReplyReceiver,
    /// The last entry of the call.
    pub last: LogId,
    /// The last commit index that was sent to the follower.
    committed: Option<LogId>,
    /// Whether the call has all entries that openraft wants to send.
    pub is_all: bool,
    /// Receives the reply to the commit index, if that was sent meanwhile.
    pub commit_reply: Option<ReplyReceiver>,
}

impl AppendCall {
    /// Whether the follower has replied that it has the entries.
    fn has_succeeded(&mut self) -> bool {
        // Checked first, because a receiver that has found its channel closed must not be awaited again.
        if self.reply.is_empty() {
            return false;
        }
        let Ok(reply) = self.reply.try_recv() else { return false };
        let is_success = matches!(reply, Ok(Reply::Append(AppendEntriesResponse::Success)));
        // openraft still has to get the reply.
        let (sender, receiver) = oneshot::channel();
        _ = sender.send(reply);
        self.reply = receiver;
        is_success
    }
}

impl DirectReplication {
    /// The lane to a follower. It exists until the caller drops it.
    pub fn lane(&self, peers: Arc<Peers>, target: NodeId, address: String) -> Arc<Lane> {
        let (open_calls, disk_hangs) = (Arc::clone(&self.open_calls), Arc::clone(&self.disk_hangs));
        let lane = Arc::new(Lane { peers, target, address, state: Mutex::default(), open_calls, disk_hangs });
        let mut lanes = self.lanes.lock();
        lanes.retain(|lane| lane.strong_count() > 0);
        lanes.push(Arc::downgrade(&lane));
        lane
    }

    /// Notes a change of this member's log, and sends its entries to the followers that have all earlier ones.
    pub fn send(&self, queued: Queued<'_>) {
        let Queued { vote, previous, entries, ticket } = queued;
        let last = entries.last().map(|entry| entry.log_id);
        *self.change.lock() = Some(LogChange { vote, last, ticket, since: Instant::now() });
        self.changed.notify_one();
        let Some(last) = last else { return };
        // By the time openraft sends large entries, it may split them differently, and they would go twice.
        if Route::of(entries.iter().map(payload_bytes).sum()) == Route::Bulk {
            return;
        }
        for lane in self.lanes() {
            let mut state = lane.state.lock();
            if state.matched.is_some() {
                state.next = Some(Next { vote, previous, last, entries: entries.to_vec() });
                lane.send_next(&mut state);
            }
        }
    }

    /// Sends heartbeats while the disk of `log` is busy. `may_replace` gets the followers that have synced the entries
    /// before this member, and says whether they should get another leader.
    pub async fn send_heartbeats(
        &self,
        heartbeat: Duration,
        log: &LogStore,
        may_replace: impl Fn(&BTreeSet<NodeId>) -> bool,
    ) {
        loop {
            self.changed.notified().await;
            loop {
                tokio::time::sleep(heartbeat).await;
                let change = self.change.lock().filter(|change| log.is_writing(change.ticket));
                self.disk_hangs
                    .store(change.is_some_and(|change| change.since.elapsed() >= SYNC_MAX), Ordering::Relaxed);
                match change {
                    Some(change) if change.since.elapsed() >= heartbeat => self.heartbeat(change, &may_replace),
                    Some(_) => {}
                    None => break,
                }
            }
        }
    }

    /// Sends a heartbeat to each follower, unless they should replace this leader because its disk is slow.
    fn heartbeat(&self, change: LogChange, may_replace: impl FnOnce(&BTreeSet<NodeId>) -> bool) {
        let lanes = self.lanes();
        let has_synced = |lane: &&Arc<Lane>| {
            let mut state = lane.state.lock();
            state.append_call.as_mut().is_some_and(|call| Some(call.last) == change.last && call.has_succeeded())
        };
        let synced = lanes.iter().filter(has_synced).map(|lane| lane.target).collect();
        if self.disk_hangs.load(Ordering::Relaxed) || may_replace(&synced) {
            return;
        }
        let mut reached = BTreeSet::new();
        // openraft has several clients for a follower. The newest has its present address.
        for lane in lanes.iter().rev().filter(|lane| reached.insert(lane.target)) {
            lane.heartbeat(change.vote);
        }
    }

    /// Notes that another member waits for an answer.
    pub fn open_call(&self) -> OpenCall {
        self.open_calls.count.fetch_add(1, Ordering::Relaxed);
        OpenCall(Arc::clone(&self.open_calls))
    }

    fn lanes(&self) -> Vec<Arc<Lane>> {
        self.lanes.lock().iter().filter_map(Weak::upgrade).collect()
    }
}

impl Lane {
    /// Sends the next entries if the follower has all earlier ones and no call is under way.
    fn send_next(&self, state: &mut LaneState) {
        if state.append_call.is_some() {
            return;
        }
        let (matched, committed) = (state.matched, state.committed);
        let Some(Next { vote, previous, last, entries }) = state.next.take_if(|next| matched == Some(next.previous))
        else {
            return;
        };
        let previous = Some(previous);
        let request = AppendEntriesRequest { vote, prev_log_id: previous, entries, leader_commit: committed };
        // If the queue is full, openraft gets the error when it sends the same entries.
        if let Ok(reply) = self.peers.start(self.target, &self.address, Call::Append(request)) {
            state.append_call = Some(AppendCall { vote, previous, last, committed, is_late: false, reply });
        }
    }

    /// The call with the entries that openraft wants to send, or the first of them: the call under way, or else a new
    /// one. openraft gives a call up after a heartbeat and sends the same again, but large entries or a slow disk can
    /// take longer. Then the follower gets a heartbeat here, because openraft sends none meanwhile.
    pub fn append(&self, request: AppendEntriesRequest<TypeConfig>) -> Result<Option<Joined>, CallError> {
        let Some(last) = request.entries.last().map(|entry| entry.log_id) else { return Ok(None) };
        let mut state = self.state.lock();
        state.committed = request.leader_commit;
        state.next.take_if(|next| next.last <= last);
        if let Some(under_way) = state.append_call.take()
            && under_way.vote == request.vote
            && under_way.previous == request.prev_log_id
            && under_way.last <= last
        {
            let AppendCall { last: sent, committed, is_late, reply, .. } = under_way;
            let is_due = is_late && !self.disk_hangs();
            let commit_reply = (is_due || request.leader_commit > committed)
                // openraft relies on this request for the commit index, and the follower applies only what is
                // committed.
                .then(|| self.send_commit_index(&request))
                .flatten();
            return Ok(Some(Joined {
                reply,
                last: sent,
                committed: request.leader_commit,
                is_all: sent == last,
                commit_reply,
            }));
        }
        let committed = request.leader_commit;
        let reply = self.peers.start(self.target, &self.address, Call::Append(request))?;
        Ok(Some(Joined { reply, last, committed, is_all: true, commit_reply: None }))
    }

    /// Whether a call without entries may wait for the next entries: it brings a new commit index, the follower has all
    /// earlier entries, and no member waits for an answer. A heartbeat does not wait, because an idle cluster has no
    /// next entries.
    pub fn can_wait(&self, request: &AppendEntriesRequest<TypeConfig>) -> bool {
        let mut state = self.state.lock();
        let is_news = request.leader_commit > state.committed;
        state.committed = state.committed.max(request.leader_commit);
        is_news && request.prev_log_id.is_some() && state.matched == request.prev_log_id && !self.has_open_calls()
    }

    /// Sends the commit index alone. It may arrive before the entries, because large ones take another connection.
    fn send_commit_index(&self, request: &AppendEntriesRequest<TypeConfig>) -> Option<ReplyReceiver> {
        let AppendEntriesRequest { vote, prev_log_id, leader_commit, .. } = *request;
        let request = AppendEntriesRequest { vote, prev_log_id, leader_commit, entries: Vec::new() };
        let call = if self.has_open_calls() { Call::Append(request) } else { Call::CommitIndex(request) };
        self.peers.start(self.target, &self.address, call).ok()
    }

    /// Sends a heartbeat.
    fn heartbeat(&self, vote: Vote) {
        let empty = AppendEntriesRequest { vote, prev_log_id: None, leader_commit: None, entries: Vec::new() };
        if let Ok(commit_reply) = self.peers.start(self.target, &self.address, Call::Append(empty)) {
            self.state.lock().commit_reply = Some(commit_reply);
        }
    }

    /// Whether another member waits for an answer, or may still read what it wrote.
    fn has_open_calls(&self) -> bool {
        let has_recent_response =
            || self.open_calls.answered.lock().is_some_and(|answered| answered.elapsed() < READ_AFTER_WRITE_MAX);
        self.open_calls.count.load(Ordering::Relaxed) > 0 || has_recent_response()
    }

    /// Keeps a call that openraft has given up, for when openraft sends the same entries again.
    pub fn keep(&self, vote: Vote, previous: Option<LogId>, joined: Joined) {
        let Joined { reply, last, committed, commit_reply, .. } = joined;
        let mut state = self.state.lock();
        state.commit_reply = commit_reply.or(state.commit_reply.take());
        state.append_call = Some(AppendCall { vote, previous, last, committed, is_late: true, reply });
    }

    /// Keeps the receiver of a reply, because a call without a receiver is not sent.
    pub fn keep_reply(&self, commit_reply: ReplyReceiver) {
        self.state.lock().commit_reply = Some(commit_reply);
    }

    /// Notes the result of a call that ended with the entry `last`.
    pub fn note(&self, last: Option<LogId>, response: Option<&AppendEntriesResponse<NodeId>>) {
        let has_all = matches!(response, Some(AppendEntriesResponse::Success));
        let mut state = self.state.lock();
        state.matched = last.filter(|_| has_all);
        self.send_next(&mut state);
    }

    /// Whether a sync of this member's log takes longer than [`SYNC_MAX`].
    pub fn disk_hangs(&self) -> bool {
        self.disk_hangs.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests;
