//! Migrations that record themselves in a table, as sqlx's do. The table decides which of them are pending, and shows
//! whether a release has changed one that is applied.

use std::sync::Arc;

use rusqlite::Connection;

use super::{ModuleSchemas, SchemaUpdate};
use crate::Database;
use crate::state::level;
use crate::support::internal_handle::Internal;

/// The table in which a tool records its migrations.
pub trait Journal: Send + Sync {
    /// The name of the table, without schema and quotes.
    fn table(&self) -> &str;

    /// Compares the tool's migrations with the table. The schema version covers the first `counted` of them.
    /// `has_upgrade` is true if this release raises the version, which the cluster needs to apply any migration.
    fn compare(&self, connection: &Connection, counted: usize, has_upgrade: bool) -> rusqlite::Result<JournalReport>;
}

/// How a list of migrations compares with a database.
#[derive(Debug, Default)]
pub struct JournalReport {
    /// For each migration, whether the database has it.
    pub applied: Vec<bool>,
    /// Differences that keep the member from serving.
    pub errors: Vec<String>,
    /// Differences that are only logged.
    pub warnings: Vec<String>,
}

impl Internal<SchemaUpdate> {
    /// The table in which a driver records this migration, in lower case.
    pub fn journal(&self) -> Option<String> {
        self.0.entry.as_ref().map(|(journal, _)| journal.table().to_ascii_lowercase())
    }
}

/// Knows the tables in which drivers record migrations.
impl Internal<Database> {
    /// Whether the members compare this table with their migrations.
    pub fn is_journal(&self, table: &str) -> bool {
        self.inner.journals.contains(&table.to_ascii_lowercase())
    }
}

impl JournalReport {
    /// Compares the migrations of an application, followed by those of its modules.
    pub fn of_application(
        connection: &Connection,
        external: &[SchemaUpdate],
        modules: &ModuleSchemas,
    ) -> rusqlite::Result<JournalReport> {
        let (level, mut report) = (level(connection)?, JournalReport::default());
        report.add(connection, external, level.external)?;
        for (module, list) in modules {
            report.add(connection, list, level.modules.version(module))?;
        }
        Ok(report)
    }

    /// Appends a list, which has `version` in the database. A migration without a journal goes by its position.
    pub(super) fn add(&mut self, connection: &Connection, list: &[SchemaUpdate], version: u64) -> rusqlite::Result<()> {
        let version = usize::try_from(version).unwrap_or(usize::MAX);
        let start = self.applied.len();
        self.applied.extend((0..list.len()).map(|position| position < version));
        let entries = list.iter().enumerate().filter_map(|(position, update)| Some((position, update.entry.as_ref()?)));
        let mut entries: Vec<_> = entries.collect();
        while let Some(&(_, (journal, _))) = entries.first() {
            let own: Vec<_> = entries.extract_if(.., |(_, (other, _))| Arc::ptr_eq(journal, other)).collect();
            let counted = own.iter().filter(|(position, _)| *position < version).count();
            let report = journal.compare(connection, counted, list.len() > version)?;
            for (position, (_, index)) in own {
                if let Some(is_applied) = report.applied.get(*index) {
                    self.applied[start + position] = *is_applied;
                }
            }
            self.errors.extend(report.errors);
            self.warnings.extend(report.warnings);
        }
        Ok(())
    }
}
