//! Finishes a restore whose file has lacked migrations, or has had other machines.

use rusqlite::Connection;

use super::Upgrades;
use crate::db::{self, Consistency, HeldTable, Statement};

/// The NULL breaks a constraint, so nothing changes if another restore has followed.
const GUARD: &str = "INSERT INTO core_schema (kind, version) SELECT 'guard', NULL \
                     WHERE ?2 <> (SELECT ifnull(max(version), 0) FROM core_schema WHERE kind = ?1)";

impl Upgrades {
    /// On the leader, puts back the held rows whose tables have had their migrations. Once no migration is due, puts
    /// back the others too, and lets the application use the restored tables. That is also the case after a member has
    /// returned to the release of those tables.
    pub(super) async fn end_restore_epoch(&self) -> Result<(), db::Error> {
        if !self.system_db.status().is_leader() {
            return Ok(());
        }
        let view = self.view().await?;
        if !view.restore_epoch.awaits_migrations() {
            return Ok(());
        }
        let is_last = view.due(&self.local.versions.level()).is_none();
        if is_last {
            // A row that the application rejects must not keep it from serving. The task for the machines reports it.
            self.membership.sync_machines().await.ok();
        }
        let put_back = move |db: &Connection| {
            let mut statements = Vec::new();
            for held in HeldTable::all(db)? {
                let version = held.version_in(&view.cluster);
                if is_last || version >= held.version {
                    statements.push(Statement::new(GUARD).bind(held.kind.clone()).bind(version.cast_signed()));
                    statements.extend(held.put_back(db)?);
                }
            }
            statements.extend(is_last.then(|| view.restore_epoch.end()));
            Ok(statements)
        };
        let statements = self.system_db.read(Consistency::Local, put_back).await?;
        if !statements.is_empty() {
            self.system_db.batch(statements).await?;
        }
        Ok(())
    }
}
