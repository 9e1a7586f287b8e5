//! The application's CRDs as the cluster has last served them. They are in a system table, which a restore keeps, so
//! any leader can install them again without asking the other members.

use microcluster::db::Consistency;
use microcluster_db::internal::AsInternal as _;
use serde_json::Value;

use super::Store;
use crate::wire::api_error::{ApiError, Result};

const LAST_RESTORE: &str = "SELECT ifnull(max(number), 0) FROM core_cluster_restores";

impl Store {
    /// The number of the newest restore on this member, or 0.
    pub async fn last_restore(&self) -> Result<i64> {
        Ok(self.database.query_row(Consistency::Local, LAST_RESTORE, (), |row| row.get(0)).await?.unwrap_or(0))
    }

    /// Records that the CRD has had this `spec` at some time after the restore with this number.
    pub async fn record_in_force(&self, name: &str, spec: &Value, restore: i64) -> Result<()> {
        let row = (name, spec.to_string(), restore);
        let same = "SELECT 1 FROM core_cluster_definitions WHERE name = ?1 AND spec = ?2 AND restore = ?3";
        if self.database.query_row(Consistency::Local, same, row.clone(), |_| Ok(())).await?.is_none() {
            let sql = "INSERT OR REPLACE INTO core_cluster_definitions (name, spec, restore) VALUES (?1, ?2, ?3)";
            self.database.internal().core().execute(sql, row).await?;
        }
        Ok(())
    }

    /// The `spec` that the CRD had before a restore, until the leader has recorded it again.
    pub async fn spec_before_restore(&self, name: &str) -> Result<Option<Value>> {
        let Some(spec) = self.before_restore::<String>("spec", name).await? else { return Ok(None) };
        serde_json::from_str(&spec).map_err(|error| ApiError::internal(format!("cannot read the CRD {name}: {error}")))
    }

    /// Whether there is a [`spec_before_restore`](Self::spec_before_restore).
    pub async fn awaits_reinstallation(&self, name: &str) -> Result<bool> {
        Ok(self.before_restore::<i64>("restore", name).await?.is_some())
    }

    async fn before_restore<T>(&self, column: &str, name: &str) -> Result<Option<T>>
    where
        T: microcluster::db::rusqlite::types::FromSql + Send + 'static,
    {
        let sql =
            format!("SELECT {column} FROM core_cluster_definitions WHERE name = ?1 AND restore < ({LAST_RESTORE})");
        Ok(self.database.query_row(Consistency::Local, &sql, [name], |row| row.get(0)).await?)
    }
}
