//! Facade over openraft: starts it with its supporting tasks. Higher layers use Raft only through this type.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::errors::{InitializeError, RaftError};
use openraft::impls::ProgressResponder;
use openraft::raft::VoteRequest;
use openraft::{Config, SnapshotPolicy, StepDownPolicy};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::adaptive_timeouts::Timeouts;
use super::elections::Elections;
use super::group_apply::GroupApply;
use super::health::{CommitDelay, PeerTable};
use super::leader_tracking::Leadership;
use super::membership::ReconfigurationLock;
use super::network::restore_transfer::fetch_state;
use super::network::{
    Backlog, NetworkFactory, OpenCall, OpenCalls, PeerConnector, Peers, RecoveryGeneration, Reply, SnapshotTransfers,
};
use super::read_index::{Quorum, ReadIndex};
use super::status::{self, Status};
use super::{AppendRequest, Raft, SYNC_MAX, log_compaction};
use crate::entry::{Command, Error, LogId, NodeId, Peer, Snapshot, TypeConfig, Vote};
use crate::log::LogStore;
use crate::state::{Replica, StateMachine};
use crate::support::errors::chain;
use crate::support::own_tasks::OwnTasks;
use crate::timeouts::Timings;

/// The most entries in one call.
pub(crate) const APPEND_ENTRIES_MAX: u64 = 512;
/// openraft's lease of a leader, about a century. A leader accepts no writes once that has expired, which a fixed time
/// would do between the responses of distant voters. [`Elections`] decides when voters may elect another leader.
const ENDLESS_LEASE: Duration = Duration::from_secs(u32::MAX as u64);

/// This member's Raft node.
pub(crate) struct Consensus {
    pub node_id: NodeId,
    /// The connections to the other members.
    pub peers: Arc<Peers>,
    pub generation: Arc<RecoveryGeneration>,
    pub transfers: SnapshotTransfers,
    pub held: log_compaction::HeldEntries,
    pub leadership: Arc<Leadership>,
    pub read_index: ReadIndex,
    pub group_apply: GroupApply,
    /// Updated when the leader, the membership or the quorum changes.
    pub status_watch: watch::Receiver<Status>,
    /// Held while a member has the write lock. Membership changes and leadership transfers queue for it, because
    /// they would roll that member's transaction back.
    pub reconfiguration: ReconfigurationLock,
    pub timings: Timings,
    pub timeouts: Arc<Timeouts>,
    pub(super) raft: Raft,
    pub(super) elections: Arc<Elections>,
    pub(super) health: parking_lot::Mutex<PeerTable>,
    pub(super) commit_delay: CommitDelay,
    /// Held during a leadership transfer.
    pub(super) transfer: tokio::sync::Mutex<()>,
    pub(super) log: LogStore,
    pub(super) shared: Arc<Replica>,
    open_calls: Arc<OpenCalls>,
    /// Applies backpressure while the state machine cannot keep up with the log.
    backlog: Backlog,
}

/// The inputs for starting Raft.
pub(crate) struct Start {
    pub node_id: NodeId,
    pub log: LogStore,
    pub state_machine: StateMachine,
    pub connector: Arc<dyn PeerConnector>,
    pub timings: Timings,
}

