//! Per-request state that spans statements: the effects of directives, such as foreign keys disabled until a final
//! check, and the virtual tables of a dump.

use std::collections::{BTreeMap, BTreeSet};

use rusqlite::config::DbConfig;
use rusqlite::{OptionalExtension, Statement, TransactionState};

use super::autoincrement::Sequences;
use super::cascades::Cascades;
use super::foreign_keys::Orphans;
use super::mistakes::StoredName;
use super::reserved_names::is_reserved;
use super::virtual_tables::VirtualTable;
use super::{Executor, Stop};
use crate::entry::{AccessedTables, Body, Failure, Scope};
use crate::sql::{Directive, TransactionControl, Verb, begins_with, identifier};
use crate::state::execution::replay::Rules;
use crate::state::execution::statement_cache::status;

#[derive(Debug, Default)]
pub(super) struct RequestState {
    /// Between `BEGIN` and `COMMIT`.
    is_open: bool,
    /// A statement that writes has run.
    pub has_written: bool,
    /// Such a statement may have changed something.
    pub has_changed: bool,
    /// The request is a chunk of a longer text. A transaction may end in another chunk.
    is_piece: bool,
    /// The request may have several statements in one text. No transaction does.
    pub is_script: bool,
    /// The statements come from a closure, one at a time.
    pub is_closure: bool,
    /// The statements so far include the marker of a [driver's migration](crate::sql::MIGRATION_MARKER) or an upgrade.
    pub is_migration: bool,
    pub savepoints: Vec<Savepoint>,
    /// The request has created temporary objects.
    pub has_temporary: bool,
    /// Foreign keys were off for some statements.
    keys_were_off: bool,
    /// The violations from before foreign keys were disabled. If set, the keys are checked after the last statement.
    orphans: Option<Orphans>,
    /// The violations from before a table was dropped with deferred foreign keys.
    old_orphans: Option<Orphans>,
    pub cascades: Cascades,
    /// Those that the running statement of a migration may store.
    pub stored_names: Vec<StoredName>,
    has_legacy_alter_table: bool,
    has_ignored_checks: bool,
    /// SQLite checks foreign keys at the end of the transaction, so the request needs its own transaction.
    defers_keys: bool,
    /// Statements may write the schema as dumps do.
    pub writes_schema: bool,
    pub virtual_tables: Vec<VirtualTable>,
    pub sequences: Option<Sequences>,
    pub failed_statement: Option<String>,
    /// Other statements follow the failed one.
    pub has_more: bool,
    /// No statement has failed, and only the checks at the end of the request remain.
    has_run_all: bool,
    /// The request only adds rows, and these may refer to rows that it adds later.
    pub is_unordered: bool,
    /// The tables to which an unordered request has added rows.
    written: BTreeSet<String>,
    /// The violations that each of these tables had before its first write.
    table_orphans: BTreeMap<String, Orphans>,
}

impl Executor {
    pub(super) fn begin_request(&self, body: &Body, is_unordered: bool) -> rusqlite::Result<()> {
        let is_piece = matches!(body, Body::Parts { is_piece: true, .. });
        let is_script = matches!(body, Body::Script(_) | Body::Parts { .. });
        self.request_state.replace(RequestState { is_piece, is_script, is_unordered, ..RequestState::default() });
        self.guard.set_script(is_script);
        self.guard.set_application_sql(false);
        // Clears what a failed request has left.
        self.guard.take_changes_rows();
        self.guard.take_writes_sequences();
        self.guard.take_directive();
        self.guard.take_suspects();
        if is_unordered {
            if self.rules.get() < Rules::ExactGuards {
                self.request_state.borrow_mut().orphans = Some(self.orphans()?);
            }
            self.set_keys(false)?;
        }
        Ok(())
    }

    /// Whether a deferred foreign key is violated, so that a commit would fail.
    pub fn violates_deferred_keys(&self) -> bool {
        status(&self.connection, rusqlite::ffi::SQLITE_DBSTATUS_DEFERRED_FKS) != 0
    }

    /// Whether the last request has deferred the check of foreign keys to the end of its transaction, and so must not
    /// share the transaction.
    pub fn needs_own_transaction(&self) -> bool {
        self.request_state.borrow().defers_keys
    }

    /// Whether the statements so far have effects that take place only at the end of their request.
    pub fn has_deferred_effects(&self) -> bool {
        let state = self.request_state.borrow();
        state.sequences.is_some() || state.writes_schema || state.defers_keys
    }

