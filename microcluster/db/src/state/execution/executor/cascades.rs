//! Keeps `DROP TABLE` from silently deleting or changing the rows of other tables through their foreign keys.
//!
//! Such a table is *damaged* until it is dropped too. Meanwhile only definitions without a query may run, and the
//! transaction cannot commit. So nobody sees or copies the damage, whatever the drop was meant for.
//!
//! Only the first run decides. A log entry has the same effect with and without this module.

use rusqlite::config::DbConfig;

use super::{APPLICATION_MARKERS, Executor, Stop};
use crate::entry::{AccessedTables, Scope};
use crate::sql::{CHILDREN, MIGRATION_MARKER, Pragma, Removal, Verb, tokens};
use crate::state::work_unit;

/// Starts the argument of a pragma that all versions ignore. The name of a migration follows.
const MARKER: &str = "check rebuilds of ";

/// What the definitions of a transaction have done so far.
#[derive(Debug, Default)]
pub(super) struct Cascades {
    /// The running migration of an upgrade, unless its drops may cascade.
    migration: Option<String>,
    /// That of the running statement.
    pending: Option<Cascade>,
    done: Vec<Cascade>,
}

/// A drop that has deleted or changed rows of other tables.
#[derive(Debug)]
struct Cascade {
    table: String,
    /// The name of the upgrade's migration that has dropped it.
    migration: Option<String>,
    /// The version of the schema after the drop. A rollback to a savepoint restores an earlier version, which is how
    /// this module learns of it.
    version: i32,
    damaged: Vec<Damaged>,
}

