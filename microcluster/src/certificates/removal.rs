//! Removes an operator's certificate for an additional server from the table, and from each member's files.

use super::{Certificates, InstallError, all};
use crate::certificates::tls;
use crate::db::{Consistency, Transaction};
use crate::tasks::blocking;

const RECORD_EVENT: &str = "INSERT INTO core_cluster_events (at, kind, detail) \
                            SELECT CAST(round(unixepoch('subsec') * 1000) AS INTEGER), 'certificate', name \
                            FROM core_certificates WHERE name = ?1";

impl Certificates {
    /// Undoes [`Certificates::set`] for an additional server.
    pub async fn unset(&self, server: &str) -> Result<(), InstallError> {
        let name = server.to_owned();
        let delete = move |tx: &Transaction<'_>| {
            tx.execute(RECORD_EVENT, (name.as_str(),))?;
            tx.execute("DELETE FROM core_certificates WHERE name = ?1", (name.as_str(),)).map(drop)
        };
        self.system_db.local_transaction(delete).await?;
        self.install_everywhere(Some(server)).await
    }

    /// Removes the key pairs that came from the table and are no longer in it. Needs a quorum only if there are any.
    pub async fn remove_unset(&self, only: Option<&str>) -> Result<(), InstallError> {
        if self.names_without_row(only).await?.is_empty() {
            return Ok(());
        }
        // A replica that is being rebuilt, or replays its log, is older than the files.
        self.system_db.linearize().await?;
        let (mut installed, mut removed) = (self.installed.lock().await, Ok(()));
        for name in self.names_without_row(only).await? {
            installed.retain(|row| row.name != name);
            tracing::info!(name, "removing a certificate that the cluster no longer has");
            let dir = self.local.dir.clone();
            removed = removed.and(blocking("certificate", move || tls::remove(&dir, &name)).await?);
        }
        Ok(removed?)
    }

    async fn names_without_row(&self, only: Option<&str>) -> Result<Vec<String>, InstallError> {
        let dir = self.local.dir.clone();
        let mut names = blocking("certificates", move || dir.shared_key_pairs()).await??;
        names.retain(|name| only.is_none_or(|only| only == name));
        if !names.is_empty() {
            let rows = self.system_db.read(Consistency::Local, all).await?;
            names.retain(|name| rows.iter().all(|row| row.name != *name));
        }
        Ok(names)
    }
}
