//! The SQL that applies and records an sqlx migration. Nothing before the migration's text has a line break, so that
//! errors have the line numbers of its file.

use data_encoding::HEXLOWER;
use microcluster::client::sql::statements;
use microcluster_db::internal::Pragma;
use sqlx_core::migrate::Migration;

/// The name of a migrator's table as the schema has it.
pub(crate) fn table_name(table: &str) -> &str {
    table.trim_start_matches("main.").trim_matches(['"', '`', '[', ']'])
}

/// Creates the table in which sqlx records the applied migrations.
pub(crate) fn create_table(table: &str) -> String {
    format!(
        "CREATE TABLE IF NOT EXISTS {table} (version BIGINT PRIMARY KEY, description TEXT NOT NULL, \
         installed_on TIMESTAMP NOT NULL DEFAULT CURRENT_TIMESTAMP, success BOOLEAN NOT NULL, checksum BLOB NOT NULL, \
         execution_time BIGINT NOT NULL); "
    )
}

/// Adds a migration's row, which fails if it exists. An execution time of -1 would mark it as unchecked.
pub(crate) fn record(table: &str, migration: &Migration) -> String {
    let (version, description) = (migration.version, migration.description.replace('\'', "''"));
    let checksum = HEXLOWER.encode(&migration.checksum);
    format!(
        "INSERT INTO {table} (version, description, success, checksum, execution_time) \
         VALUES ({version}, '{description}', TRUE, x'{checksum}', 0); "
    )
}

/// The migration as a part of one request.
pub(crate) fn body(migration: &Migration, has_foreign_keys: bool) -> String {
    let (original, mut sql) = (migration.sql.as_str(), migration.sql.as_str().to_owned());
    for statement in statements(original) {
        // It cannot be part of a request, and the cluster frees unused space itself.
        let is_vacuum = statement.text.trim_end_matches(';').trim().eq_ignore_ascii_case("VACUUM");
        // SQLite ignores it within sqlx's transaction, and a rebuild after it would delete child rows.
        let is_ignored = !has_foreign_keys && !migration.no_tx && foreign_keys(statement.text) == Some(true);
        // It has no effect, and clusters have recorded their migrations without it.
        let is_unsupported =
            Pragma::parse(statement.text).is_some_and(|pragma| pragma.name.eq_ignore_ascii_case("secure_delete"));
        if is_vacuum || is_ignored || is_unsupported {
            let blank: String = statement.text.bytes().map(|byte| if byte == b'\n' { '\n' } else { ' ' }).collect();
            sql.replace_range(statement.offset..statement.offset + blank.len(), &blank);
        }
    }
    let pragma = if has_foreign_keys { "" } else { "PRAGMA foreign_keys = unchecked; " };
    // A migration may rely on the transaction that sqlx puts around it, and contain `COMMIT; …; BEGIN`.
    if migration.no_tx { format!("{pragma}{sql}") } else { format!("{pragma}BEGIN; {sql}\n; COMMIT") }
}

fn foreign_keys(statement: &str) -> Option<bool> {
    Pragma::parse(statement).filter(|pragma| pragma.name.eq_ignore_ascii_case("foreign_keys"))?.is_on()
}