    /// Whether the last request, which has succeeded, may have changed a row, the schema or a stored setting.
    pub fn has_changed_data(&self) -> bool {
        self.request_state.borrow().has_changed || self.has_deferred_effects()
    }

    /// Whether the last script failed before its last statement.
    pub fn has_unrun_statements(&self) -> bool {
        self.request_state.borrow().has_more
    }

    /// The statement at which the last request has failed.
    pub fn take_failed_statement(&self) -> Option<String> {
        self.request_state.borrow_mut().failed_statement.take()
    }

    /// Whether all statements of the last request have succeeded. It may still have failed a check at its end.
    pub fn has_run_all_statements(&self) -> bool {
        self.request_state.borrow().has_run_all
    }

    /// Whether the last text may have failed only because its rows refer to rows that it adds later.
    pub fn may_be_in_any_order(&self, failure: &Failure) -> bool {
        let is_about_keys = match failure {
            Failure::Constraint { message, .. } => message.ends_with("FOREIGN KEY constraint failed"),
            // The text may also create the table or its index later.
            Failure::Sql { message } => {
                message.contains("no such table: main.") || message.contains("foreign key mismatch")
            }
            _ => false,
        };
        is_about_keys && self.request_state.borrow().has_more && !self.connection.is_autocommit()
    }

    /// Carries out the directive of the statement `sql`.
    pub(super) fn carry_out(&self, directive: Directive, sql: &str) -> Result<(), Stop> {
        let mut state = self.request_state.borrow_mut();
        match directive {
            Directive::Savepoint => {
                drop(state);
                return self.control_savepoint(sql);
            }
            Directive::Begin if state.is_open || !state.savepoints.is_empty() => {
                return Err(Stop::sql("cannot start a transaction within a transaction"));
            }
            Directive::Begin => state.is_open = true,
            Directive::Commit if !state.is_open && !state.is_piece && state.savepoints.is_empty() => {
                return Err(Stop::refused(self.rules.get().transactions()));
            }
            Directive::Commit => {
                // SQLite releases the savepoints together with the request's own.
                state.savepoints.clear();
                state.is_open = false;
            }
            // Foreign keys stay off for the whole unordered request.
            Directive::ForeignKeys(_) | Directive::UncheckedKeys if state.is_unordered => {}
            Directive::ForeignKeys(true) => self.set_keys(true)?,
            Directive::ForeignKeys(false) | Directive::UncheckedKeys => {
                let is_checked = match directive {
                    // Schema tools rebuild a table in several writes.
                    Directive::UncheckedKeys => !self.has_whole_schema(),
                    // Only an admin may leave violations for a later chunk.
                    _ => self.is_restricted() || !state.is_piece,
                };
                if is_checked && state.orphans.is_none() {
                    // A pending violation is the request's own, and a rollback to a savepoint could hide it.
                    let has_own = self.is_restricted() && self.violates_deferred_keys();
                    state.orphans = Some(if has_own { Orphans::default() } else { self.orphans()? });
                }
                state.keys_were_off = true;
                self.set_keys(false)?;
            }
            Directive::IgnoreChecks(is_on) => {
                state.has_ignored_checks |= is_on;
                self.ignore_checks(is_on)?;
            }
            Directive::DeferForeignKeys(true) => {
                state.defers_keys = true;
                self.as_engine(|connection| connection.execute_batch("PRAGMA defer_foreign_keys = ON"))?;
            }
            Directive::DeferForeignKeys(false) if state.defers_keys && self.rules.get() >= Rules::SecureRandom => {
                // SQLite forgets its count of violations here. That also counts the children of a table that was
                // dropped and rebuilt, so only the rows can tell whether a violation is left.
                if self.violates_deferred_keys() && state.orphans.is_none() {
                    state.orphans = Some(state.old_orphans.clone().unwrap_or_default());
                }
                self.as_engine(|connection| connection.execute_batch("PRAGMA defer_foreign_keys = OFF"))?;
            }
            Directive::LegacyAlterTable(is_on) => {
                state.has_legacy_alter_table |= is_on;
                self.connection.set_db_config(DbConfig::SQLITE_DBCONFIG_LEGACY_ALTER_TABLE, is_on)?;
            }
            Directive::WritableSchema(is_on) => state.writes_schema = is_on,
            // Under earlier rules, deferred keys end only with the transaction.
            Directive::DeferForeignKeys(false) | Directive::Nothing | Directive::ReplacedBy(_) => {}
        }
        Ok(())
    }

