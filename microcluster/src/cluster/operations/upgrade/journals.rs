//! Checks the application's migrations against the cluster's checksums, and against the journals of drivers.

use super::Upgrades;
use crate::db::{self, Consistency, JournalReport};

impl Upgrades {
    /// Why this release's migrations contradict those in the local replica. Logs each tolerated difference once.
    pub async fn migration_mismatch(&self) -> Result<Option<String>, db::Error> {
        let (external, modules) = (self.external_schema.clone(), self.module_schemas.clone());
        let checksums = self.checksums.clone();
        let report = self.system_db.read(Consistency::Local, move |db| {
            let mut report = JournalReport::of_application(db, &external, &modules)?;
            checksums.compare(db, &mut report).map(|()| report)
        });
        let JournalReport { errors, warnings, .. } = report.await?;
        let mut logged = self.journal_warnings.lock();
        for warning in warnings.iter().filter(|warning| !logged.contains(warning)) {
            tracing::warn!("{warning}");
        }
        *logged = warnings;
        Ok(errors.into_iter().next())
    }
}
