//! Rejects SQL that loses child rows in a table rebuild: it drops a table, foreign keys delete or change the rows that
//! refer to it, and another table takes one of its names. A script may be one step of a rebuild, so it is also rejected
//! if it leaves those children without their parent.
//!
//! Only the member that runs the SQL first decides, before it is logged. An entry has the same effect with and without
//! this module.

use rusqlite::config::DbConfig;

use super::{Executor, Stop};
use crate::entry::Scope;
use crate::sql::{CHILDREN, MIGRATION_MARKER, Pragma, Removal, Verb};
use crate::state::execution::determinism::Hazard;
use crate::state::work_unit;

/// Starts the argument of a pragma that all versions ignore. The name of a migration follows.
const MARKER: &str = "check rebuilds of ";
const ADVICE: &str = "run PRAGMA foreign_keys=OFF first, or to remove the rows, delete them before DROP TABLE";

/// What the definitions of a request have done so far.
#[derive(Debug, Default)]
pub(super) struct Rebuilds {
    /// The running migration of an upgrade, unless its drops may cascade.
    migration: Option<String>,
    /// The old and the new name of each renamed table, oldest first.
    renames: Vec<(String, String)>,
    /// That of the running statement.
    pending: Option<Cascade>,
    cascades: Vec<Cascade>,
}

/// A drop that has deleted or changed rows of other tables.
#[derive(Debug)]
struct Cascade {
    migration: Option<String>,
    /// The names that the dropped table has had, the last one first.
    names: Vec<String>,
    children: Vec<String>,
}

/// The statement after which an upgrade's drops are checked as those of this migration, or are not checked.
pub(crate) fn rebuild_marker(migration: Option<&str>) -> String {
    format!("PRAGMA optimize = '{MARKER}{}'", migration.unwrap_or_default().replace('\'', "''"))
}

impl Executor {
    /// Called for each directive.
    pub(super) fn note_marker(&self, sql: &str) {
        let value = |sql| Pragma::parse(sql).and_then(|pragma| pragma.value).unwrap_or_default();
        let (given, mut state) = (value(sql), self.request_state.borrow_mut());
        state.is_migration |= given == value(MIGRATION_MARKER);
        if let Some(name) = given.strip_prefix(MARKER).filter(|_| self.scope.get() == Scope::Core) {
            state.rebuilds.get_or_insert_default().migration = (!name.is_empty()).then(|| name.to_owned());
        }
    }

    /// Called before a statement runs.
    pub(super) fn find_cascade(&self, sql: &str, verb: Verb) {
        self.with_rebuilds(verb, |rebuilds| {
            rebuilds.pending = None;
            // A rollback to a savepoint brings a dropped table back, with its children.
            for cascade in std::mem::take(&mut rebuilds.cascades) {
                if self.first_existing(&cascade.names)?.is_none() {
                    rebuilds.cascades.push(cascade);
                }
            }
            let is_checked = rebuilds.migration.is_some() || self.scope.get() == Scope::User;
            let Some(Removal::Table(table)) = Removal::of(sql).filter(|_| is_checked) else { return Ok(()) };
            let children = self.affected_children(&table)?;
            let mut names = vec![table];
            for (old, new) in rebuilds.renames.iter().rev() {
                if names.last().is_some_and(|name| name.eq_ignore_ascii_case(new)) {
                    names.push(old.clone());
                }
            }
            let migration = rebuilds.migration.clone();
            rebuilds.pending = (!children.is_empty()).then_some(Cascade { migration, names, children });
            Ok(())
        });
    }

    /// Called after a statement has succeeded.
    pub(super) fn check_rebuild(&self, sql: &str, verb: Verb) {
        self.with_rebuilds(verb, |rebuilds| {
            if let Some(Removal::Name(old, new)) = Removal::of(sql) {
                rebuilds.renames.push((old, new));
            }
            rebuilds.cascades.extend(rebuilds.pending.take());
            for Cascade { migration, names, children } in &rebuilds.cascades {
                let Some(table) = self.first_existing(names)? else { continue };
                let advice = migration.as_ref().map_or(ADVICE.to_owned(), |migration| {
                    format!(
                        "call child_rows(ChildRows::Keep) on the SchemaUpdate of migration {migration}, or accept the \
                         loss with ChildRows::Cascade"
                    )
                });
                self.keep_hazard(Hazard::Random(format!(
                    "rebuilding {table} would delete or change rows of {}, because foreign keys are on; {advice}",
                    children.join(", ")
                )));
            }
            Ok(())
        });
    }

    /// Called after the last statement of a request.
    pub(super) fn check_dropped_parents(&self) -> Result<(), Stop> {
        let state = self.request_state.borrow();
        let Some(rebuilds) = state.rebuilds.as_ref().filter(|_| state.is_script && self.is_new_sql()) else {
            return Ok(());
        };
        for Cascade { names, children, .. } in &rebuilds.cascades {
            if let (None, Some(table), Some(child)) =
                (self.first_existing(names)?, names.first(), self.first_existing(children)?)
            {
                return Err(Stop::refused(format!(
                    "DROP TABLE {table} would delete or change rows of {child}, because foreign keys are on; {ADVICE}"
                )));
            }
        }
        Ok(())
    }

    /// Runs `check` for a definition in a first run. The cluster's own requests are checked only after a marker.
    fn with_rebuilds(&self, verb: Verb, check: impl FnOnce(&mut Rebuilds) -> rusqlite::Result<()>) {
        if verb != Verb::Define || !work_unit::is_first_run() {
            return;
        }
        let rebuilds = &mut self.request_state.borrow_mut().rebuilds;
        if (rebuilds.is_some() || self.scope.get() == Scope::User)
            && let Err(error) = check(rebuilds.get_or_insert_default())
        {
            self.keep_hazard(Hazard::Random(format!("cannot check that the statement keeps child rows: {error}")));
        }
    }

    fn first_existing<'a>(&self, tables: &'a [String]) -> rusqlite::Result<Option<&'a String>> {
        let exists = "SELECT EXISTS (SELECT 1 FROM sqlite_schema WHERE type = 'table' AND name = ?1 COLLATE NOCASE)";
        for table in tables {
            if self.as_engine(|connection| connection.query_row(exists, [table], |row| row.get(0)))? {
                return Ok(Some(table));
            }
        }
        Ok(None)
    }

    /// The tables whose rows would be deleted or changed if `table` were dropped now. A restricted client learns
    /// nothing from them, because it can drop the table only if it may write to them.
    fn affected_children(&self, table: &str) -> rusqlite::Result<Vec<String>> {
        if !self.connection.db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_FKEY)? {
            return Ok(Vec::new());
        }
        self.as_engine(|connection| {
            let query: Option<String> = connection.query_row(CHILDREN, (table, false), |row| row.get(0))?;
            let Some(query) = query else { return Ok(Vec::new()) };
            connection.prepare(&query)?.query_map([], |row| row.get(0))?.collect()
        })
    }
}