    /// Called before `sql` runs. If it may begin to rebuild a table, finds the violations that the request may keep.
    pub(super) fn note_old_orphans(&self, sql: &str) -> rusqlite::Result<()> {
        let mut state = self.request_state.borrow_mut();
        let is_needed = state.defers_keys && !state.keys_were_off && state.old_orphans.is_none();
        if is_needed && self.rules.get() >= Rules::SecureRandom && begins_with(sql, &["DROP", "TABLE"]) {
            // A pending violation is the request's own.
            let has_own = self.violates_deferred_keys();
            state.old_orphans = Some(if has_own { Orphans::default() } else { self.orphans()? });
        }
        Ok(())
    }

    /// Whether the request is unordered, and checks each table against its own earlier violations.
    pub(super) fn checks_each_table(&self) -> bool {
        self.request_state.borrow().is_unordered && self.rules.get() >= Rules::ExactGuards
    }

    /// Called before a statement runs. Finds the violations in the tables that it is the first to write.
    pub(super) fn note_table_orphans(&self) -> rusqlite::Result<()> {
        if !self.checks_each_table() {
            return Ok(());
        }
        for table in &self.guard.touched().writes {
            if !self.request_state.borrow().table_orphans.contains_key(table) {
                let orphans = self.orphans_of(|name| name.eq_ignore_ascii_case(table))?;
                self.request_state.borrow_mut().table_orphans.insert(table.clone(), orphans);
            }
        }
        Ok(())
    }

    /// Notes the tables that a statement of a text has written.
    pub(super) fn note_written(&self, touched: &AccessedTables) {
        let mut state = self.request_state.borrow_mut();
        if state.is_unordered {
            state.written.extend(touched.writes.iter().cloned());
        }
    }

    /// Called after the last statement: adds virtual tables, restores sequences, and checks foreign keys.
    pub(super) fn finish_request(&self, scope: Scope) -> Result<(), Stop> {
        self.request_state.borrow_mut().has_run_all = true;
        if self.rules.get() == Rules::First {
            return Ok(());
        }
        let is_unfinished = {
            let state = self.request_state.borrow();
            state.is_open && !state.is_piece || !state.savepoints.is_empty()
        };
        if is_unfinished {
            return Err(Stop::refused(self.rules.get().transactions()));
        }
        self.check_cascades()?;
        self.drop_temporary()?;
        self.put_virtual_tables()?;
        self.reset_sequences(scope)?;
        let state = self.request_state.borrow();
        if state.is_unordered {
            if self.guard.take_changes_rows() {
                return Err(Stop::refused("what deletes or updates rows has to follow the foreign keys"));
            }
            if self.checks_each_table() {
                return state.written.iter().try_for_each(|table| {
                    let known = state.table_orphans.get(table).cloned().unwrap_or_default();
                    self.check_keys(Some(vec![table.clone()]), known)
                });
            }
            let tables = state.written.iter().cloned().collect();
            return self.check_keys(Some(tables), state.orphans.clone().unwrap_or_default());
        }
        self.check_disabled_keys()
    }

    /// Checks all foreign keys, if a directive has disabled them.
    pub(super) fn check_disabled_keys(&self) -> Result<(), Stop> {
        let orphans = self.request_state.borrow().orphans.clone();
        orphans.map_or(Ok(()), |known| self.check_keys(None, known))
    }

    /// Restores the settings of the connection after each request, also after a failed one.
    pub(super) fn end_request(&self) -> rusqlite::Result<()> {
        let state = self.request_state.borrow();
        if state.keys_were_off || state.is_unordered || state.has_temporary {
            self.set_keys(true)?;
        }
        if state.has_ignored_checks {
            self.ignore_checks(false)?;
        }
        if state.has_legacy_alter_table {
            self.connection.set_db_config(DbConfig::SQLITE_DBCONFIG_LEGACY_ALTER_TABLE, false)?;
        }
        Ok(())
    }

    /// `PRAGMA foreign_keys` does nothing within a transaction. This call does.
    pub(super) fn set_keys(&self, is_on: bool) -> rusqlite::Result<()> {
        self.guard.note_foreign_keys(is_on);
        self.connection.set_db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_FKEY, is_on).map(drop)
    }

    fn ignore_checks(&self, is_on: bool) -> rusqlite::Result<()> {
        self.as_engine(|connection| connection.pragma_update(None, "ignore_check_constraints", is_on))
    }
}

// Savepoints within a request. SQLite knows them by their depth, so that a request cannot name one of the database's.

#[derive(Debug)]
pub(super) struct Savepoint {
    name: String,
    /// How many virtual tables of a dump were waiting for the end of the request.
    virtual_tables: usize,
}

