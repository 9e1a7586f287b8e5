//! Executes the statements of a request in order.

use std::sync::atomic::Ordering;

use rusqlite::{CachedStatement, StatementStatus, params_from_iter};

use super::rows::{Queried, query};
use super::virtual_tables::schema_row;
use super::{Collected, Executor, Stop, time_zones};
use crate::entry::{AccessedTables, Body, Failure, QueryResult, RESULT_BYTES_MAX, Request, Scope, Statement, Value};
use crate::sql::{Script, Verb, begins_with, lacks_statement, names_last_write, prepare_one, tokens};
use crate::state::execution::authorizer::NO_LAST_WRITE;
use crate::state::execution::replay::{Rejection, Rules};
use crate::state::execution::written_tables::Remembered;
use crate::state::work_unit::{self, interrupted};

/// The result of a statement that does nothing.
const NOTHING: QueryResult = QueryResult::Changed { rows_affected: 0 };

/// The next step for a compiled statement.
enum Next {
    /// Run the statement, and keep it in the cache.
    Run,
    /// Run the statement, and compile it again the next time.
    RunOnce,
    /// Nothing: the statement was a directive.
    Done,
}

impl Executor {
    pub(super) fn run_body(&self, request: &Request, collected: &mut Collected) -> Result<(), Stop> {
        self.run_sql(request, collected)?;
        // A statement may have rolled the whole transaction back.
        let Some(epilogue) = request.write.epilogue.as_deref().filter(|_| self.is_in_transaction()) else {
            return Ok(());
        };
        self.run_epilogue(epilogue)?;
        // The authorizer does not report the daemon's own statements.
        if Verb::of(&epilogue.sql) == Verb::Insert {
            let writes = tokens(&epilogue.sql).nth(2).map(|(_, table)| table.to_owned()).into_iter().collect();
            self.notes.note_once(AccessedTables { writes, ..AccessedTables::default() }, false);
        }
        Ok(())
    }

    /// Runs the daemon's own statement at the end of a request or a closure.
    pub fn run_epilogue(&self, Statement { sql, parameters }: &Statement) -> rusqlite::Result<()> {
        self.as_engine(|connection| {
            connection.prepare_cached(&self.privileged(sql))?.query(params_from_iter(parameters))?.next().map(drop)
        })
    }

    fn run_sql(&self, request: &Request, collected: &mut Collected) -> Result<(), Stop> {
        match &request.write.body {
            Body::Statements(statements) => (0..)
                .zip(statements.iter())
                .try_for_each(|(index, statement)| self.run_statement(index, statement, request.scope, collected)),
            Body::WithCounters(statements) => {
                self.run_with_counters(statements.iter().map(Ok), request.scope, collected)
            }
            Body::Recorded(recording) if recording.has_counters => {
                self.run_with_counters(recording.statements(), request.scope, collected)
            }
            Body::Recorded(recording) => (0..)
                .zip(recording.statements())
                .try_for_each(|(index, statement)| self.run_statement(index, &statement?, request.scope, collected)),
            Body::Script(script) => self.run_script(script, collected),
            Body::Parts { parts, .. } => {
                parts.iter().try_for_each(|part| self.run_part(part, request.scope, collected))
            }
            // `restore` runs the statements of a restore itself.
            Body::Mark | Body::Restore(_) => Ok(()),
            Body::Rejected(failure) => Err(Stop::Failure(failure.clone())),
        }
    }

    pub(super) fn run_statement(
        &self,
        index: u64,
        statement: &Statement,
        scope: Scope,
        collected: &mut Collected,
    ) -> Result<(), Stop> {
        let ran = self.try_statement(index, statement, scope, collected);
        ran.inspect_err(|_| self.request_state.borrow_mut().failed_statement = Some(statement.sql.clone()))
    }

    fn try_statement(
        &self,
        index: u64,
        statement: &Statement,
        scope: Scope,
        collected: &mut Collected,
    ) -> Result<(), Stop> {
        if index > 0 && work_unit::should_stop() {
            return Err(interrupted().into());
        }
        self.environment.begin_statement(index);
        self.begin_compiling();
        self.begin_restricted_statement()?;
        work_unit::note_statement(&statement.sql);
        let (sql, version) = (self.keyed(&statement.sql, scope), self.version_before(&statement.sql)?);
        let remembered = self.notes.recall(&sql);
        match self.prepare_with_tables(&sql, &remembered) {
            Err(error) if lacks_statement(&self.connection, &sql, &error) => {
                run_nothing(&statement.parameters, collected)?;
            }
            prepared => {
                let changes_before = self.connection.total_changes();
                match self.run_prepared(prepared?, statement, collected) {
                    Ok(false) => {}
                    Ok(true) => {
                        let is_empty = self.is_empty_write(&statement.sql, changes_before);
                        self.request_state.borrow_mut().has_changed |= !is_empty;
                        match self.end_without_change(version)? {
                            Some(touched) => self.notes.note_once(touched, is_empty),
                            None => self.notes.note(remembered, self.end_compiling(), is_empty),
                        }
                    }
                    Err(stop) => {
                        // The statement stays in the cache, and SQLite will not report these tables again.
                        self.notes.remember(remembered, &self.guard.touched());
                        return Err(stop);
                    }
                }
            }
        }
        collected.end_statement(self.last_insert_rowid());
        Ok(())
    }

