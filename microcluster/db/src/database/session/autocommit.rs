//! Statements and batches outside a transaction. A write is one plain request, which needs no write lock.

use std::sync::Arc;

use microcluster_client::sql::statements;

use super::counters::{Counters, Substitutions};
use super::settings::{SessionSettings, Setting};
use super::{Session, SessionError, StatementHandling};
use crate::database::{Consistency, WriteForm, WriteOptions};
use crate::entry::{Description, Error, QueryResult, Statement, StatementResult, Value};
use crate::sql::{Verb, contains, names_last_write, unused_temporary};
use crate::state::reads::local_queries::{self, Limits};
use crate::support::internal_handle::AsInternal;

/// The statements of a request, and where the caller's statements are among them.
struct AutocommitRequest {
    parts: Vec<Statement>,
    slots: Vec<Slot>,
    /// The session's settings after the request.
    settings: SessionSettings,
    /// The functions whose values are still the session's.
    known: &'static [&'static str],
}

/// One of the caller's statements.
struct Slot {
    /// The index of its first part. A second one may ask for its counters, and a setting may have none.
    part: usize,
    verb: Verb,
    substitutions: Substitutions,
    /// Its text, if it may return rows.
    returning: Option<String>,
}

impl Slot {
    /// A result has no rowid, and the rows that a write to a view returns are no changes.
    fn needs_counters(&self) -> bool {
        self.verb == Verb::Insert || self.verb == Verb::Change && self.returning.is_some()
    }
}

impl Session {
    pub(super) async fn run_alone(
        &mut self,
        mut statement: Statement,
        verb: Verb,
        limits: Limits,
    ) -> Result<StatementResult, SessionError> {
        if !verb.writes() {
            self.database.reach(self.consistency).await?;
            let (permissions, read) = (self.database.caller.permissions.clone(), Arc::new(statement));
            let shared = Arc::clone(&read);
            let selected = self.database.read_sql(&read.sql, move |readers, work_unit| {
                local_queries::with_reader(readers, &shared.sql, work_unit, |reader| {
                    local_queries::select(reader, permissions.as_ref(), &shared, limits)
                })
            });
            match selected.await? {
                Some(result) => return Ok(result),
                None => statement = Statement::clone(&read),
            }
        }
        Box::pin(self.write_alone(statement, verb)).await
    }

    async fn write_alone(&mut self, statement: Statement, verb: Verb) -> Result<StatementResult, SessionError> {
        let mut request = AutocommitRequest::new(self.settings);
        if let Err(error) = request.add(statement.clone(), verb, Substitutions::default()) {
            // SQLite reports invalid SQL first.
            return self.compile(&statement.sql).await.and(Err(error));
        }
        let AutocommitRequest { parts, slots, .. } = request;
        self.database.check_may_write()?;
        if verb == Verb::Define {
            self.check_definitions(&parts).await?;
        }
        let options = WriteOptions { is_checked: true, ..WriteForm::Statements.into() };
        // A plain write cannot ask for its own rowids.
        let result = if verb == Verb::Insert && contains(&statement.sql, "rowid") && names_last_write(&statement.sql) {
            Box::pin(self.write_locked(statement)).await
        } else {
            match (self.database.internal().write(parts, options).await, slots.first()) {
                (Ok(mut results), Some(slot)) => Ok(self.result_of(slot, &mut results).await),
                (Ok(_), None) => Ok(StatementResult::default()),
                (Err(error), _) if verb.changes_rows() => Box::pin(self.examine(statement, error)).await,
                (Err(error), _) => Err(error.into()),
            }
        };
        self.settings.set(Setting::DeferForeignKeys, false);
        result
    }

    pub(super) async fn batch_alone(&mut self, batch: Vec<Statement>) -> Result<Vec<StatementResult>, SessionError> {
        if !batch.iter().any(|statement| Verb::of(&statement.sql).writes())
            && let Some(results) = self.read_batch(batch.clone()).await?
        {
            return Ok(results);
        }
        let mut request = AutocommitRequest::new(self.settings);
        // The error of a request's first statement would not name its position, like that of the commit.
        request.parts.insert(0, Statement::new("SELECT 1"));
        for (index, statement) in batch.into_iter().enumerate() {
            request.add_any(statement, &self.counters).map_err(|error| error.at(index))?;
        }
        let AutocommitRequest { parts, slots, settings, .. } = request;
        self.database.check_may_write()?;
        self.check_definitions(&parts).await?;
        // Only the errors of parts name their position.
        let options = WriteOptions { is_checked: true, ..WriteForm::Parts.into() };
        let mut results = match self.database.internal().write(parts, options).await {
            Ok(results) => results,
            Err(error) => {
                let (error, part) = without_place(error);
                let error = self.refine(error.into()).await;
                return Err(match part.and_then(|part| slots.iter().rposition(|slot| slot.part <= part)) {
                    Some(index) => error.at(index),
                    None => error,
                });
            }
        };
        self.settings = settings;
        self.settings.set(Setting::DeferForeignKeys, false);
        let mut completed = Vec::with_capacity(slots.len());
        for slot in &slots {
            let result = self.result_of(slot, &mut results).await;
            completed.push(self.counters.note(slot.verb, result));
        }
        Ok(completed)
    }

