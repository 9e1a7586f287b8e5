//! Implements openraft's network traits.

// openraft chose the size of its errors, and the signatures that return them.
#![allow(clippy::result_large_err)]

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use microcluster_client::Backoff;
use openraft::error::{
    Fatal, NetworkError, RPCError, RaftError, RemoteError, ReplicationClosed, StreamingError, Unreachable,
};
use openraft::network::{RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest, VoteResponse};
use openraft::{AnyError, OptionalSend};

use super::client::{CallError, Peers};
use super::direct_replication::{DirectReplication, Joined, Lane};
use super::link::Link;
use super::message::{Call, Reply};
use super::send_snapshot::{self, SendError, SnapshotTransfers};
use crate::entry::{LogId, NodeId, Peer, Snapshot, StorageError, StorageIOError, TypeConfig, Vote};
use crate::raft::leader_tracking::Leadership;

/// How long openraft waits before it tries an unreachable member again.
const UNREACHABLE_PAUSE: Duration = Duration::from_millis(50);

/// The delay after a failed snapshot.
const SNAPSHOT_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(10));

/// Makes openraft's client for each member.
#[derive(Clone)]
pub(crate) struct NetworkFactory {
    pub leadership: Arc<Leadership>,
    pub peers: Arc<Peers>,
    /// Sends entries that this member has not synced yet.
    pub replication: Arc<DirectReplication>,
    /// The folder for copies of the state while they are sent.
    pub dir: std::path::PathBuf,
    /// Counts the snapshots on their way.
    pub transfers: SnapshotTransfers,
    /// How often a follower must get a message of its leader.
    pub heartbeat: Duration,
    /// The highest commit index that was sent. Other members may apply entries up to there before this one does.
    pub visible: Arc<AtomicU64>,
}

/// openraft's client for one member.
pub(crate) struct Network {
    leadership: Arc<Leadership>,
    transfers: SnapshotTransfers,
    heartbeat: Duration,
    visible: Arc<AtomicU64>,
    peers: Arc<Peers>,
    dir: std::path::PathBuf,
    target: NodeId,
    peer: Peer,
    lane: Arc<Lane>,
    link: Arc<Link>,
    snapshot_backoff: Backoff,
}

/// A call with entries that openraft waits for. Kept in the lane if openraft stops waiting.
struct Waiting<'a> {
    lane: &'a Lane,
    vote: Vote,
    previous: Option<LogId>,
    joined: Option<Joined>,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        if let Some(joined) = self.joined.take() {
            self.lane.keep(self.vote, self.previous, joined);
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for NetworkFactory {
    type Network = Network;

    async fn new_client(&mut self, target: NodeId, node: &Peer) -> Network {
        Network {
            leadership: Arc::clone(&self.leadership),
            transfers: self.transfers.clone(),
            heartbeat: self.heartbeat,
            visible: Arc::clone(&self.visible),
            peers: Arc::clone(&self.peers),
            dir: self.dir.clone(),
            target,
            lane: self.replication.lane(Arc::clone(&self.peers), target, node.address.clone()),
            link: self.peers.link(target),
            peer: node.clone(),
            snapshot_backoff: SNAPSHOT_BACKOFF,
        }
    }
}

type RpcError<E = openraft::error::Infallible> = RPCError<NodeId, Peer, RaftError<NodeId, E>>;

impl Network {
    async fn call(&self, call: Call) -> Result<Reply, RpcError> {
        replied(self.peers.call(self.target, &self.peer.address, call).await)
    }

    /// Sends heartbeats with `vote`, and returns the vote of a later leader if the member knows one. openraft sends
    /// none to a member that gets a snapshot, unless new entries are committed: that member would start election after
    /// election.
    async fn send_heartbeats(&self, vote: Vote) -> Vote {
        let mut beats = tokio::time::interval(self.heartbeat);
        beats.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            beats.tick().await;
            // A successor may need this member's vote, which it gives only once the lease has expired.
            if self.lane.disk_hangs() || self.leadership.transferring.load(Ordering::Acquire) {
                continue;
            }
            let empty = AppendEntriesRequest { vote, prev_log_id: None, leader_commit: None, entries: Vec::new() };
            // Without an answer, the next heartbeat follows. A failure of the snapshot shows in its own call.
            let _ = tokio::time::timeout(self.heartbeat, self.call(Call::Append(empty))).await;
            if let Some(higher) = self.link.vote_above(vote) {
                return higher;
            }
        }
    }
}

