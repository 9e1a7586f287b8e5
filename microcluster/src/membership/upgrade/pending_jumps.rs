//! Adds the [pending jumps](crate::membership::tables::pending_jumps) of counters to the upgrade that creates their
//! tables, so that no request gets a number in between.

use rusqlite::Connection;

use super::Upgrades;
use crate::db::{self, AsInternal, Consistency, Statement, Upgrade};
use crate::membership::tables::pending_jumps::PendingJump;

impl Upgrades {
    /// Applies an upgrade with the jumps that it makes possible. A jump that fails does not block the upgrade: it stays
    /// pending, and the task that retries it reports the error.
    pub(super) async fn upgrade_with_jumps(&self, upgrade: Upgrade<'_>) -> Result<bool, db::Error> {
        let jumps = self.jumps_due_after(&upgrade).await?;
        if !jumps.is_empty() {
            let scripts: String = jumps.iter().map(PendingJump::script).collect();
            let finally = format!("{}\n;\n{scripts}", upgrade.finally);
            match self.upgrade_with_feeds(Upgrade { finally: &finally, ..upgrade.clone() }).await {
                Err(db::Error::Sql { .. } | db::Error::Constraint { .. }) => {}
                applied => return applied,
            }
        }
        self.upgrade_with_feeds(upgrade).await
    }

    /// All pending jumps, if the SQL of the migrations does not show which tables they create.
    async fn jumps_due_after(&self, upgrade: &Upgrade<'_>) -> Result<Vec<PendingJump>, db::Error> {
        let pending = self.system_db.read(Consistency::Local, PendingJump::all).await?;
        let mut migrations = self.external_schema.iter().chain(self.module_schemas.values().flatten());
        if pending.is_empty() || migrations.any(|migration| migration.internal().text().is_none()) {
            return Ok(pending);
        }
        let texts = self.system_db.internal().application_texts(upgrade.clone()).await?;
        let mut due = pending.clone();
        let select = move |schema: &Connection| {
            due.retain(|jump| jump.is_due(schema));
            due
        };
        let parts = texts.into_iter().map(Statement::new).collect();
        Ok(self.app_db.internal().try_on_schema(parts, select).await?.unwrap_or(pending))
    }
}
