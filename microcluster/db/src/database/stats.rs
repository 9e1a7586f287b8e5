//! Replication and storage statistics for metrics and bug reports, and the progress of long steps.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use serde_json::{Value, json};

use super::{Database, Inner};
use crate::entry::NodeId;
use crate::raft::network::progress::steps_of;
use crate::state::activity::RunningWorkUnit;
use crate::state::{free_bytes, state_file};
use crate::support::internal_handle::Internal;
use crate::support::latencies::RawHistogram;
use crate::support::progress::{Progress, Steps};
use crate::support::state_files;
use crate::support::tasks::join_all;
use crate::write::LockMetrics;

/// Figures of this member's database.
#[derive(Debug)]
pub struct Stats {
    pub commit_index: u64,
    /// The term and the index of the last entry in the log. Of two logs, the greater pair is the newer one.
    pub log_end: (u64, u64),
    /// How many entries each follower lacks, while this member leads.
    pub lag: BTreeMap<NodeId, u64>,
    /// Whether this leader is sending a snapshot, which a change of the voters would restart.
    pub is_sending_snapshot: bool,
    /// How often this member became a candidate since it was opened.
    pub candidacies: u64,
    /// How many of these followed the loss of a leader.
    pub unplanned_candidacies: u64,
    pub log_bytes: u64,
    /// How long the syncs of the log took.
    pub sync_times: RawHistogram,
    /// The size of the write-ahead log and what holds it, if that needs attention.
    pub large_wal: Option<String>,
    /// How many transactions and plain writes wait here for the write lock.
    pub waiting_writes: usize,
    pub write_lock: Arc<LockMetrics>,
    /// The statements and transactions that are running.
    pub running: Vec<RunningWorkUnit>,
    /// How many sessions are in a transaction.
    pub open_transactions: usize,
    /// How many writes have been slow.
    pub slow_writes: u64,
    /// How many transactions have failed with [`Error::ResultMismatch`](crate::Error::ResultMismatch).
    pub result_mismatches: u64,
    /// How many sessions have returned to their pool with a transaction or a changed setting.
    pub session_resets: u64,
}

/// The state and the disk below it.
#[derive(Debug, Default)]
#[allow(missing_docs)]
pub struct Disk {
    /// The state file and its write-ahead log.
    pub state_bytes: u64,
    pub wal_bytes: u64,
    /// What the daemon may still write.
    pub free_bytes: u64,
    pub size_bytes: u64,
    pub free_inodes: u64,
    /// 0 if the file system does not count them.
    pub inodes: u64,
}

/// Reports what the member has stored and is doing.
impl Internal<Database> {
    /// Starts a check of the disk that writes nothing. A hung or read-only disk then shows as it does after a write.
    pub fn probe_disk(&self) {
        self.inner.log.probe();
    }

    /// The long steps of this member.
    pub fn steps(&self) -> &Steps {
        &self.inner.shared.steps
    }

    /// The long steps of the other members that respond, with their names.
    pub async fn steps_of_others(&self) -> Vec<(String, Vec<Progress>)> {
        let inner = &self.inner;
        let mut others = self.status().nodes;
        others.remove(&inner.service.node_id);
        let calls = others
            .into_iter()
            .map(|(id, peer)| async move { (peer.name, steps_of(&inner.consensus.peers, id, &peer.address).await) });
        join_all(calls).await
    }

    /// Reads the figures from memory.
    pub fn stats(&self) -> Stats {
        let Inner { consensus, log, shared, service, transactions, .. } = &**self.inner;
        let (last, stored) = (self.status().last_log_index, consensus.stored_by_followers());
        let applied = *shared.applied.borrow();
        Stats {
            commit_index: log.committed().max(applied),
            log_end: log.ends().1.map_or((0, 0), |last| (last.leader_id.term, last.index)),
            lag: stored.into_iter().map(|(id, stored)| (id, last.saturating_sub(stored))).collect(),
            is_sending_snapshot: consensus.transfers.is_running(),
            unplanned_candidacies: consensus.leadership.unplanned_candidacies.load(Ordering::Relaxed),
            candidacies: consensus.leadership.candidacies.load(Ordering::Relaxed),
            log_bytes: log.stats().bytes,
            sync_times: log.sync_times().clone(),
            large_wal: shared.wal.report(&shared.activity),
            waiting_writes: transactions.waiting() + service.sequencer.waiting(),
            write_lock: Arc::clone(&service.sequencer.metrics),
            running: shared.activity.list(),
            open_transactions: Arc::strong_count(&self.inner.open_transactions) - 1,
            slow_writes: shared.activity.slow_writes(),
            result_mismatches: transactions.mismatches(),
            session_resets: shared.activity.session_resets(),
        }
    }
}

impl Disk {
    /// Measures the database in `database_dir`. Blocks for as long as the disk does.
    pub fn of(database_dir: &Path) -> Disk {
        let dir = &database_dir.join(state_files::STATE);
        let state = state_file::existing(dir).ok().flatten();
        let wal_bytes = state.as_deref().map_or(0, state_file::wal_bytes);
        let state_bytes = state.as_deref().map_or(0, state_file::bytes) + wal_bytes;
        let Ok(disk) = rustix::fs::statvfs(dir) else { return Disk { state_bytes, wal_bytes, ..Disk::default() } };
        Disk {
            state_bytes,
            wal_bytes,
            free_bytes: free_bytes(dir).unwrap_or_default(),
            size_bytes: disk.f_blocks * disk.f_frsize,
            free_inodes: disk.f_favail,
            inodes: disk.f_files,
        }
    }
}

/// How long Raft's task may take to respond. It is late while it waits for the disk.
const RAFT_TIMEOUT: Duration = Duration::from_secs(1);

impl fmt::Debug for Database {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let node_id = self.status().node_id;
        f.debug_struct("Database").field("node_id", &node_id).field("is_open", &self.is_open()).finish_non_exhaustive()
    }
}

/// Describes the database for a bug report.
impl Internal<Database> {
    /// Describes the Raft state, without any log entry or row. Needs no other member.
    pub async fn debug_state(&self) -> Value {
        let (consensus, status) = (&self.inner.consensus, self.status());
        let position = tokio::time::timeout(RAFT_TIMEOUT, consensus.vote_and_committed()).await.ok().flatten();
        let nodes = status.nodes.iter().map(|(id, peer)| (id, json!({"name": peer.name, "address": peer.address})));
        let corruption = self.condemnation().borrow().clone().or_else(|| self.corruption().reason());
        json!({
            "node_id": status.node_id,
            "state": format!("{:?}", status.state),
            "term": status.term,
            "leader": status.leader,
            "has_quorum": status.has_quorum,
            "is_responsive": position.is_some(),
            "vote": position.map(|(vote, _)| vote),
            "committed": position.and_then(|(_, committed)| committed),
            "purged": self.inner.log.ends().0,
            "last_log_index": status.last_log_index,
            "applied_index": status.applied_index,
            "stored_by_followers": consensus.stored_by_followers(),
            "voters": status.voters,
            "learners": status.learners,
            "is_joint": status.is_joint,
            "nodes": nodes.collect::<BTreeMap<_, _>>(),
            "recovery": self.generation().own().map(|recovery| recovery.to_string()),
            "damage": corruption,
            "timings": format!("{:?}", self.inner.timings),
        })
    }
}
