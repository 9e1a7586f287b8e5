//! An sqlx migration folder as the application's schema.

use microcluster::db::rusqlite::{self, Connection};
use microcluster::{FileVersion, SchemaUpdate};
use sqlx_core::migrate::{Migration, Migrator};

/// The columns of the table in which sqlx records the applied migrations.
const COLUMNS: &str = "version BIGINT PRIMARY KEY, description TEXT NOT NULL, \
    installed_on TIMESTAMP NOT NULL DEFAULT CURRENT_TIMESTAMP, success BOOLEAN NOT NULL, checksum BLOB NOT NULL, \
    execution_time BIGINT NOT NULL";

/// Converts sqlx's migrations for [`Builder::schema`](microcluster::Builder::schema). Down migrations are left out.
///
/// The cluster applies them, and keeps the table `_sqlx_migrations` up to date, so that sqlx's own driver can open a
/// copy of the database. A new migration must have the highest version. Otherwise the upgrade fails on the primary key
/// of that table, and changes nothing.
pub fn schema(migrator: &Migrator) -> Vec<SchemaUpdate> {
    let table = &migrator.table_name;
    let update = |migration: &Migration| {
        let (version, description) = (migration.version, migration.description.replace('\'', "''"));
        let checksum: String = migration.checksum.iter().map(|byte| format!("{byte:02x}")).collect();
        // A migration may rely on the transaction that sqlx puts around it, and contain `COMMIT; …; BEGIN`.
        let (begin, commit) = if migration.no_tx { ("", "") } else { ("BEGIN; ", "\n; COMMIT") };
        // On one line, so that the line numbers in errors stay close to those of the file.
        SchemaUpdate::sql(format!(
            "CREATE TABLE IF NOT EXISTS {table} ({COLUMNS}); \
             INSERT INTO {table} (version, description, success, checksum, execution_time) \
             VALUES ({version}, '{description}', TRUE, x'{checksum}', -1); {begin}{}{commit}",
            migration.sql.as_str()
        ))
    };
    upward(migrator).map(update).collect()
}

/// Tells [`Builder::import`](microcluster::Builder::import) how many of the migrations a file has, from its table
/// `_sqlx_migrations`. As in sqlx, a file without that table has none.
///
/// The import fails unless the file has exactly the first migrations, with the same checksums.
pub fn file_version(migrator: &Migrator) -> FileVersion {
    let (table, known) = (migrator.table_name.to_string(), upward(migrator).cloned().collect::<Vec<_>>());
    FileVersion::function(move |file| {
        let applied = applied(file, &table)?;
        match mismatch(&applied, &known) {
            None => Ok(Some(applied.len() as u64)),
            Some(message) => Err(message.into()),
        }
    })
}

fn upward(migrator: &Migrator) -> impl Iterator<Item = &Migration> {
    migrator.iter().filter(|migration| !migration.migration_type.is_down_migration())
}

struct Applied {
    version: i64,
    is_complete: bool,
    checksum: Vec<u8>,
}

fn applied(file: &Connection, table: &str) -> rusqlite::Result<Vec<Applied>> {
    let has_table = "SELECT count(*) FROM sqlite_schema WHERE name = ?1 COLLATE NOCASE";
    if !file.query_row(has_table, [table.trim_matches('"')], |row| row.get::<_, bool>(0))? {
        return Ok(Vec::new());
    }
    let mut rows = file.prepare(&format!("SELECT version, success, checksum FROM {table} ORDER BY version"))?;
    rows.query_map((), |row| Ok(Applied { version: row.get(0)?, is_complete: row.get(1)?, checksum: row.get(2)? }))?
        .collect()
}

/// Explains why `applied` is not a prefix of `known`.
fn mismatch(applied: &[Applied], known: &[Migration]) -> Option<String> {
    applied.iter().enumerate().find_map(|(index, Applied { version, is_complete, checksum })| {
        let Some(position) = known.iter().position(|migration| migration.version == *version) else {
            return Some(format!("the file has migration {version}, which this release lacks: use a release with it"));
        };
        if !is_complete {
            Some(format!("migration {version} is partly applied in the file: repair the file, and delete that row"))
        } else if position > index {
            let skipped = known[index].version;
            Some(format!("the file has migration {version}, but not {skipped}: apply it with `sqlx migrate run`"))
        } else if *known[position].checksum != **checksum {
            Some(format!("migration {version} was modified after the file applied it: restore its original text"))
        } else {
            None
        }
    })
}
