//! This member's Raft state for a bug report.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use serde_json::{Value, json};

use super::Database;
use crate::support::internal_handle::Internal;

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
