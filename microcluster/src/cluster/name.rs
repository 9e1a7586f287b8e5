//! The cluster's display name. It is stored as a settings row, which earlier versions ignore.

use microcluster_client::ClusterName;

use crate::cluster::node::Node;
use crate::db::{self, Consistency, Level};

impl Node {
    /// The name in the local replica, because people need it most when the cluster has no quorum.
    pub async fn cluster_name(&self) -> Result<Option<ClusterName>, db::Error> {
        if !self.db.has_version(Level::STATEMENTS) {
            return Ok(None);
        }
        let sql = "SELECT value FROM core_cluster_settings WHERE name = 'name'";
        self.db.query_row_as(Consistency::Local, sql, ()).await
    }

    /// Returns once the local replica has the new name.
    pub async fn name_cluster(&self, name: ClusterName) -> Result<(), db::Error> {
        let sql = "INSERT OR REPLACE INTO core_cluster_settings (name, value) VALUES ('name', ?1)";
        self.db.execute(sql, (name.as_str(),)).await?;
        tracing::info!(%name, "the cluster was renamed");
        self.db.linearize().await
    }
}