fn replied(result: Result<Reply, CallError>) -> Result<Reply, RpcError> {
    match result {
        // Without a pause, openraft would retry in a busy loop until a member whose Raft has stopped exits.
        Ok(Reply::Failed(reason)) => Err(RPCError::Unreachable(Unreachable::new(&AnyError::error(reason)))),
        Ok(reply) => Ok(reply),
        Err(error) => Err(sort(&error)),
    }
}

fn sort(error: &CallError) -> RpcError {
    match error {
        // openraft waits before it tries an unreachable member again.
        CallError::Unreachable { .. } | CallError::Full { .. } => RPCError::Unreachable(Unreachable::new(error)),
        _ => RPCError::Network(NetworkError::new(error)),
    }
}

fn appended(reply: Reply) -> Result<AppendEntriesResponse<NodeId>, RpcError> {
    match reply {
        // From an empty member that accepts no entries. openraft asserts that a success matches at least one.
        Reply::Append(AppendEntriesResponse::PartialSuccess(None)) => {
            Err(RPCError::Unreachable(Unreachable::new(&AnyError::error("the member accepts no entries"))))
        }
        Reply::Append(response) => Ok(response),
        reply => Err(unexpected(&reply)),
    }
}

fn unexpected(reply: &Reply) -> RpcError {
    RPCError::Unreachable(Unreachable::new(&AnyError::error(format!("unexpected reply: {reply:?}"))))
}

impl RaftNetwork<TypeConfig> for Network {
    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<AppendEntriesResponse<NodeId>, RpcError> {
        let (vote, previous) = (rpc.vote, rpc.prev_log_id);
        // From a response that came too late for openraft.
        if let Some(higher) = self.link.vote_above(vote) {
            return Ok(AppendEntriesResponse::HigherVote(higher));
        }
        // Before a message with this commit index is sent.
        self.visible.fetch_max(rpc.leader_commit.map_or(0, |committed| committed.index), Ordering::AcqRel);
        if rpc.entries.is_empty() {
            let call = if self.lane.can_wait(&rpc) { Call::CommitIndex(rpc) } else { Call::Append(rpc) };
            return appended(self.call(call).await?);
        }
        let joined = self.lane.append(rpc).map_err(|error| sort(&error))?;
        let mut waiting = Waiting { lane: &self.lane, vote, previous, joined };
        let Some(joined) = &mut waiting.joined else {
            return Err(RPCError::Network(NetworkError::new(&AnyError::error("no entries to send"))));
        };
        let (last, is_all) = (joined.last, joined.is_all);
        let result = (&mut joined.reply).await;
        if let Some(Joined { commit_reply: Some(reply), .. }) = waiting.joined.take() {
            self.lane.keep_reply(reply);
        }
        let response = appended(replied(result.unwrap_or_else(|_| {
            Err(CallError::Broken { address: self.peer.address.clone(), reason: "closed".into() })
        }))?);
        self.lane.note(Some(last), response.as_ref().ok());
        match response? {
            AppendEntriesResponse::Success if !is_all => Ok(AppendEntriesResponse::PartialSuccess(Some(last))),
            response => Ok(response),
        }
    }

