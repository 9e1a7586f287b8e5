//! Compares a migration folder with the table `_sqlx_migrations`.

use std::collections::BTreeMap;

use microcluster::db::rusqlite::{self, Connection};
use microcluster_db::internal::{Journal, JournalReport};
use sqlx_core::error::BoxDynError;
use sqlx_core::migrate::{Migration, Migrator};

use crate::sqlite::migration_sql::table_name;

/// The up migrations of a release.
pub(super) struct Folder {
    pub table: String,
    pub migrations: Vec<Migration>,
    ignores_missing: bool,
    allows_mismatch: bool,
}

/// A row of the table.
struct Applied {
    is_complete: bool,
    checksum: Vec<u8>,
    /// Applied by microcluster 0.1.8 or earlier, which let later releases change the migration.
    is_unchecked: bool,
}

impl Folder {
    pub fn new(migrator: &Migrator, allows_mismatch: bool) -> Folder {
        let upward = migrator.iter().filter(|migration| !migration.migration_type.is_down_migration());
        let (table, migrations) = (migrator.table_name.to_string(), upward.cloned().collect());
        Folder { table, migrations, ignores_missing: migrator.ignore_missing, allows_mismatch }
    }

    /// The number of migrations in a file, which must be the first ones.
    pub fn version_of(&self, file: &Connection) -> Result<u64, BoxDynError> {
        let rows = self.rows(file)?;
        let is_applied = |migration: &&Migration| rows.contains_key(&migration.version);
        let count = self.migrations.iter().take_while(is_applied).count();
        if let Some(Migration { version, .. }) = self.migrations[count..].iter().find(is_applied) {
            let gap = self.migrations[count].version;
            return Err(
                format!("the file has migration {version}, but not {gap}: apply it with `sqlx migrate run`").into()
            );
        }
        let mismatch = rows.iter().find_map(|(version, row)| self.mismatch(*version, row));
        mismatch.map_or(Ok(count as u64), |message| Err(message.into()))
    }

    fn has_table(&self, connection: &Connection) -> rusqlite::Result<bool> {
        let sql = "SELECT count(*) FROM sqlite_schema WHERE name = ?1 COLLATE NOCASE";
        connection.query_row(sql, [self.table()], |row| row.get(0))
    }

    fn rows(&self, connection: &Connection) -> rusqlite::Result<BTreeMap<i64, Applied>> {
        if !self.has_table(connection)? {
            return Ok(BTreeMap::new());
        }
        let columns = "CAST(version AS INTEGER), success IS TRUE, CAST(checksum AS BLOB), execution_time IS -1";
        let mut rows = connection.prepare(&format!("SELECT {columns} FROM {} WHERE version NOT NULL", self.table))?;
        let read = |row: &rusqlite::Row<'_>| {
            let (version, is_complete, checksum, is_unchecked) = row.try_into()?;
            Ok((version, Applied { is_complete, checksum, is_unchecked }))
        };
        rows.query_map((), read)?.collect()
    }

    fn mismatch(&self, version: i64, row: &Applied) -> Option<String> {
        Some(match self.migrations.iter().find(|migration| migration.version == version) {
            _ if !row.is_complete => {
                format!(
                    "migration {version} is partly applied: repair the database, and delete that row of {}",
                    self.table
                )
            }
            None if !self.ignores_missing => {
                format!("the database has migration {version}, which this release lacks: use a release with it")
            }
            Some(migration) if *migration.checksum != *row.checksum => {
                format!("migration {version} was modified after it was applied: restore its original text")
            }
            _ => return None,
        })
    }
}

impl Journal for Folder {
    fn table(&self) -> &str {
        table_name(&self.table)
    }

    fn compare(&self, connection: &Connection, counted: usize, has_upgrade: bool) -> rusqlite::Result<JournalReport> {
        let (rows, mut report) = (self.rows(connection)?, JournalReport::default());
        let mut note = |message, is_unchecked| match is_unchecked || self.allows_mismatch {
            true => report.warnings.push(message),
            false => report.errors.push(message),
        };
        for (version, row) in &rows {
            if let Some(message) = self.mismatch(*version, row) {
                note(message, row.is_unchecked);
            }
        }
        // An earlier release may have had the first migrations as plain SQL, which leaves no rows.
        let mut unrecorded = counted.saturating_sub(rows.len());
        // But the table is created with its first row, so plain SQL comes before that row.
        let first_recorded = self.has_table(connection)?.then(|| rows.keys().next().copied().unwrap_or(i64::MIN));
        for (index, Migration { version, .. }) in self.migrations.iter().enumerate() {
            let mut is_applied = rows.contains_key(version);
            if !is_applied && unrecorded > 0 {
                (is_applied, unrecorded) = (true, unrecorded - 1);
                if first_recorded.is_some_and(|first| first < *version) {
                    let message = format!(
                        "migration {version} was applied, but {} has no row for it: start with `allow_mismatch`, and \
                         call `Migrator::run` if it was undone, or else `Migrator::skip`",
                        self.table
                    );
                    note(message, rows.range(version..).any(|(_, later)| later.is_unchecked));
                }
            }
            if !is_applied && !has_upgrade && index < counted {
                let message = format!(
                    "migration {version} is not applied, because a release must have more migrations than its cluster: \
                     restore the removed ones, or add an empty one"
                );
                note(message, rows.range(version..).any(|(_, later)| later.is_unchecked));
            }
            report.applied.push(is_applied);
        }
        Ok(report)
    }
}