/// Startup and shutdown.
impl Consensus {
    /// Starts Raft. Its tasks are among `tasks`, and stop when `cancelled` fires.
    pub async fn start(
        start: Start,
        tasks: &OwnTasks,
        cancelled: &CancellationToken,
    ) -> Result<Arc<Consensus>, String> {
        let Start { node_id, log, state_machine, connector, timings } = start;
        let shared = Arc::clone(state_machine.shared());
        log.follow(shared.applied.subscribe());
        // A crash may come after the state was replaced with a later one, but before the log has followed. openraft
        // would not start if that log has uncommitted entries at or beyond the state's index.
        if let Some(applied) = state_machine.applied_at_start().filter(|applied| log.ends().1 < Some(*applied)) {
            log.purge_upto(applied).await.map_err(|error| chain(&error))?;
        }
        let has_begun = state_machine.applied_at_start().is_some() || log.ends().1.is_some();
        let generation = Arc::new(RecoveryGeneration::new(Arc::clone(&shared), has_begun));
        let peers = Arc::new(Peers::new(connector, Arc::clone(&generation)));
        let (transfers, open_calls) = (SnapshotTransfers::default(), Arc::new(OpenCalls::default()));
        let leadership = Arc::new(Leadership::default());
        let network = NetworkFactory {
            peers: Arc::clone(&peers),
            open_calls: Arc::clone(&open_calls),
            log: log.clone(),
            dir: state_machine.dir().to_owned(),
            transfers: transfers.clone(),
            joiner_waits: Arc::default(),
            timings: timings.clone(),
            visible: Arc::clone(&shared.visible),
            metrics: Arc::default(),
        };
        let metrics = Arc::clone(&network.metrics);
        let joiner_waits = Arc::clone(&network.joiner_waits);
        let raft = Raft::new(node_id, Arc::new(raft_config(&timings)?), network, log.clone(), state_machine.clone());
        let raft = raft.await.map_err(|error| error.to_string())?;
        metrics.get_or_init(|| raft.metrics());
        // Only now, because the daemon serves nothing until Raft has started. No entry is applied before an election.
        state_machine.retry_until(cancelled.clone());

        let (timeouts, stop) = (Arc::new(Timeouts::new(timings.clone())), || cancelled.clone());
        // Raft may be waiting in a purge for the state machine, and must get to see its error.
        let (failed, purging) = (state_machine.failed(), log.clone());
        tasks.spawn_critical(
            "apply failure",
            stop().run_until_cancelled_owned(async move {
                failed.cancelled().await;
                purging.stop_waiting();
            }),
        );
        let (disk, closing, stopping) = (Arc::clone(&shared.disk), log.clone(), raft.clone());
        let supervisor = tasks.supervisor.clone();
        tasks.spawn_critical(
            "emergency stop",
            stop().run_until_cancelled_owned(async move {
                tokio::select! {
                    biased;
                    _ = disk.stopped() => {}
                    _ = supervisor.fatal_panic() => {}
                }
                closing.stop_waiting();
                // `Consensus::shutdown` reports a panic.
                drop(stopping.shutdown().await);
            }),
        );
        let first_status =
            Status::from_metrics(&raft.metrics().borrow_watched(), timeouts.quorum(), &peers, &leadership.contact);
        let (status_sender, status_watch) = watch::channel(first_status);
        fetch_from_others(&state_machine, status_watch.clone(), Arc::clone(&peers), stop());
        let quorum = Quorum {
            node_id,
            raft: raft.clone(),
            log: log.clone(),
            peers: Arc::clone(&peers),
            shared: Arc::clone(&shared),
            timeouts: Arc::clone(&timeouts),
        };
        tasks.spawn_critical(
            "Raft status",
            status::watch_metrics(quorum.clone(), status_sender, Arc::clone(&leadership), stop()),
        );
        let (read_index, confirm_reads) = ReadIndex::new(quorum.clone(), Arc::clone(&leadership), stop());
        let held = log_compaction::HeldEntries::new(shared.space.subscribe());
        let context = (raft.clone(), log.clone(), transfers.clone(), held.clone(), shared.applied.subscribe());
        tasks.spawn_restarting("log compaction", cancelled, &context, |(raft, log, transfers, held, applied), task| {
            log_compaction::run(raft, log, transfers, held, applied, task)
        });
        let context = (raft.clone(), log.clone(), joiner_waits);
        tasks.spawn_restarting("snapshots for joiners", cancelled, &context, |(raft, log, joiner_waits), task| {
            log_compaction::purge_start_for_joiners(raft, log, joiner_waits, task)
        });
        let elections = Arc::new(Elections::new(quorum, Arc::clone(&leadership), &timings));
        let timer = Arc::clone(&elections);
        tasks.spawn_critical("elections", stop().run_until_cancelled_owned(async move { timer.run().await }));
        let consensus = Arc::new(Consensus {
            node_id,
            peers,
            generation,
            transfers,
            held,
            leadership,
            read_index,
            group_apply: GroupApply::default(),
            status_watch,
            reconfiguration: ReconfigurationLock::default(),
            commit_delay: CommitDelay::default(),
            raft,
            backlog: Backlog::new(timings.heartbeat),
            timings,
            timeouts,
            elections,
            health: parking_lot::Mutex::default(),
            transfer: tokio::sync::Mutex::default(),
            log,
            shared,
            open_calls,
        });
        tasks.spawn_critical("read index", confirm_reads);
        tasks.spawn_restarting("quorum check", cancelled, &consensus, |it, _| async move { it.check_quorum().await });
        tasks.spawn_restarting("leader placement", cancelled, &consensus, |it, _| async move {
            it.probe_and_place().await;
        });
        tasks.spawn_restarting("version floor", cancelled, &consensus, |it, task| async move {
            it.yield_to_earlier_versions(&task).await;
        });
        Ok(consensus)
    }

