//! Implements openraft's network traits.

// openraft chose the size of its errors, and the signatures that return them.
#![allow(clippy::result_large_err)]

mod append_stream;

use std::future::Future;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::Stream;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use microcluster_client::Backoff;
use openraft::RaftMetrics;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2, stream_append_sequential};
use openraft::raft::{AppendError, AppendResult, SnapshotResponse, VoteRequest, VoteResponse};
use openraft::type_config::alias::WatchReceiverOf;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::sync::oneshot::error::RecvError;
use tokio::time::{Instant, sleep, timeout};

use super::call_error::CallError;
use super::client::{Peers, ReplyReceiver};
use super::message::{AppendResponse, Call, Reply};
use super::send_snapshot::{self, SendError, SnapshotTransfers};
use crate::entry::{LeaderId, LogId, NodeId, Peer, Snapshot, SnapshotData, TypeConfig, Vote};
use crate::log::LogStore;
use crate::raft::{AppendRequest, SYNC_MAX};
use crate::timeouts::Timings;
use append_stream::pipeline;

/// How long openraft waits before it tries an unreachable member again.
const UNREACHABLE_PAUSE: Duration = Duration::from_millis(50);

/// The delay after a failed snapshot.
const SNAPSHOT_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(10));

pub(super) type RpcError = RPCError<TypeConfig>;

/// Makes openraft's clients for each member.
#[derive(Clone)]
pub(crate) struct NetworkFactory {
    pub peers: Arc<Peers>,
    pub open_calls: Arc<OpenCalls>,
    pub log: LogStore,
    /// The folder for copies of the state while they are sent.
    pub dir: PathBuf,
    /// Counts the snapshots on their way.
    pub transfers: SnapshotTransfers,
    /// Notified when a member without any entries waits for the start of the log to be purged.
    pub joiner_waits: Arc<Notify>,
    pub timings: Timings,
    /// The highest commit index that was sent. Other members may apply entries up to there before this one does.
    pub visible: Arc<AtomicU64>,
    /// Set once Raft has started, before its first election.
    pub metrics: Arc<OnceLock<WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>>>>,
}

/// One of openraft's clients for a member.
pub(crate) struct Network {
    shared: NetworkFactory,
    target: NodeId,
    address: String,
    sends_heartbeats: bool,
    snapshot_backoff: Backoff,
}

impl RaftNetworkFactory<TypeConfig> for NetworkFactory {
    type Network = Network;

    async fn new_client(&mut self, target: NodeId, peer: &Peer) -> Network {
        self.peers.note_member(target, &peer.address);
        let (shared, address) = (self.clone(), peer.address.clone());
        Network { shared, target, address, sends_heartbeats: false, snapshot_backoff: SNAPSHOT_BACKOFF }
    }

    async fn new_heartbeat_client(&mut self, target: NodeId, peer: &Peer) -> Network {
        Network { sends_heartbeats: true, ..self.new_client(target, peer).await }
    }
}

impl RaftNetworkV2<TypeConfig> for Network {
    type SnapshotData = SnapshotData;

    fn stream_append<'s, S>(
        &'s mut self,
        requests: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<AppendResult<TypeConfig>, RpcError>>, RpcError>>
    where
        S: Stream<Item = AppendRequest> + Send + Unpin + 'static,
    {
        // Boxed, so that the pipeline is compiled for one type of stream.
        let requests: BoxStream<'static, AppendRequest> = Box::pin(requests);
        match self.sends_heartbeats {
            true => stream_append_sequential(self, requests, option),
            false => Box::pin(async move {
                self.wait_until_target_may_store().await?;
                Ok(pipeline(self, requests))
            }),
        }
    }

