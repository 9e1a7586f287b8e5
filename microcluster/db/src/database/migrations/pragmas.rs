//! Limits a pragma to its migration, although all migrations of an upgrade form one request.

use std::collections::BTreeMap;

use microcluster_client::sql::statements;

use super::SchemaUpdate;
use crate::sql::{Pragma, begins_with, contains, left_unused};
use crate::support::internal_handle::AsInternal;

/// A setting that a migration has changed and not restored.
struct Leftover {
    statement: String,
    /// No write followed it, so it can only be meant for later migrations.
    is_for_later: bool,
}

/// Puts the default settings before each migration that follows a changed one.
///
/// A table rebuild gets the changed settings instead. It may rely on them, as it can on a single connection, and with
/// foreign keys on it would delete the child rows.
pub(super) fn confine(migrations: Vec<SchemaUpdate>) -> Vec<SchemaUpdate> {
    let (mut leftovers, mut steps) = (BTreeMap::<String, Leftover>::new(), Vec::new());
    for migration in migrations {
        let sql = || statements(migration.internal().text().unwrap_or_default()).map(|statement| statement.text);
        for (name, Leftover { statement, is_for_later }) in &leftovers {
            let may_rebuild = migration.internal().text().is_none() || sql().any(replaces_table);
            let is_kept = *is_for_later || may_rebuild && name != "ignore_check_constraints";
            let default = || format!("PRAGMA {name} = {}", name == "foreign_keys");
            steps.push(SchemaUpdate::sql(if is_kept { statement.clone() } else { default() }));
        }
        for statement in sql() {
            let Some(pragma) = Pragma::parse(statement) else { continue };
            let Some(is_default) = pragma.sets_default() else { continue };
            let name = pragma.name.to_ascii_lowercase();
            if is_default {
                leftovers.remove(&name);
            } else {
                let is_for_later = left_unused(sql()).is_some();
                leftovers.insert(name, Leftover { statement: statement.to_owned(), is_for_later });
            }
        }
        steps.push(migration);
    }
    steps
}

fn replaces_table(sql: &str) -> bool {
    begins_with(sql, &["DROP", "TABLE"]) || begins_with(sql, &["ALTER"]) && contains(sql, "RENAME")
}
