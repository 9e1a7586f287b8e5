//! Rejects a migration that loses child rows in a table rebuild: it drops a table, foreign keys delete or change the
//! rows that refer to it, and another table takes one of its names.
//!
//! The rejection is a [`Hazard`], so only the member that runs the upgrade first decides, before it is logged. The
//! entry has the same effect with and without this module.

use rusqlite::config::DbConfig;

use super::Executor;
use crate::sql::{CHILDREN, Pragma, Removal, Verb};
use crate::state::execution::determinism::Hazard;
use crate::state::work_unit;

/// Starts the argument of a pragma that all versions ignore. The name of a migration follows.
const MARKER: &str = "check rebuilds of ";

/// What the checked migrations of a request have done so far.
#[derive(Debug, Default)]
pub(super) struct Rebuilds {
    /// The running migration, unless its drops may cascade.
    migration: Option<String>,
    /// The old and the new name of each renamed table, oldest first.
    renames: Vec<(String, String)>,
    /// Those of the running statement.
    pending: Vec<Cascade>,
    cascades: Vec<Cascade>,
}

/// A drop that has deleted or changed the rows of `child`.
#[derive(Debug)]
struct Cascade {
    migration: String,
    /// One of the names that the dropped table has had.
    table: String,
    child: String,
}

/// The statement after which drops are checked as those of this migration, or are no longer checked.
pub(crate) fn rebuild_marker(migration: Option<&str>) -> String {
    format!("PRAGMA optimize = '{MARKER}{}'", migration.unwrap_or_default().replace('\'', "''"))
}

impl Executor {
    /// Called for each directive.
    pub(super) fn note_rebuild_marker(&self, sql: &str) {
        let value = Pragma::parse(sql).and_then(|pragma| pragma.value).unwrap_or_default();
        // The error would tell a restricted client about the rows of other tables.
        if let Some(name) = value.strip_prefix(MARKER).filter(|_| work_unit::is_first_run() && !self.is_restricted()) {
            let migration = (!name.is_empty()).then(|| name.to_owned());
            self.request_state.borrow_mut().rebuilds.get_or_insert_default().migration = migration;
        }
    }

    /// Called before a statement runs.
    pub(super) fn find_cascade(&self, sql: &str) {
        self.with_rebuilds(sql, |rebuilds| {
            rebuilds.pending.clear();
            let (Some(migration), Some(Removal::Table(table))) = (&rebuilds.migration, Removal::of(sql)) else {
                return Ok(());
            };
            let Some(child) = self.affected_child(&table)? else { return Ok(()) };
            let mut names = vec![table];
            for (old, new) in rebuilds.renames.iter().rev() {
                if names.last().is_some_and(|name| name.eq_ignore_ascii_case(new)) {
                    names.push(old.clone());
                }
            }
            let cascade = |table| Cascade { migration: migration.clone(), table, child: child.clone() };
            rebuilds.pending = names.into_iter().map(cascade).collect();
            Ok(())
        });
    }

    /// Called after a statement has succeeded.
    pub(super) fn check_rebuild(&self, sql: &str) {
        self.with_rebuilds(sql, |rebuilds| {
            if let Some(Removal::Name(old, new)) = Removal::of(sql) {
                rebuilds.renames.push((old, new));
            }
            rebuilds.cascades.append(&mut rebuilds.pending);
            let exists =
                "SELECT EXISTS (SELECT 1 FROM sqlite_schema WHERE type = 'table' AND name = ?1 COLLATE NOCASE)";
            for Cascade { migration, table, child } in &rebuilds.cascades {
                if self.as_engine(|connection| connection.query_row(exists, [table], |row| row.get(0)))? {
                    self.keep_hazard(Hazard::Random(format!(
                        "rebuilding {table} would delete or change rows of {child}, because foreign keys are on; call \
                         child_rows(ChildRows::Keep) on the SchemaUpdate of migration {migration}, or accept the loss \
                         with ChildRows::Cascade"
                    )));
                }
            }
            Ok(())
        });
    }

    /// Runs `check` if `sql` is a definition in a request with a marker.
    fn with_rebuilds(&self, sql: &str, check: impl FnOnce(&mut Rebuilds) -> rusqlite::Result<()>) {
        if let Some(rebuilds) = &mut self.request_state.borrow_mut().rebuilds
            && Verb::of(sql) == Verb::Define
            && let Err(error) = check(rebuilds)
        {
            self.keep_hazard(Hazard::Random(format!("cannot check that the migration keeps child rows: {error}")));
        }
    }

    /// A table whose rows would be deleted or changed if `table` were dropped now.
    fn affected_child(&self, table: &str) -> rusqlite::Result<Option<String>> {
        if !self.connection.db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_FKEY)? {
            return Ok(None);
        }
        self.as_engine(|connection| {
            let query: Option<String> = connection.query_row(CHILDREN, (table, false), |row| row.get(0))?;
            query.map_or(Ok(None), |query| connection.query_row(&query, [], |row| row.get(0)))
        })
    }
}