    /// Sends a heartbeat. openraft sends the next one only afterwards, so this does not wait for a distant member.
    async fn append_entries(
        &mut self,
        request: AppendRequest,
        _: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RpcError> {
        // From a response that came too late.
        if let Some(higher) = self.shared.peers.link(self.target).vote_above(request.vote) {
            return Ok(Err(AppendError::HigherVote(higher)));
        }
        if self.should_be_replaced(request.leader_commit) {
            return Err(failed("the disk of this member is too slow"));
        }
        self.note_commit(&request);
        let (previous, last) = (request.prev_log_id, request.last_log_id());
        let reply = timeout(self.shared.timings.heartbeat, self.start(Call::Append(request))?).await;
        appended(self.replied(reply.map_err(|_| failed("no response in time"))?)?, previous, last)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        let started = Instant::now();
        loop {
            let response = match self.replied(self.start(Call::Vote(request.clone()))?.await)? {
                Reply::Vote(response) => response,
                reply => return Err(unexpected(&reply)),
            };
            let is_final =
                response.vote_granted || response.vote > request.vote || response.last_log_id > request.last_log_id;
            if is_final || started.elapsed() >= self.shared.timings.election.1 {
                return Ok(response);
            }
            // The voter's lease ends later than this member's.
            sleep(self.shared.timings.heartbeat / 2).await;
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        tokio::select! {
            sent = self.send_snapshot(vote, snapshot) => match sent {
                Ok(vote) => Ok(SnapshotResponse::new(vote)),
                Err(error) => Err(StreamingError::Unreachable(Unreachable::new(&error))),
            },
            closed = cancel => Err(StreamingError::Closed(closed)),
        }
    }

    fn backoff(&self) -> Option<openraft::network::Backoff> {
        Some(openraft::network::Backoff::new(std::iter::repeat(UNREACHABLE_PAUSE)))
    }
}

impl Network {
    /// Delays replication to a learner until this leader has committed an entry of its term.
    ///
    /// Otherwise the learner could be left with a later term in its log than any reachable voter. It cannot campaign,
    /// and it would reject an earlier leader that has logged its promotion and therefore needs its vote.
    async fn wait_until_target_may_store(&self) -> Result<(), RpcError> {
        let mut metrics = self.shared.metrics.get().ok_or_else(|| failed("Raft has not started"))?.clone();
        let may_store = metrics.wait_until(|now| {
            let this_leader = LeaderId { term: now.current_term, node_id: now.id };
            now.local_committed.is_some_and(|committed| committed.leader_id == this_leader)
                || now.membership_config.voter_ids().any(|id| id == self.target)
        });
        // openraft does not cancel this wait when the leader steps down.
        let waited = timeout(SYNC_MAX, may_store).await.map_err(|_| failed("the leader has not committed an entry"))?;
        waited.map(drop).map_err(|_| failed("Raft has stopped"))
    }

    /// Whether the followers should elect another leader: a majority has synced entries that this member is still
    /// waiting for, or its sync hangs. If all disks are briefly slow, an election cannot help.
    fn should_be_replaced(&self, committed: Option<LogId>) -> bool {
        let NetworkFactory { log, timings, .. } = &self.shared;
        let syncing_for = log.pace().read().busy;
        syncing_for >= SYNC_MAX
            || syncing_for >= timings.heartbeat && committed.is_some_and(|committed| !log.is_synced(committed.index))
    }

    async fn send_snapshot(&mut self, vote: Vote, snapshot: Snapshot) -> Result<Vote, SendError> {
        let (NetworkFactory { peers, transfers, dir, .. }, address) = (&self.shared, &self.address);
        let sent = send_snapshot::send(peers, transfers, self.target, address, dir, vote, snapshot).await;
        match &sent {
            Ok(_) => self.snapshot_backoff = SNAPSHOT_BACKOFF,
            Err(SendError::Unreachable(_)) => {}
            Err(error) => {
                let pause = self.snapshot_backoff.next_delay();
                tracing::warn!(peer = self.target, %address, %error, ?pause, "sending a snapshot failed");
                // Each attempt copies the whole state.
                sleep(pause).await;
            }
        }
        sent
    }

    /// Call this before the request is sent.
    pub(super) fn note_commit(&self, request: &AppendRequest) {
        self.shared.visible.fetch_max(request.leader_commit.map_or(0, |committed| committed.index), Ordering::AcqRel);
    }

    /// Whether the entry after `previous` is about to be purged.
    pub(super) fn is_due_for_purge(&self, previous: Option<LogId>) -> bool {
        previous.map_or(0, |previous| previous.index) < self.shared.log.due_for_purge()
    }

    /// Requests a purge of the start of the log, after which openraft sends the joiner a snapshot. Returns an error
    /// that makes openraft wait until then.
    pub(super) fn require_snapshot(&self) -> RpcError {
        self.shared.joiner_waits.notify_one();
        RPCError::Unreachable(Unreachable::from_string("a new member starts from a snapshot"))
    }

    pub(super) fn is_commit_urgent(&self) -> bool {
        self.shared.open_calls.is_commit_urgent()
    }

    pub(super) fn start(&self, call: Call) -> Result<ReplyReceiver, RpcError> {
        self.shared.peers.start(self.target, &self.address, call).map_err(|error| classify(&error))
    }

    pub(super) fn replied(&self, received: Result<Result<Reply, CallError>, RecvError>) -> Result<Reply, RpcError> {
        match received {
            // Without a backoff, openraft would retry in a busy loop until a member whose Raft has stopped exits.
            Ok(Ok(Reply::Failed(reason))) => Err(RPCError::Unreachable(Unreachable::from_string(reason))),
            Ok(Ok(reply)) => Ok(reply),
            Ok(Err(error)) => Err(classify(&error)),
            Err(_) => Err(classify(&CallError::Broken { address: self.address.clone(), reason: "closed".into() })),
        }
    }
}

/// openraft's form of the reply to the entries after `previous`, up to `last`.
pub(super) fn appended(
    reply: Reply,
    previous: Option<LogId>,
    last: Option<LogId>,
) -> Result<AppendResult<TypeConfig>, RpcError> {
    match (&reply, previous) {
        (Reply::Append(AppendResponse::Success), _) => Ok(Ok(last)),
        (Reply::Append(AppendResponse::PartialSuccess(stored)), _) if (previous..=last).contains(stored) => {
            Ok(Ok(*stored))
        }
        (Reply::Append(AppendResponse::Conflict), Some(log_id)) => {
            Ok(Err(AppendError::Conflict { log_id, hint: None }))
        }
        (Reply::Append(AppendResponse::HigherVote(vote)), _) => Ok(Err(AppendError::HigherVote(*vote))),
        _ => Err(unexpected(&reply)),
    }
}

/// An error that openraft retries immediately.
pub(super) fn failed(reason: &str) -> RpcError {
    RPCError::Network(NetworkError::from_string(reason))
}

fn classify(error: &CallError) -> RpcError {
    match error {
        // openraft waits before it tries an unreachable member again.
        CallError::Unreachable { .. } | CallError::Full { .. } => RPCError::Unreachable(Unreachable::new(error)),
        _ => RPCError::Network(NetworkError::new(error)),
    }
}

fn unexpected(reply: &Reply) -> RpcError {
    RPCError::Unreachable(Unreachable::from_string(format!("unexpected reply: {reply:?}")))
}

// Tracks whether another member waits for this leader.
//
// The commit index normally waits briefly for the next entries to carry it, which saves one call per write.
// It is sent immediately if another member is waiting for a response from the leader, or has just received one,
// because that member may want to read its own write.

/// How long after a response a member may want to read what it wrote. Its own log may be the last to have that.
const READ_AFTER_WRITE_MAX: Duration = Duration::from_millis(20);

/// The calls of other members that wait for a response from this one.
#[derive(Default)]
pub(crate) struct OpenCalls {
    count: AtomicUsize,
    responded_at: Mutex<Option<Instant>>,
}

/// Another member waits for a response for as long as this guard lives.
pub(crate) struct OpenCall<'a>(&'a OpenCalls);

impl OpenCalls {
    pub fn begin(&self) -> OpenCall<'_> {
        self.count.fetch_add(1, Ordering::Relaxed);
        OpenCall(self)
    }

    /// Whether another member waits for a response, or may still read what it wrote.
    pub fn is_commit_urgent(&self) -> bool {
        self.count.load(Ordering::Relaxed) > 0
            || self.responded_at.lock().is_some_and(|at| at.elapsed() < READ_AFTER_WRITE_MAX)
    }
}

impl Drop for OpenCall<'_> {
    fn drop(&mut self) {
        *self.0.responded_at.lock() = Some(Instant::now());
        self.0.count.fetch_sub(1, Ordering::Relaxed);
    }
}
