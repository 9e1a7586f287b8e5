//! What the database records for aggregated mode.

use microcluster::db::Consistency;

use super::Store;
use crate::wire::api_error::Result;

/// The namespaces that an object has created implicitly, and that are empty again.
const UNUSED_NAMESPACES: &str = "FROM apiserver_objects WHERE resource = 'namespaces' AND namespace = '' \
    AND deleting = 0 AND NOT instr(body, '\"managedFields\"') \
    AND name NOT IN ('default', 'kube-public', 'kube-system') \
    AND name NOT IN (SELECT namespace FROM apiserver_objects)";

impl Store {
    /// Whether any member has ever served a host cluster. Custom objects may then have owners that only the host knows.
    pub async fn is_aggregated(&self) -> Result<bool> {
        let sql = "SELECT 1 FROM apiserver_newest WHERE kinds = 'aggregated'";
        let row: Option<i64> = self.database.query_row(Consistency::Local, sql, (), |row| row.get(0)).await?;
        Ok(row.is_some())
    }

    /// Records that for all members, so that one which starts without a host deletes nothing.
    pub async fn mark_aggregated(&self) -> Result<()> {
        if !self.is_aggregated().await? {
            let sql = "INSERT INTO apiserver_newest VALUES ('aggregated', 0) ON CONFLICT DO NOTHING";
            self.database.execute(sql, ()).await?;
        }
        Ok(())
    }

    /// Deletes the local stand-ins for the host's namespaces once they are empty. The next object creates one again.
    pub async fn delete_unused_namespaces(&self) -> Result<()> {
        let sql = format!("SELECT 1 {UNUSED_NAMESPACES} LIMIT 1");
        let row: Option<i64> = self.database.query_row(Consistency::Local, &sql, (), |row| row.get(0)).await?;
        if row.is_some() {
            self.database.execute(&format!("DELETE {UNUSED_NAMESPACES}"), ()).await?;
        }
        Ok(())
    }
}