    /// Bootstraps a cluster with this node as its only member.
    pub async fn initialise(&self, peer: Peer) -> Result<(), Error> {
        match self.raft.initialize(BTreeMap::from([(self.node_id, peer)])).await {
            Ok(()) => Ok(()),
            Err(RaftError::APIError(InitializeError::NotAllowed(_))) => {
                Err(Error::Refused { message: "the database is already initialised".to_owned() })
            }
            Err(error) => Err(Error::Fatal(error.to_string())),
        }
    }

    pub async fn shutdown(&self) {
        if let Err(error) = self.raft.shutdown().await {
            tracing::error!(%error, "the Raft task panicked");
        }
    }

    /// Why Raft has stopped.
    pub fn stop_reason(&self) -> String {
        if let Some(reason) = self.shared.disk.failed_sync() {
            return format!("{reason}; repair the disk or free space on it, and start the daemon again");
        }
        let metrics = self.raft.metrics();
        let state = &metrics.borrow_watched().running_state;
        state.as_ref().err().map_or_else(|| "Raft has stopped".to_owned(), ToString::to_string)
    }
}

/// Local operations.
impl Consensus {
    pub fn status(&self) -> Status {
        Status::from_metrics(
            &self.raft.metrics().borrow_watched(),
            self.timeouts.quorum(),
            &self.peers,
            &self.leadership.contact,
        )
    }

    pub fn term(&self) -> u64 {
        self.raft.metrics().borrow_watched().current_term
    }

    /// The index of the last durable entry on each follower, while this member is the leader.
    pub fn stored_by_followers(&self) -> BTreeMap<NodeId, u64> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let followers = metrics.replication.iter().flatten().filter(|(id, _)| **id != self.node_id);
        followers.map(|(id, stored)| (*id, stored.map_or(0, |log_id| log_id.index))).collect()
    }

    /// This member's vote and the last committed log id. Waits for the Raft task; `None` if it has stopped.
    pub async fn vote_and_committed(&self) -> Option<(Vote, Option<LogId>)> {
        self.raft.with_raft_state(|state| (*state.vote_ref(), state.local_committed().copied())).await.ok()
    }

    /// The term and the last log index, after all earlier proposals and before any later one. `None` if no leader is
    /// elected.
    pub async fn term_and_last_index(&self) -> Option<(u64, u64)> {
        let position = self.raft.with_raft_state(|state| (*state.vote_ref(), state.log_ids.last().copied()));
        let (vote, last) = position.await.ok()?;
        vote.is_committed().then(|| (vote.leader_id.term, last.map_or(0, |last| last.index)))
    }

    /// Appends an entry to the leader's log; `None` if Raft has stopped.
    ///
    /// The returned future resolves to the entry's index once it is applied, or to `None` if the outcome is unknown:
    /// another leader may have overwritten the entry here, but it may survive in other logs and still be committed.
    pub async fn propose(&self, command: Command) -> Option<impl Future<Output = Option<u64>> + use<>> {
        let (responder, applied) = ProgressResponder::complete_only();
        self.raft.client_write_ff(command, Some(responder)).await.ok()?;
        Some(async move { Some(applied.await.ok()?.ok()?.log_id.index) })
    }

    /// Sets whether this member prefers other voters to become the leader.
    pub fn avoid_leadership(&self, avoids_leadership: bool) {
        self.elections.avoid_leadership(avoids_leadership);
    }

    /// Asks the other members for their version floors.
    pub async fn survey_versions(&self) -> super::VersionSurvey {
        self.elections.floor.survey().await
    }

    /// Sets the members that should lead if they can, and those that should lead only if no other can.
    pub fn prefer_leaders(&self, members: BTreeSet<NodeId>, last_resorts: BTreeSet<NodeId>) {
        *self.leadership.preferred.lock() = members;
        *self.leadership.last_resorts.lock() = last_resorts;
    }

    /// For tests that force openraft to do something that it would otherwise do later, or never.
    #[cfg(test)]
    pub fn openraft(&self) -> &Raft {
        &self.raft
    }
}

