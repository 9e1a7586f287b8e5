//! Checks the application's migrations against the cluster's record, and against the journals of drivers.

use super::Upgrades;
use crate::db::{self, Consistency, JournalReport, Level, level, level_in};
use crate::membership::tables::migrations::{Comparison, Conflict, MigrationRecord};

/// How this release's migrations compare with the local replica, at one log entry.
#[derive(Clone, Default)]
pub(super) struct MigrationCheck {
    pub level: Level,
    pub record: MigrationRecord,
    /// Why this release must neither serve nor migrate.
    pub mismatch: Option<String>,
    /// The mismatch may exist only because the replica lacks later log entries.
    pub may_be_stale: bool,
    /// The edited or replaced migrations that the application has not accepted.
    changes: Vec<String>,
    /// The differences that drivers tolerate.
    journal_warnings: Vec<String>,
}

impl Upgrades {
    /// Why this release's migrations contradict those in the local replica.
    pub async fn migration_mismatch(&self) -> Result<Option<String>, db::Error> {
        Ok(self.check_migrations().await?.mismatch)
    }

    /// A warning for each edited or replaced migration that the application has not accepted.
    pub fn changed_migrations(&self) -> Vec<String> {
        self.last_check.lock().changes.clone()
    }

    pub(super) async fn check_migrations(&self) -> Result<MigrationCheck, db::Error> {
        let (external, modules) = (self.external_schema.clone(), self.module_schemas.clone());
        let lists = self.migration_lists.clone();
        let check = self.system_db.read(Consistency::Local, move |db| {
            let journals = JournalReport::of_application(db, &external, &modules)?;
            let (level, record) = (level(db)?, MigrationRecord::read(db)?);
            let Comparison { conflicts, warnings: changes } = Comparison::for_serving(&lists, &record, &level);
            let conflict = conflicts.first().filter(|_| journals.errors.is_empty());
            let may_be_stale = conflict.is_some_and(|conflict| !matches!(conflict, Conflict::Moved { .. }));
            let mismatch = conflict.map(|conflict| format!("{conflict}. No migration was run. {}", conflict.remedy()));
            let mismatch = mismatch.or(journals.errors.into_iter().next());
            Ok(MigrationCheck { level, record, mismatch, may_be_stale, changes, journal_warnings: journals.warnings })
        });
        check.await
    }

    /// Keeps a check for `status`, and logs each tolerated difference once.
    pub(super) fn publish_check(&self, check: MigrationCheck) {
        let mut last = self.last_check.lock();
        for warning in check.changes.iter().chain(&check.journal_warnings) {
            if !last.changes.contains(warning) && !last.journal_warnings.contains(warning) {
                tracing::warn!("{warning}");
            }
        }
        *last = check;
    }

    /// Adds this release's edited migration texts to the record. An upgrade records them too, but a release that only
    /// edits migrations causes no upgrade.
    pub(super) async fn record_later_texts(&self) -> Result<(), db::Error> {
        let MigrationCheck { level, record, mismatch, .. } = self.last_check.lock().clone();
        if mismatch.is_some() || self.awaits_import() {
            return Ok(());
        }
        let Some(additions) = record.additions(&self.migration_lists, &level) else { return Ok(()) };
        // A restore may have set the cluster back meanwhile. The coordinator then takes another step.
        let add = self.system_db.local_transaction(move |tx| match level_in(tx)? == level {
            true => tx.execute_batch(&additions),
            false => Ok(()),
        });
        add.await
    }
}