    async fn vote(&mut self, rpc: VoteRequest<NodeId>, _option: RPCOption) -> Result<VoteResponse<NodeId>, RpcError> {
        if let Some(response) = self.link.take_ballot(&rpc) {
            return Ok(response);
        }
        match self.call(Call::Vote(rpc)).await? {
            Reply::Vote(response) => Ok(response),
            reply => Err(unexpected(&reply)),
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<NodeId>, StreamingError<TypeConfig, Fatal<NodeId>>> {
        let mut backoff = self.snapshot_backoff.clone();
        let transfer = async {
            let address = &self.peer.address;
            let sent =
                send_snapshot::send(&self.peers, &self.transfers, self.target, address, &self.dir, vote, snapshot)
                    .await;
            if let Err(error @ (SendError::Broken(_) | SendError::Rejected(_))) = &sent {
                let pause = backoff.next_delay();
                tracing::warn!(peer = self.target, %address, %error, ?pause, "sending a snapshot failed");
                // Each attempt copies the whole state.
                tokio::time::sleep(pause).await;
            }
            sent
        };
        let sent = tokio::select! {
            sent = transfer => sent,
            higher = self.send_heartbeats(vote) => return Ok(SnapshotResponse::new(higher)),
            closed = cancel => return Err(StreamingError::Closed(closed)),
        };
        self.snapshot_backoff = if sent.is_ok() { SNAPSHOT_BACKOFF } else { backoff };
        match sent {
            Ok(vote) => Ok(SnapshotResponse::new(vote)),
            Err(SendError::Rejected(reason)) => {
                let error = StorageError::from(StorageIOError::write_snapshot(None, AnyError::error(reason)));
                let error = RemoteError::new_with_node(self.target, self.peer.clone(), Fatal::from(error));
                Err(StreamingError::RemoteError(error))
            }
            Err(SendError::Unreachable(error) | SendError::Broken(error)) => {
                Err(StreamingError::Unreachable(Unreachable::new(&error)))
            }
        }
    }

    fn backoff(&self) -> openraft::network::Backoff {
        openraft::network::Backoff::new(std::iter::repeat(UNREACHABLE_PAUSE))
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::io;
    use std::pin::Pin;

    use super::super::message::Frame;
    use super::super::{PeerConnector, PeerStream, testing};
    use super::*;
    use crate::entry::{Entry, IncomingSnapshot, SnapshotData, SnapshotMeta};

    const LEADER: Vote = Vote { leader_id: openraft::LeaderId { term: 7, node_id: 1 }, committed: true };
    const HEARD_BEFORE_ANOTHER: u64 = 20;

    /// A member that never finishes a snapshot. It answers heartbeats, and in the end knows a later leader.
    #[derive(Default)]
    struct Slow(Arc<AtomicU64>);

    impl PeerConnector for Slow {
        fn connect(&self, _: String) -> Pin<Box<dyn Future<Output = io::Result<PeerStream>> + Send>> {
            let heard = Arc::clone(&self.0);
            let stream = testing::member(move |frame| {
                let Ok(Call::Append(heartbeat)) = Frame::parse(frame.clone()).unwrap().call() else { return None };
                assert_eq!(heartbeat.vote, LEADER);
                Some(Reply::Append(match heard.fetch_add(1, Ordering::SeqCst) {
                    HEARD_BEFORE_ANOTHER.. => AppendEntriesResponse::HigherVote(Vote::new(8, 3)),
                    _ => AppendEntriesResponse::Success,
                }))
            });
            Box::pin(async move { Ok(stream) })
        }
    }

    /// A member that has all entries at once. It reports the commit index of each call without entries.
    struct Quick(tokio::sync::mpsc::UnboundedSender<Option<LogId>>);

    impl PeerConnector for Quick {
        fn connect(&self, _: String) -> Pin<Box<dyn Future<Output = io::Result<PeerStream>> + Send>> {
            let heard = self.0.clone();
            let stream = testing::member(move |frame| {
                let call = Frame::parse(frame.clone()).unwrap().call();
                let Ok(Call::Append(commit_reply) | Call::CommitIndex(commit_reply)) = call else { return None };
                if commit_reply.entries.is_empty() {
                    heard.send(commit_reply.leader_commit).unwrap();
                }
                Some(Reply::Append(AppendEntriesResponse::Success))
            });
            Box::pin(async move { Ok(stream) })
        }
    }

    /// The commit index has to go out even if the reply to the entries is already there.
    #[tokio::test]
    async fn sends_the_commit_index_when_the_entries_are_already_answered() {
        let (dir, (sender, mut heard)) = (tempfile::tempdir().unwrap(), tokio::sync::mpsc::unbounded_channel());
        let mut network = network(Quick(sender), dir.path()).await;
        let id = |index| LogId::new(openraft::CommittedLeaderId::new(7, 1), index);
        let entries = vec![Entry { log_id: id(5), payload: openraft::EntryPayload::Blank }];
        let request =
            AppendEntriesRequest { vote: LEADER, prev_log_id: Some(id(4)), entries, leader_commit: Some(id(4)) };
        let replication = AppendEntriesRequest { leader_commit: None, ..request.clone() };
        let joined = network.lane.append(replication).unwrap().unwrap();
        while joined.reply.is_empty() {
            tokio::task::yield_now().await;
        }
        network.lane.keep(LEADER, Some(id(4)), joined);
        let response = network.append_entries(request, RPCOption::new(Duration::MAX)).await.unwrap();
        assert!(matches!(response, AppendEntriesResponse::Success), "{response:?}");
        let committed = tokio::time::timeout(Duration::from_secs(10), heard.recv()).await;
        assert_eq!(committed.unwrap().unwrap(), Some(id(4)));
    }

    /// A member that answers heartbeats, and has not stored the entries yet.
    struct Busy;

    impl PeerConnector for Busy {
        fn connect(&self, _: String) -> Pin<Box<dyn Future<Output = io::Result<PeerStream>> + Send>> {
            let stream = testing::member(|frame| match Frame::parse(frame.clone()).unwrap().call() {
                Ok(Call::Append(commit_reply) | Call::CommitIndex(commit_reply)) if commit_reply.entries.is_empty() => {
                    Some(Reply::Append(AppendEntriesResponse::Success))
                }
                _ => None,
            });
            Box::pin(async move { Ok(stream) })
        }
    }

    #[tokio::test]
    async fn a_member_that_still_receives_entries_counts_for_the_quorum() {
        let dir = tempfile::tempdir().unwrap();
        let mut network = network(Busy, dir.path()).await;
        let id = |index| LogId::new(openraft::CommittedLeaderId::new(7, 1), index);
        let entry = Entry { log_id: id(5), payload: openraft::EntryPayload::Blank };
        let link = Arc::clone(&network.link);
        let mut append = async |limit| {
            let (prev_log_id, entries) = (Some(id(4)), vec![entry.clone()]);
            let request = AppendEntriesRequest { vote: LEADER, prev_log_id, entries, leader_commit: None };
            let sent = network.append_entries(request, RPCOption::new(Duration::MAX));
            // openraft limits the time in the same way.
            tokio::time::timeout(limit, sent).await
        };
        for _ in 0..3_000 {
            append(Duration::from_millis(20)).await.unwrap_err();
            if link.acknowledged_at().is_some() {
                break;
            }
        }
        assert!(link.acknowledged_at().is_some());
    }

    async fn network(connector: impl PeerConnector, dir: &std::path::Path) -> Network {
        let mut factory = NetworkFactory {
            leadership: Arc::default(),
            peers: Arc::new(Peers::new(Arc::new(connector), Arc::default())),
            replication: Arc::default(),
            dir: dir.to_owned(),
            transfers: SnapshotTransfers::default(),
            heartbeat: Duration::from_millis(1),
            visible: Arc::default(),
        };
        factory.new_client(2, &Peer { name: "c2".to_owned(), address: "127.0.0.1:2".to_owned() }).await
    }

    #[tokio::test]
    async fn a_member_that_gets_a_snapshot_gets_heartbeats_meanwhile() {
        let (dir, member) = (tempfile::tempdir().unwrap(), Slow::default());
        let heard = Arc::clone(&member.0);
        let mut network = network(member, dir.path()).await;
        let file = Arc::new(IncomingSnapshot::create(dir.path()).unwrap());
        let snapshot = Snapshot { meta: SnapshotMeta::default(), snapshot: Box::new(SnapshotData::Incoming(file)) };
        let sent = network.full_snapshot(LEADER, snapshot, std::future::pending(), RPCOption::new(Duration::MAX)).await;
        assert_eq!(sent.unwrap().vote, Vote::new(8, 3), "the vote of the later leader");
        assert!(heard.load(Ordering::SeqCst) > HEARD_BEFORE_ANOTHER);
    }
}
