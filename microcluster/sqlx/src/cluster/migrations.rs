//! An sqlx migration folder as the application's schema.

mod journal;

use std::sync::Arc;

use microcluster::{FileVersion, SchemaUpdate};
use microcluster_db::internal::AsInternal;
use sqlx_core::migrate::Migrator;

use crate::sqlite::migration_sql;
use journal::Folder;

/// Converts sqlx's migrations for [`Builder::schema`](microcluster::Builder::schema). Down migrations are left out.
///
/// The cluster records them in `_sqlx_migrations`, and applies those that the table lacks, in the order of their
/// versions. As with sqlx, the start fails if an applied migration was modified or removed.
///
/// - The start also fails if a row of `_sqlx_migrations` was deleted. A member that detects a mismatch after its start
///   responds with 503.
/// - The number of migrations is the schema version, so it cannot shrink, and `undo` fails. Add a migration instead.
/// - `PRAGMA foreign_keys=OFF` works even inside sqlx's transaction.
/// - Writes fail if they use a column default with `'localtime'`. Rebuild its table in a new migration. You can keep
///   the old migration: a new cluster accepts it, because the later one removes the default.
///
/// Without this function, `Migrator::run` and `undo` work, but do not wait for the other members' upgrade.
pub fn schema(migrator: &Migrator) -> Vec<SchemaUpdate> {
    schema_with(migrator, SchemaOptions::default())
}

/// Like [`schema`], with options.
pub fn schema_with(migrator: &Migrator, options: SchemaOptions) -> Vec<SchemaUpdate> {
    let folder = Arc::new(Folder::new(migrator, options.allows_mismatch));
    let updates = folder.migrations.iter().enumerate().map(|(index, migration)| {
        let sql = [
            migration_sql::create_table(&folder.table),
            migration_sql::record(&folder.table, migration),
            migration_sql::body(migration, !options.disables_foreign_keys),
        ];
        let name = format!("{} ({})", migration.version, migration.description);
        SchemaUpdate::sql(sql.concat()).into_internal().recorded_in(folder.clone(), index, name)
    });
    updates.collect()
}

/// The options of [`schema_with`].
#[derive(Debug, Clone, Copy, Default)]
#[must_use]
pub struct SchemaOptions {
    disables_foreign_keys: bool,
    allows_mismatch: bool,
}

impl SchemaOptions {
    /// Sets whether the migrations run with foreign keys. Default: `true`. Disable them if the application migrated on
    /// a connection without them. Otherwise `DROP TABLE` fails if it would cascade to the referencing rows.
    pub fn foreign_keys(self, is_on: bool) -> Self {
        SchemaOptions { disables_foreign_keys: !is_on, ..self }
    }

    /// Only logs a warning if the migrations contradict `_sqlx_migrations`, so that the daemon starts and an operator
    /// can correct that table. Default: `false`.
    pub fn allow_mismatch(self, allows_mismatch: bool) -> Self {
        SchemaOptions { allows_mismatch, ..self }
    }
}

/// Tells [`Builder::import`](microcluster::Builder::import) how many of the migrations a file has, from its table
/// `_sqlx_migrations`. As in sqlx, a file without that table has none.
///
/// The import fails unless the file has exactly the first migrations, with the same checksums.
pub fn file_version(migrator: &Migrator) -> FileVersion {
    let folder = Folder::new(migrator, false);
    FileVersion::function(move |file| folder.version_of(file).map(Some))
}
