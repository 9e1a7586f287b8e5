//! Protects names reserved by the cluster, the replication layer and SQLite. A request may not create an object with
//! such a name, or a foreign key to such a table.

use rusqlite::{Connection, OptionalExtension};

use super::{Executor, Stop};
use crate::entry::Scope;
use crate::state::execution::authorizer::{BOOKKEEPING_PREFIX, CLUSTER_PREFIX, CLUSTER_TABLES, CORE_PREFIX};
use crate::state::execution::replay::Rules;
use crate::state::work_unit;

/// The statements before and after the application's migrations in an upgrade. All versions ignore these pragmas.
pub(crate) const APPLICATION_MARKERS: [&str; 2] = ["PRAGMA optimize = 'application'", "PRAGMA optimize = 'cluster'"];

impl Executor {
    /// Sets whether the cluster's own request continues with SQL of the application. Only the first run decides, so
    /// that logged migrations apply as they always did.
    pub fn set_application_sql(&self, is_application_sql: bool) {
        self.guard.set_application_sql(is_application_sql && work_unit::is_first_run());
    }

    /// Checks the schema that a request has changed. SQLite does not ask the authorizer about the new name of a table
    /// or the target of a foreign key. A foreign key to a table of the cluster would block the cluster's own writes.
    pub(super) fn check_schema(&self, scope: Scope) -> Result<(), Stop> {
        let engine = self.engine();
        let rules = self.rules.get();
        if self.has_only_added(&format!("{} OR {}", is_reserved("name", rules), mentions_reserved("sql")))? {
            return Ok(());
        }
        if scope == Scope::Core {
            self.reserved.replace(None);
        } else if self.reserved.borrow().as_ref() != Some(&reserved(engine, rules)?) {
            let first = match rules {
                Rules::First => format!("names that begin with {CORE_PREFIX}"),
                _ => {
                    format!("{}, and names that begin with {CLUSTER_PREFIX}", CLUSTER_TABLES.join(", "))
                }
            };
            return Err(Stop::refused(format!(
                "{first} or {BOOKKEEPING_PREFIX} belong to the cluster, and {PRAGMA_PREFIX} to SQLite"
            )));
        }
        rejected_key(engine, rules)?.map_or(Ok(()), |message| Err(Stop::refused(message)))
    }
}

/// Why a foreign key of the schema is rejected: it refers to a table of the cluster.
pub(crate) fn rejected_key(connection: &Connection, rules: Rules) -> rusqlite::Result<Option<String>> {
    // The text of a definition names its parents, and is much quicker to search than the pragma.
    let sql = format!(
        "SELECT s.name, f.\"table\" FROM sqlite_schema s JOIN pragma_foreign_key_list(s.name) f
         WHERE s.type = 'table' AND ({}) AND NOT {} AND {}",
        mentions_reserved("s.sql"),
        is_reserved("s.name", rules),
        is_reserved("f.\"table\"", rules),
    );
    let key = connection.query_row(&sql, [], |row| Ok((row.get::<_, String>(0)?, row.get::<_, String>(1)?)));
    Ok(key.optional()?.map(|(table, parent)| {
        format!(
            "{table} cannot have a foreign key to {parent}: it would hold up the cluster's own changes; store the name \
             alone, or refer to core_machines, which the migration MACHINES_TABLE creates"
        )
    }))
}

/// An SQL condition: whether a definition may contain a reserved name.
fn mentions_reserved(sql: &str) -> String {
    let prefixes = [CORE_PREFIX, BOOKKEEPING_PREFIX, PRAGMA_PREFIX];
    prefixes.map(|prefix| format!("instr(lower({sql}), '{prefix}')")).join(" OR ")
}

/// SQLite's table-valued functions for pragmas. A virtual table with such a name would replace the function.
const PRAGMA_PREFIX: &str = "pragma_";

/// An SQL condition: whether a name is reserved.
pub fn is_reserved(name: &str, rules: Rules) -> String {
    let begins = |prefix: &str| format!("substr(lower({name}), 1, {}) = '{prefix}'", prefix.len());
    let of_cluster = match rules {
        Rules::First => begins(CORE_PREFIX),
        _ => {
            format!("{} OR lower({name}) IN ('{}')", begins(CLUSTER_PREFIX), CLUSTER_TABLES.join("', '"))
        }
    };
    format!("({of_cluster} OR {} OR {})", begins(BOOKKEEPING_PREFIX), begins(PRAGMA_PREFIX))
}

/// The part of the schema with reserved names, as text.
pub(super) fn reserved(connection: &Connection, rules: Rules) -> rusqlite::Result<String> {
    let sql = format!(
        "SELECT coalesce(group_concat(type || ' ' || name || ' ' || coalesce(sql, ''), char(10)
             ORDER BY type, name), '')
         FROM sqlite_schema WHERE {}",
        is_reserved("name", rules)
    );
    connection.query_row(&sql, [], |row| row.get(0))
}
