//! Checks the application's migrations against the tables in which they record themselves.

use super::Upgrades;
use crate::db::{self, AsInternal, Consistency, JournalReport};

impl Upgrades {
    /// Why this release's migrations contradict those in the local replica. Logs each tolerated difference once.
    pub async fn migration_mismatch(&self) -> Result<Option<String>, db::Error> {
        if !self
            .external_schema
            .iter()
            .chain(self.module_schemas.values().flatten())
            .any(|update| update.internal().has_journal())
        {
            return Ok(None);
        }
        let (external, modules) = (self.external_schema.clone(), self.module_schemas.clone());
        let report =
            self.system_db.read(Consistency::Local, move |db| JournalReport::of_application(db, &external, &modules));
        let JournalReport { errors, warnings, .. } = report.await?;
        let mut logged = self.journal_warnings.lock();
        for warning in warnings.iter().filter(|warning| !logged.contains(warning)) {
            tracing::warn!("{warning}");
        }
        *logged = warnings;
        Ok(errors.into_iter().next())
    }
}