impl Executor {
    /// Carries out `SAVEPOINT`, `RELEASE` or `ROLLBACK TO`.
    pub(super) fn control_savepoint(&self, sql: &str) -> Result<(), Stop> {
        let state = &mut *self.request_state.borrow_mut();
        let depth = |savepoints: &[Savepoint], name: &str| {
            let depth = savepoints.iter().rposition(|savepoint| savepoint.name.eq_ignore_ascii_case(name));
            depth.ok_or_else(|| Stop::sql(format!("no such savepoint: {name}")))
        };
        // A closure has savepoints of its own, which are not logged.
        let (verb, depth) = match TransactionControl::parse(sql).filter(|_| !state.is_closure) {
            Some(TransactionControl::Savepoint(name)) => {
                state.savepoints.push(Savepoint { name, virtual_tables: state.virtual_tables.len() });
                ("SAVEPOINT", state.savepoints.len() - 1)
            }
            Some(TransactionControl::Release(name)) => {
                let depth = depth(&state.savepoints, &name)?;
                state.savepoints.truncate(depth);
                ("RELEASE", depth)
            }
            Some(TransactionControl::RollbackTo(name)) => {
                let depth = depth(&state.savepoints, &name)?;
                state.savepoints.truncate(depth + 1);
                state.virtual_tables.truncate(state.savepoints[depth].virtual_tables);
                ("ROLLBACK TO", depth)
            }
            _ => return Err(Stop::refused(self.rules.get().transactions())),
        };
        Ok(self.as_engine(|connection| connection.execute_batch(&format!("{verb} part_{depth}")))?)
    }
}

/// Temporary tables, views and triggers. They are dropped at the end of their request, so that no connection has state
/// that a restarted member would lack.
impl Executor {
    /// Checks the temporary objects after a statement. It does not rely on the authorizer, which sees neither a cached
    /// statement nor the new name of a table.
    pub(super) fn check_temporary(&self, prepared: &Statement<'_>, verb: Verb) -> Result<(), Stop> {
        let may_define = !prepared.readonly() && !verb.changes_rows();
        if !may_define || self.connection.transaction_state(Some("temp"))? != TransactionState::Write {
            return Ok(());
        }
        let rules = self.rules.get();
        // SQLite looks for a name among the temporary objects first, also in the database's own statements.
        let reasons = format!(
            "SELECT type, name, CASE
                 WHEN name LIKE 'sqlite!_%' ESCAPE '!' THEN 'temporary tables support neither AUTOINCREMENT nor ANALYZE'
                 WHEN {} OR {} THEN 'its name or its table belongs to the cluster'
                 WHEN EXISTS (SELECT 1 FROM main.sqlite_schema AS m WHERE m.name = t.name COLLATE NOCASE)
                     THEN 'the name is in permanent use'
                 WHEN type = 'table' AND rootpage = 0 THEN 'it is a virtual table'
                 WHEN ?1 AND type IN ('view', 'trigger') THEN 'SQL permissions allow only temporary tables'
             END AS reason FROM temp.sqlite_schema AS t WHERE sql NOT NULL ORDER BY reason IS NULL, name",
            is_reserved("name", rules),
            is_reserved("tbl_name", rules),
        );
        let first: Option<(String, String, Option<String>)> = self.as_engine(|connection| {
            connection.query_row(&reasons, [self.is_restricted()], |row| row.try_into()).optional()
        })?;
        let Some((kind, name, reason)) = first else { return Ok(()) };
        self.request_state.borrow_mut().has_temporary = true;
        self.schema_changed.set(self.schema_changed.get() || rules < Rules::SecureRandom);
        match reason {
            Some(reason) => Err(Stop::refused(format!("the temporary {kind} {name} is not allowed: {reason}"))),
            None => Ok(()),
        }
    }

    /// Drops all temporary objects after the last statement of a request. After a failure, the rollback does that.
    pub(super) fn drop_temporary(&self) -> rusqlite::Result<()> {
        if !self.request_state.borrow().has_temporary {
            return Ok(());
        }
        // Otherwise SQLite would delete the rows first, and check the keys between the tables.
        self.set_keys(false)?;
        self.as_engine(|connection| {
            let sql =
                "SELECT type, name FROM temp.sqlite_schema WHERE type <> 'index' ORDER BY type <> 'trigger', name";
            let objects: Vec<(String, String)> =
                connection.prepare(sql)?.query_map([], |row| row.try_into())?.collect::<Result<_, _>>()?;
            let mut drops = objects.iter().map(|(kind, name)| format!("DROP {kind} temp.{}", identifier(name)));
            drops.try_for_each(|sql| connection.execute_batch(&sql))
        })
    }
}