#[derive(Debug)]
struct Damaged {
    /// The table's first name.
    name: String,
    /// Each later version of the schema that has renamed or dropped the table, with its new name.
    changes: Vec<(i32, Option<String>)>,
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
        if let Some(index) = APPLICATION_MARKERS.into_iter().position(|marker| given == value(marker)) {
            self.set_application_sql(index == 0);
        }
        if let Some(name) = given.strip_prefix(MARKER).filter(|_| self.scope.get() == Scope::Core) {
            state.is_migration = true;
            state.cascades.migration = (!name.is_empty()).then(|| name.to_owned());
        }
    }

    /// Called before a statement runs, unless it is a directive or a closure's query.
    pub(super) fn guard_cascades(&self, sql: &str, verb: Verb) -> Result<(), Stop> {
        self.forget_undone_drops()?;
        match verb {
            Verb::None | Verb::Pragma => Ok(()),
            Verb::Define if !has_query(sql) => Ok(self.find_cascade(sql)?),
            _ => self.expose_damage(),
        }
    }

    /// Called before a closure's query runs. It may still list the tables that remain to be dropped.
    pub(super) fn guard_cascades_in_query(&self, tables: &AccessedTables) -> Result<(), Stop> {
        let is_catalog = |table: &String| table.starts_with("sqlite_") || table.starts_with("pragma_");
        if self.request_state.borrow().cascades.done.is_empty() || tables.reads.iter().all(is_catalog) {
            return Ok(());
        }
        self.check_cascades()
    }

    /// Called after a statement has succeeded.
    pub(super) fn follow_cascades(&self, sql: &str, verb: Verb) -> rusqlite::Result<()> {
        if verb != Verb::Define || !work_unit::is_first_run() {
            return Ok(());
        }
        let (cascades, removal) = (&mut self.request_state.borrow_mut().cascades, Removal::of(sql));
        let pending = cascades.pending.take();
        if pending.is_none() && cascades.done.is_empty() {
            return Ok(());
        }
        let version = self.schema_version()?;
        let change = match &removal {
            // `IF EXISTS` may have looked in another schema.
            Some(Removal::Table(table)) if !self.has_table(table)? => {
                cascades.done.extend(pending.map(|cascade| Cascade { version, ..cascade }));
                Some((table, None))
            }
            Some(Removal::Name(old, new)) => Some((old, Some(new))),
            _ => None,
        };
        for cascade in &mut cascades.done {
            if let Some((old, new)) = change
                && let Some(table) = cascade.damaged.iter_mut().find(|table| table.is_named(old))
            {
                table.changes.push((version, new.cloned()));
            }
        }
        Ok(())
    }

    /// Called before a request or a closure is committed.
    pub(super) fn check_cascades(&self) -> Result<(), Stop> {
        self.forget_undone_drops()?;
        self.expose_damage()
    }

    /// Fails if a damaged table still exists.
    fn expose_damage(&self) -> Result<(), Stop> {
        for cascade in &self.request_state.borrow().cascades.done {
            if let Some(table) = cascade.damaged.iter().find_map(Damaged::current_name) {
                return Err(cascade.rejection(table));
            }
        }
        Ok(())
    }

    fn forget_undone_drops(&self) -> rusqlite::Result<()> {
        let cascades = &mut self.request_state.borrow_mut().cascades;
        cascades.pending = None;
        if !cascades.done.is_empty() {
            let version = self.schema_version()?;
            cascades.done.retain(|cascade| cascade.version <= version);
            for table in cascades.done.iter_mut().flat_map(|cascade| &mut cascade.damaged) {
                table.changes.retain(|(changed_in, _)| *changed_in <= version);
            }
        }
        Ok(())
    }

    /// Notes what a definition is about to damage. The cluster's own requests are checked only after a marker.
    fn find_cascade(&self, sql: &str) -> rusqlite::Result<()> {
        let cascades = &mut self.request_state.borrow_mut().cascades;
        if !work_unit::is_first_run() || cascades.migration.is_none() && self.scope.get() == Scope::Core {
            return Ok(());
        }
        let Some(Removal::Table(table)) = Removal::of(sql) else { return Ok(()) };
        let damaged: Vec<_> =
            self.descendants(&table)?.into_iter().map(|name| Damaged { name, changes: Vec::new() }).collect();
        let cascade = Cascade { table, migration: cascades.migration.clone(), version: 0, damaged };
        cascades.pending = Some(cascade).filter(|cascade| !cascade.damaged.is_empty());
        Ok(())
    }

    /// The tables whose rows would be deleted or changed if `table` and then they were dropped, children first. A
    /// restricted client learns nothing from them, because it can drop a table only if it may write to its children.
    fn descendants(&self, table: &str) -> rusqlite::Result<Vec<String>> {
        if !self.connection.db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_FKEY)? {
            return Ok(Vec::new());
        }
        self.as_engine(|connection| {
            let (mut found, mut next) = (vec![table.to_owned()], 0);
            while let Some(parent) = found.get(next) {
                next += 1;
                let query: Option<String> = connection.query_row(CHILDREN, (parent, false), |row| row.get(0))?;
                let Some(query) = query else { continue };
                for child in connection.prepare(&query)?.query_map([], |row| row.get::<_, String>(0))? {
                    let child = child?;
                    if !found.iter().any(|known| known.eq_ignore_ascii_case(&child)) {
                        found.push(child);
                    }
                }
            }
            Ok(found.split_off(1))
        })
    }

    fn has_table(&self, name: &str) -> rusqlite::Result<bool> {
        self.as_engine(|connection| connection.table_exists(Some("main"), name))
    }
}

impl Cascade {
    fn rejection(&self, child: &str) -> Stop {
        let advice = match &self.migration {
            Some(migration) => format!(
                "call child_rows(ChildRows::Keep) on the SchemaUpdate of migration {migration}, or accept the loss \
                 with ChildRows::Cascade"
            ),
            None => format!(
                "run PRAGMA foreign_keys=OFF first, on the same connection. To remove the rows, delete them first, or \
                 drop {child} next in the same transaction"
            ),
        };
        let table = &self.table;
        Stop::refused(format!(
            "DROP TABLE {table} would delete or change rows of {child}, because foreign keys are on; {advice}"
        ))
    }
}

impl Damaged {
    /// `None` once the table is dropped.
    fn current_name(&self) -> Option<&String> {
        self.changes.last().map_or(Some(&self.name), |(_, name)| name.as_ref())
    }

    fn is_named(&self, name: &str) -> bool {
        self.current_name().is_some_and(|current| current.eq_ignore_ascii_case(name))
    }
}

/// Whether a definition is `CREATE TABLE … AS SELECT`.
fn has_query(sql: &str) -> bool {
    let head = || tokens(sql).map(|(_, token)| token).skip_while(|token| *token == ";");
    let has = |word: &str, count| {
        head().take(count).take_while(|token| !["(", ";"].contains(token)).any(|token| token.eq_ignore_ascii_case(word))
    };
    has("CREATE", 1) && has("TABLE", 4) && has("AS", usize::MAX)
}