    /// Takes a write from the cache only if its tables are remembered. Otherwise SQLite compiles it, and reports them.
    fn prepare_with_tables(&self, sql: &str, remembered: &Remembered) -> rusqlite::Result<CachedStatement<'_>> {
        let prepared = prepare_one(&self.connection, sql)?;
        if remembered.has_tables() || prepared.readonly() || self.guard.has_touched() {
            return Ok(prepared);
        }
        prepared.discard();
        prepare_one(&self.connection, sql)
    }

    /// Runs a compiled statement, and returns whether it writes.
    pub(super) fn run_prepared(
        &self,
        mut prepared: CachedStatement<'_>,
        statement: &Statement,
        collected: &mut Collected,
    ) -> Result<bool, Stop> {
        let is_planned_by_time = self.environment.is_time_read();
        let verb = Verb::of(&statement.sql);
        let next = match self.before_run(&statement.sql, verb, &prepared) {
            Ok(next) => next,
            Err(stop) => {
                // A cached statement would not be rejected again.
                prepared.discard();
                return Err(stop);
            }
        };
        let writes = !prepared.readonly() && !matches!(next, Next::Done);
        let ran = if matches!(next, Next::Done) {
            collected.add(NOTHING);
            Ok(())
        } else {
            self.run_one(&mut prepared, &statement.parameters, collected)
                .and_then(|()| self.after_run(&statement.sql, verb, &prepared))
        };
        // SQLite may have compiled the statement again before it ran.
        let is_planned_again = self.environment.is_time_read() && prepared.get_status(StatementStatus::RePrepare) > 0;
        let is_once = is_planned_by_time || is_planned_again || self.environment.is_zone_read();
        if self.note_hazard(&statement.sql) || is_once || self.guard.is_recursive() || !matches!(next, Next::Run) {
            // SQLite asks the authorizer only when it compiles a statement, and some must be checked each time. A plan
            // that depends on the time must be that of this request on all members.
            prepared.discard();
        }
        self.request_state.borrow_mut().has_written |= writes && ran.is_ok();
        ran.map(|()| writes)
    }

    /// Runs one statement with parameters, or a text of several statements without.
    fn run_part(&self, part: &Statement, scope: Scope, collected: &mut Collected) -> Result<(), Stop> {
        if part.parameters.is_empty() {
            return self.run_script(&part.sql, collected);
        }
        // Its tables are not noted, so the final check would miss them.
        if self.checks_each_table() {
            return Err(Stop::refused("a statement with parameters has to follow the foreign keys"));
        }
        let index = collected.next();
        let place = || if index == 0 { String::new() } else { format!("statement {}: ", index + 1) };
        self.run_statement(index, part, scope, collected).map_err(|stop| self.placed(stop, place()))
    }

    fn run_script(&self, text: &str, collected: &mut Collected) -> Result<(), Stop> {
        let mut script = Script::after(collected.next(), &self.by_rules(text));
        loop {
            match self.run_next(&mut script, collected) {
                Ok(true) => {}
                Ok(false) => return Ok(()),
                Err(stop) if self.rules.get() == Rules::First => return Err(stop),
                Err(stop) => {
                    self.request_state.borrow_mut().has_more = script.has_more();
                    self.request_state.borrow_mut().failed_statement = Some(script.current().to_owned());
                    let place = match &stop {
                        Stop::Sqlite(error) => script.place(Some(error)),
                        Stop::Failure(_) => script.place(None),
                    };
                    return Err(self.placed(stop, place));
                }
            }
        }
    }

    /// Runs the next statement of a text; `false` after the last.
    fn run_next(&self, script: &mut Script, collected: &mut Collected) -> Result<bool, Stop> {
        // The progress handler never runs in a script of short statements.
        if work_unit::should_stop() {
            return Err(interrupted().into());
        }
        let index = collected.next();
        if self.request_state.borrow().writes_schema && schema_row(script.rest()).is_some() {
            self.begin_compiling();
            self.take_virtual_table(schema_row(script.next_text()).unwrap_or_default())?;
            self.request_state.borrow_mut().has_changed = true;
            collected.add(NOTHING);
            return Ok(true);
        }
        self.begin_compiling();
        self.begin_restricted_statement()?;
        self.environment.begin_statement(index);
        let version = self.version_before(script.rest())?;
        let mut prepared = match script.next(&self.connection) {
            Ok(Some(prepared)) => prepared,
            Ok(None) => return Ok(false),
            Err(error) if self.creates_internal_table(&error, script)? => {
                script.skip();
                collected.add(NOTHING);
                return Ok(true);
            }
            Err(error) => return Err(error.into()),
        };
        let verb = Verb::of(script.sql());
        if matches!(self.before_run(script.sql(), verb, &prepared)?, Next::Done) {
            collected.add(NOTHING);
            return Ok(true);
        }
        work_unit::note_statement(script.sql());
        let changes_before = self.connection.total_changes();
        let ran = self.run_one(&mut prepared, &[], collected);
        self.note_hazard(script.sql());
        ran?;
        self.after_run(script.sql(), verb, &prepared)?;
        self.request_state.borrow_mut().has_written |= !prepared.readonly();
        let touched = self.end_without_change(version)?.unwrap_or_else(|| self.end_compiling());
        self.note_written(&touched);
        let is_empty = self.is_empty_write(script.sql(), changes_before);
        self.request_state.borrow_mut().has_changed |= !prepared.readonly() && !is_empty;
        self.notes.note_once(touched, is_empty);
        Ok(true)
    }

    /// Whether the statement that has just succeeded has certainly changed no row. SQLite's total includes triggers and
    /// foreign key actions, but not the rows that other statements write, such as `ANALYZE`.
    fn is_empty_write(&self, sql: &str, changes_before: u64) -> bool {
        self.connection.total_changes() == changes_before && Verb::of(sql).changes_rows()
    }

    /// Checks a compiled statement before it runs, and carries out a directive.
    fn before_run(&self, sql: &str, verb: Verb, prepared: &rusqlite::Statement<'_>) -> Result<Next, Stop> {
        self.check_text(sql)?;
        if self.rules.get() == Rules::First {
            return Ok(Next::Run);
        }
        if let Some(directive) = self.guard.take_directive() {
            self.note_marker(sql);
            self.carry_out(directive, sql)?;
            return Ok(Next::Done);
        }
        if verb == Verb::Define {
            time_zones::check_definition(sql)?;
        }
        if prepared.get_status(StatementStatus::Run) == 0 {
            self.check_mistakes(sql)?;
        }
        self.guard_cascades(sql, verb)?;
        self.find_stored_names(sql, verb)?;
        self.note_old_orphans(sql)?;
        self.note_table_orphans()?;
        if self.request_state.borrow().is_unordered && is_replacing(sql) {
            return Err(Stop::refused("what replaces rows has to follow the foreign keys"));
        }
        let asks_for_last_write = self.rules.get() >= Rules::WorkLimits && self.guard.take_asks_for_last_write();
        if asks_for_last_write && !self.request_state.borrow().has_written && names_last_write(sql) {
            return Err(Stop::refused(NO_LAST_WRITE));
        }
        if self.guard.take_writes_sequences() {
            self.keep_sequences(sql)?;
            return Ok(Next::RunOnce);
        }
        Ok(if asks_for_last_write { Next::RunOnce } else { Next::Run })
    }

    /// Checks a statement that has succeeded.
    fn after_run(&self, sql: &str, verb: Verb, prepared: &rusqlite::Statement<'_>) -> Result<(), Stop> {
        self.check_temporary(prepared, verb)?;
        self.check_new_vocabulary_keys(sql, verb)?;
        self.check_stored_names()?;
        Ok(self.follow_cascades(sql, verb)?)
    }

    /// Whether a statement failed only because it creates a table that SQLite creates by itself. The output of
    /// `.schema` has such statements.
    fn creates_internal_table(&self, error: &rusqlite::Error, script: &Script) -> rusqlite::Result<bool> {
        let message = match error {
            rusqlite::Error::SqliteFailure(_, Some(message)) => message,
            rusqlite::Error::SqlInputError { msg, .. } => msg,
            _ => return Ok(false),
        };
        let Some((_, name)) = message.split_once("object name reserved for internal use: ") else { return Ok(false) };
        if self.rules.get() == Rules::First || !begins_with(script.rest(), &["CREATE", "TABLE"]) {
            return Ok(false);
        }
        if ["sqlite_sequence", "sqlite_stat1", "sqlite_stat4"].contains(&name) {
            return Ok(true);
        }
        let exists = "SELECT EXISTS (SELECT 1 FROM sqlite_schema WHERE name = ?1)";
        Ok(begins_with(script.rest(), &["CREATE", "TABLE", "IF", "NOT", "EXISTS"])
            && self.as_engine(|connection| connection.query_row(exists, [name], |row| row.get(0)))?)
    }

    /// Adds the place in the request to the message of a failure.
    fn placed(&self, stop: Stop, place: String) -> Stop {
        let failure = match stop {
            Stop::Failure(failure) => failure,
            Stop::Sqlite(error) => match self.sort(error) {
                Ok(failure) => failure,
                Err(error) => return Stop::Sqlite(error),
            },
        };
        Stop::Failure(failure.at(&place))
    }

    pub(super) fn run_one(
        &self,
        prepared: &mut rusqlite::Statement<'_>,
        parameters: &[Value],
        collected: &mut Collected,
    ) -> Result<(), Stop> {
        let ran = self.end_recursion(self.run_bounded(prepared, parameters, collected));
        if let Some(failure) = self.take_denial() {
            return Err(Stop::Failure(failure));
        }
        // Also after an error, which may depend on the time zone.
        time_zones::check_write(&self.environment)?;
        ran
    }

    fn run_bounded(
        &self,
        prepared: &mut rusqlite::Statement<'_>,
        parameters: &[Value],
        collected: &mut Collected,
    ) -> Result<(), Stop> {
        if is_empty(prepared) {
            // Where rusqlite would panic.
            return run_nothing(parameters, collected);
        }
        self.work.begin_statement();
        self.rowids.has_largest.store(false, Ordering::Relaxed);
        prepared.reset_status(StatementStatus::VmStep);
        if prepared.readonly() && prepared.column_count() == 1 && prepared.column_name(0)? == "data_version" {
            return Err(Stop::refused(self.rules.get().worded(Rejection::DataVersion)));
        }
        if prepared.is_explain() != 0 {
            return Err(Stop::refused(self.rules.get().worded(Rejection::Explain)));
        }
        let changes_before = self.connection.total_changes();
        let result = query(prepared, parameters, RESULT_BYTES_MAX.saturating_sub(collected.size), usize::MAX)?;
        let result = match result {
            Queried::Rows { columns, rows } => QueryResult::Rows { columns, rows },
            Queried::TooLarge { size } => {
                let limit = RESULT_BYTES_MAX as u64;
                return Err(Stop::Failure(Failure::ResultTooLarge { size: (collected.size + size) as u64, limit }));
            }
            // If a statement changes no rows, `changes()` still has the count of an earlier one.
            Queried::None => QueryResult::Changed {
                rows_affected: if self.connection.total_changes() == changes_before {
                    0
                } else {
                    self.connection.changes()
                },
            },
        };
        if self.rowids.has_largest.load(Ordering::Relaxed) {
            return Err(Stop::refused(self.rules.get().worded(Rejection::LastRowid)));
        }
        collected.add(result);
        Ok(())
    }
}

