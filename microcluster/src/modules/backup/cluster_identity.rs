//! Identifies the owner of a backup: a cluster, and one incarnation of it.
//!
//! A new cluster gets a new ID, also if it is restored from a backup. A copy of a state directory keeps the ID, but
//! the recovery that makes the copy usable starts a new incarnation.

use std::fmt;

use crate::db::{self, AsInternal, Consistency};
use crate::membership::tables::skipped_writes;
use crate::node::Node;

/// A row in the settings of the cluster, which a restore does not copy.
const SELECT_ID: &str = "SELECT value FROM core_cluster_settings WHERE name = 'backup_id'";
const INSERT_ID: &str = "INSERT OR IGNORE INTO core_cluster_settings (name, value) VALUES ('backup_id', ?1)";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ClusterIdentity {
    pub cluster: String,
    /// Names the last recovery from a lost quorum.
    pub incarnation: String,
}

impl ClusterIdentity {
    /// Reads the identity, and creates the ID if the cluster has none yet. Afterwards the local replica has all
    /// acknowledged writes.
    pub async fn establish(node: &Node) -> Result<ClusterIdentity, db::Error> {
        loop {
            if let Some(cluster) = node.system_db.query_row_as(Consistency::Linearizable, SELECT_ID, ()).await? {
                return ClusterIdentity::new(node, cluster).await;
            }
            node.system_db.execute(INSERT_ID, (random_id(),)).await?;
        }
    }

    /// Reads the identity from the local replica. `None` before the cluster's first backup.
    pub async fn local(node: &Node) -> Option<ClusterIdentity> {
        let cluster = node.system_db.query_row_as(Consistency::Local, SELECT_ID, ()).await.ok()??;
        ClusterIdentity::new(node, cluster).await.ok()
    }

    /// Parses the `owner` field of a backup description.
    pub fn parse(text: &str) -> Option<ClusterIdentity> {
        let (cluster, incarnation) = text.split_once('/')?;
        Some(ClusterIdentity { cluster: cluster.to_owned(), incarnation: incarnation.to_owned() })
    }

    async fn new(node: &Node, cluster: String) -> Result<ClusterIdentity, db::Error> {
        let last = node.system_db.internal().generation().own().unwrap_or_default();
        let incarnation = node.system_db.read(Consistency::Local, move |db| skipped_writes::incarnation(db, last));
        Ok(ClusterIdentity { cluster, incarnation: incarnation.await? })
    }
}

impl fmt::Display for ClusterIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.cluster, self.incarnation)
    }
}

/// The first Raft term of this incarnation; 0 for a cluster that was never recovered.
pub(super) fn first_term(node: &Node) -> u64 {
    node.system_db.internal().generation().own().unwrap_or_default().term
}

pub(super) fn random_id() -> String {
    format!("{:032x}", rand::random::<u128>())
}