    async fn check_definitions(&self, parts: &[Statement]) -> Result<(), Error> {
        match unused_temporary(parts.iter().map(|part| part.sql.as_str())) {
            Some(message) => Err(Error::Refused { message }),
            None => self.database.internal().check_schema_change(parts).await,
        }
    }

    /// Takes the result of one statement from those of its request.
    async fn result_of(&self, slot: &Slot, results: &mut [QueryResult]) -> StatementResult {
        let mut take = |part: usize| {
            let nothing = QueryResult::Changed { rows_affected: 0 };
            results.get_mut(part).map_or(nothing.clone(), |result| std::mem::replace(result, nothing))
        };
        if slot.verb == Verb::None {
            return StatementResult::default();
        }
        let result = take(slot.part);
        let counters = match slot.needs_counters().then(|| take(slot.part + 1)) {
            Some(QueryResult::Rows { mut rows, .. }) => rows.pop().unwrap_or_default(),
            _ => Vec::new(),
        };
        let declared = match (&result, &slot.returning) {
            (QueryResult::Rows { .. }, Some(sql)) => self.describe_written(sql).await.unwrap_or_default(),
            _ => Description::default(),
        };
        let mut result = StatementResult::of_write(result, &declared.columns);
        if let [Value::Integer(rowid), Value::Integer(changes)] = counters[..] {
            (result.last_insert_rowid, result.rows_affected) = (rowid, changes.cast_unsigned());
        }
        slot.substitutions.undo(result)
    }

    /// The leader does not send declared types. This replica may first have to apply the definition of the table.
    async fn describe_written(&self, sql: &str) -> Result<Description, Error> {
        if let Ok(description) = self.describe_locally(sql).await {
            return Ok(description);
        }
        self.database.reach(Consistency::AtLeast(self.database.seen_index())).await?;
        self.describe_locally(sql).await
    }

    pub(super) async fn describe_locally(&self, sql: &str) -> Result<Description, Error> {
        let (permissions, text) = (self.database.caller.permissions.clone(), sql.to_owned());
        let has_keys = self.settings.is_on(Setting::ForeignKeys);
        let described = self.database.read_sql(sql, move |readers, work_unit| {
            readers.with_work_unit(work_unit, |reader| {
                reader.with_foreign_keys(has_keys, || local_queries::describe(reader, permissions.as_ref(), &text))
            })
        });
        described.await
    }
}

impl AutocommitRequest {
    fn new(settings: SessionSettings) -> AutocommitRequest {
        AutocommitRequest { parts: settings.directives(), slots: Vec::new(), settings, known: Counters::FUNCTIONS }
    }

    /// Adds a statement of a batch.
    fn add_any(&mut self, statement: Statement, counters: &Counters) -> Result<(), SessionError> {
        // A part without parameters would be run as a script.
        if statements(&statement.sql).nth(1).is_some() {
            return Err(Error::from(rusqlite::Error::MultipleStatement).into());
        }
        let directive = match self.settings.step(statement.clone())? {
            StatementHandling::Run(mut statement, verb) => {
                let substitutions = counters.substitute(&mut statement, verb, self.known);
                self.known = std::cmp::min_by_key(self.known, Counters::known_after(verb), |known| known.len());
                return self.add(statement, verb, substitutions);
            }
            StatementHandling::Set(setting, is_on) => {
                self.settings.set(setting, is_on).then(|| setting.directive(is_on)).flatten()
            }
            StatementHandling::Control(control) => control.is_nested().then_some(statement),
            StatementHandling::Nothing => None,
        };
        let (part, substitutions) = (self.parts.len(), Substitutions::default());
        self.slots.push(Slot { part, verb: Verb::None, substitutions, returning: None });
        self.parts.extend(directive);
        Ok(())
    }

    fn add(&mut self, statement: Statement, verb: Verb, substitutions: Substitutions) -> Result<(), SessionError> {
        if self.settings.is_on(Setting::QueryOnly) {
            return Err(SessionError::read_only());
        }
        let may_return_rows = verb == Verb::Other || contains(&statement.sql, "RETURNING");
        let returning = may_return_rows.then(|| statement.sql.clone());
        let slot = Slot { part: self.parts.len(), verb, substitutions, returning };
        self.parts.push(statement);
        if slot.needs_counters() {
            self.parts.push(Statement::new("SELECT last_insert_rowid(), changes()"));
        }
        self.slots.push(slot);
        Ok(())
    }
}

/// Removes the position from the error of a request, and returns the index of the part that it names. The log has no
/// other form for a position than the start of the message.
fn without_place(mut error: Error) -> (Error, Option<usize>) {
    let (Error::Constraint { message, .. }
    | Error::Sql { message }
    | Error::Refused { message }
    | Error::Forbidden { message }) = &mut error
    else {
        return (error, None);
    };
    let place = message.strip_prefix("statement ").and_then(|rest| rest.split_once(": ")).and_then(|(place, rest)| {
        let number: usize = place.split(',').next()?.parse().ok()?;
        Some((number.checked_sub(1)?, rest.to_owned()))
    });
    let Some((part, rest)) = place else { return (error, None) };
    *message = rest;
    (error, Some(part))
}
