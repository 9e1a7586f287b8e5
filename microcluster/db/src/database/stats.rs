//! Replication and storage statistics for metrics and bug reports, and the progress of long steps.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use serde_json::{Value, json};

use super::Database;
use crate::entry::NodeId;
use crate::raft::network::progress::steps_of;
use crate::state::{Condition, free_bytes, state_file};
use crate::support::internal_handle::Internal;
use crate::support::latencies::RawHistogram;
use crate::support::progress::{Progress, Steps};
use crate::support::state_files;
use crate::support::tasks::{blocking, join_all};
use crate::write::LockMetrics;

/// How long Raft's task may take to tell its commit index. It is late when it waits for the disk.
const COMMIT_TIMEOUT: Duration = Duration::from_millis(100);

/// Figures of this member's database.
#[derive(Debug)]
pub struct Stats {
    /// `None` if Raft's task is busy.
    pub commit_index: Option<u64>,
    /// How many entries each follower lacks, while this member leads.
    pub lag: BTreeMap<NodeId, u64>,
    /// How often this member became a candidate since it was opened.
    pub candidacies: u64,
    /// How many of these followed the loss of a leader.
    pub unplanned_candidacies: u64,
    pub log_bytes: u64,
    /// How long the syncs of the log took.
    pub sync_times: RawHistogram,
    pub disk: Disk,
    /// How many transactions and plain writes wait here for the write lock.
    pub waiting_writes: usize,
    pub write_lock: Arc<LockMetrics>,
}

/// The state and the disk below it.
#[derive(Debug, Default)]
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
    /// The term and the index of the last entry in this member's log. Of two logs, the greater pair is the newer one.
    pub fn log_end(&self) -> (u64, u64) {
        self.inner.log.ends().1.map_or((0, 0), |last| (last.leader_id.term, last.index))
    }

    /// Starts a check of the disk that writes nothing. A hung or read-only disk then shows as it does after a write.
    pub fn probe_disk(&self) {
        self.inner.log.probe();
    }

    /// Whether this member knows of nothing that would delay or reject an application's next write.
    pub fn has_unhindered_writes(&self) -> bool {
        let consensus = &self.inner.consensus;
        consensus.condition() == Condition::default()
            && consensus.lag().is_none()
            && self.inner.shared.disk.failures().is_empty()
            && self.waiting_writes() == 0
    }

    fn waiting_writes(&self) -> usize {
        self.inner.transactions.waiting() + self.inner.service.sequencer.waiting()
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

    /// Reads the figures. Needs no other member.
    pub async fn stats(&self) -> Stats {
        let inner = &self.inner;
        let position = tokio::time::timeout(COMMIT_TIMEOUT, inner.consensus.vote_and_committed()).await;
        let (last, stored) = (self.status().last_log_index, inner.consensus.stored_by_followers());
        let lag = stored.into_iter().map(|(id, stored)| (id, last.saturating_sub(stored))).collect();
        let dir = inner.service.dir.join(state_files::STATE);
        Stats {
            commit_index: position.ok().flatten().map(|(_, committed)| committed.map_or(0, |log_id| log_id.index)),
            lag,
            unplanned_candidacies: inner.consensus.leadership.unplanned_candidacies.load(Ordering::Relaxed),
            candidacies: inner.consensus.leadership.candidacies.load(Ordering::Relaxed),
            log_bytes: inner.log.stats().bytes,
            sync_times: inner.log.sync_times().clone(),
            waiting_writes: self.waiting_writes(),
            write_lock: Arc::clone(&inner.service.sequencer.metrics),
            disk: blocking("disk space", move || Disk::of(&dir)).await.unwrap_or_default(),
        }
    }
}

impl Disk {
    fn of(dir: &Path) -> Disk {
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