/// Handlers for RPCs from other members.
impl Consensus {
    /// Records contact from the leader with `vote` before Raft handles the message, as Raft may be waiting for the
    /// disk.
    pub fn note_leader(&self, vote: Vote) {
        if self.log.vote().is_none_or(|stored| vote >= stored) {
            self.leadership.contact.note(vote);
        }
    }

    /// Handles an AppendEntries RPC. `has_next` says that the next one has already arrived.
    pub async fn append(&self, mut request: AppendRequest, has_next: bool) -> Reply {
        // A follower whose disk hangs must not count towards the leader's quorum by responding to heartbeats.
        if self.log.pace().read().busy >= SYNC_MAX {
            return Reply::Failed("the disk of this member hangs".to_owned());
        }
        let (now, applied) = (Instant::now(), *self.shared.applied.borrow());
        self.commit_delay.note(request.leader_commit.map_or(0, |log_id| log_id.index), applied, now);
        self.group_apply.thin_out(&mut request, has_next, now);
        let vote = request.vote;
        let reply = match self.backlog.append(&self.raft, &self.shared, request).await {
            Ok(response) => Reply::Append(response),
            Err(error) => Reply::Failed(error.to_string()),
        };
        if reply.accepts_leader() {
            self.leadership.contact.note(vote);
        }
        reply
    }

    /// Installs a fully received snapshot from the leader with `vote`.
    pub async fn install_snapshot(&self, vote: Vote, snapshot: Snapshot) -> Reply {
        match self.raft.install_full_snapshot(vote, snapshot).await {
            Ok(response) => Reply::Snapshot(response.vote),
            Err(error) => Reply::Failed(error.to_string()),
        }
    }

    /// Handles a RequestVote RPC.
    pub async fn vote(&self, request: VoteRequest<TypeConfig>) -> Reply {
        self.elections.vote(request).await.map_or_else(|error| Reply::Failed(error.to_string()), Reply::Vote)
    }

    /// PreVote: whether this member would vote for a candidate whose last log id is `last`.
    pub fn would_vote(&self, last: Option<LogId>) -> bool {
        self.elections.would_vote(last)
    }

    /// Starts an election because the leader is transferring leadership to this member.
    pub async fn campaign(&self) {
        self.elections.campaign().await;
    }

    /// Starts an election in this member's slot, because the connection from the leader with `vote` has closed.
    pub async fn succeed(&self, vote: Vote) {
        self.elections.succeed(vote).await;
    }

    /// While the guard lives, another member is waiting for a response, so followers get the commit index immediately.
    pub fn open_call(&self) -> OpenCall<'_> {
        self.open_calls.begin()
    }
}

/// Lets the state machine fetch another member's state if it lacks a restore file.
fn fetch_from_others(
    state_machine: &StateMachine,
    status: watch::Receiver<Status>,
    peers: Arc<Peers>,
    cancelled: CancellationToken,
) {
    let shared = Arc::clone(state_machine.shared());
    state_machine.fetch_with(Box::new(move |least, dir| {
        // The present members, because all those from the time of the restore may have left.
        let status = status.clone();
        let others = move || {
            let Status { node_id, mut nodes, .. } = status.borrow().clone();
            nodes.remove(&node_id);
            nodes
        };
        let (peers, shared) = (Arc::clone(&peers), Arc::clone(&shared));
        let fetch = async move { fetch_state(&peers, &shared, others, least, dir).await };
        Box::pin(cancelled.clone().run_until_cancelled_owned(fetch))
    }));
}

fn raft_config(timings: &Timings) -> Result<Config, String> {
    let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    Config {
        cluster_name: "microcluster".to_owned(),
        heartbeat_interval: millis(timings.heartbeat),
        // openraft only logs a vote that takes longer, and still counts it.
        election_timeout_min: millis(SYNC_MAX),
        election_timeout_max: millis(ENDLESS_LEASE),
        // `Elections` starts the elections.
        enable_elect: false,
        enable_leader_restore: Some(false),
        removed_leader_step_down: StepDownPolicy::After(0),
        // A follower that was restored from an older copy has lost acknowledged entries.
        allow_log_reversion: Some(true),
        // The leader replicates its entries while it syncs them.
        broadcast_submitted_on_append: Some(true),
        // More than `Backlog` admits, so that a stalled state machine does not block Raft.
        state_machine_channel_size: Some(8_192),
        max_payload_entries: APPEND_ENTRIES_MAX,
        // `log_compaction` shortens the log by its bytes, not by its entries.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        ..Config::default()
    }
    .validate()
    .map_err(|error| error.to_string())
}