fn run_nothing(parameters: &[Value], collected: &mut Collected) -> Result<(), Stop> {
    if !parameters.is_empty() {
        return Err(Stop::sql("the text has no statement, so it takes no parameters"));
    }
    collected.add(NOTHING);
    Ok(())
}

/// Whether the text has no statement, but for example a comment.
fn is_empty(prepared: &rusqlite::Statement<'_>) -> bool {
    let may_be = prepared.column_count() == 0 && prepared.parameter_count() == 0 && prepared.readonly();
    // The copy of the text is not made for statements that return or change rows.
    may_be && prepared.expanded_sql().is_none()
}

/// Whether a statement may replace rows that other rows refer to.
fn is_replacing(sql: &str) -> bool {
    let mut words = tokens(sql).map(|(_, token)| token).take(3);
    words.any(|word| word.eq_ignore_ascii_case("REPLACE"))
}

/// Finds definitions that leave the permanent schema as it was: `CREATE TABLE IF NOT EXISTS` for an existing table, and
/// those of temporary objects. The authorizer reports them as changes, after which every connection would load the
/// schema again.
impl Executor {
    /// The version of the schema, if `sql` begins with a definition. Under earlier rules, each definition is a change.
    pub(super) fn version_before(&self, sql: &str) -> rusqlite::Result<Option<i32>> {
        let is_needed = self.rules.get() >= Rules::SecureRandom && Verb::of(sql) == Verb::Define;
        is_needed.then(|| self.schema_version()).transpose()
    }

    /// The tables of the statement that has just succeeded, if the schema still has the version from `before` it.
    pub(super) fn end_without_change(&self, before: Option<i32>) -> rusqlite::Result<Option<AccessedTables>> {
        let is_unchanged = before.is_some() && before == Some(self.schema_version()?);
        Ok(is_unchanged.then(|| AccessedTables { schema: false, ..self.guard.take_touched() }))
    }

    pub(super) fn schema_version(&self) -> rusqlite::Result<i32> {
        let sql = self.privileged("PRAGMA main.schema_version");
        self.as_engine(|connection| connection.prepare_cached(&sql)?.query_row([], |row| row.get(0)))
    }
}
