//! Applies committed log entries to the state file. All pending entries share one SQLite transaction, which also
//! records the last applied log id. A request that fails is undone by a savepoint (`savepoint_policy`), or runs in its
//! own transaction (`isolated`). The leader has usually executed the requests already, and only commits them
//! (`execute_first`). A request that fails only here shows that this replica has diverged (`outcome_check`).

mod deferred_keys;
mod execute_first;
mod isolated;
mod key_renewal;
mod outcome_check;
mod savepoint_policy;
mod skipping;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};

use openraft::EntryPayload;
use rusqlite::Connection;

use super::divergence::Divergence;
use super::error::ApplyError;
use super::execution::determinism::add_clock_to_checks;
use super::execution::executor::{Executor, RESET, RESET_TABLE};
use super::execution::replay::Rules;
use super::execution::written_tables::Written;
use super::outcomes::deduplication::{self, Deduplication};
use super::outcomes::idempotency;
use super::position::{Position, TABLE as POSITION_TABLE, read_position, write_position};
use super::reads::premises::AccessIndex;
use super::reads::restore_epoch::EpochCache;
use super::work_unit::{self, without_depth_limit};
use crate::entry::{
    Batch, CompletedWrite, Entry, Execution, Failure, LogId, NodeId, Outcome, Request, RequestId, Scope,
    StoredMembership,
};
use crate::support::errors::chain;
use execute_first::Pending;
use isolated::catch_panic;
use savepoint_policy::SavepointPolicy;

pub(crate) use deferred_keys::DeferredKeys;
pub use deferred_keys::KEY_PROBE_TABLE;
pub(crate) use execute_first::{BATCH_TIME_MAX, Candidate};
pub(crate) use isolated::is_sound;
pub(crate) use outcome_check::OnDivergence;
pub(crate) use skipping::Skipping;

/// The requests of a log entry.
struct Decoded<'a> {
    entry: &'a Entry,
    requests: Vec<Request>,
    /// `None` if the requests were logged without being executed, and so have step limits.
    execution: Option<Execution>,
}

/// A request's position in the log.
#[derive(Clone, Copy)]
struct RequestPosition {
    log_id: LogId,
    execution: Option<Execution>,
    /// An earlier transaction of the request's group has failed.
    follows_failure: bool,
}

/// The state file and its position in the log.
pub(crate) struct Applier {
    path: PathBuf,
    executor: Executor,
    sessions: Deduplication,
    position: Position,
    deferred_keys: DeferredKeys,
    savepoints: SavepointPolicy,
    /// The request that rolled back its group's transaction, and its failure.
    group_ended_by: Option<(RequestId, Failure)>,
    is_reopened: bool,
    overwrites_freed_pages: bool,
    /// The last request switched to rules that require a new connection.
    needs_reopening: bool,
    /// The open transaction with the entry that this member has proposed.
    pending: Option<Pending>,
    /// The failure of the request that is being executed, if it has run and failed.
    failure: Option<Failure>,
    /// The last run of a request has failed where its first run succeeded.
    has_contradiction: bool,
    /// The cluster's internal level; `None` if it must be read again.
    level: Option<u64>,
    /// The member whose replica this is, if it is running.
    pub node_id: Option<NodeId>,
    divergence: Option<Divergence>,
    pub on_divergence: OnDivergence,
    /// Set for a copy whose failing writes are dropped and listed. It overrides `on_divergence`.
    pub skipping: Option<Skipping>,
    /// Whether an unknown name in SQL always counts as a divergence, even if the entry does not say that its first run
    /// has succeeded. Only logs of 0.1.6 or earlier have SQL whose first run failed because of an unknown name.
    pub requires_all_names: bool,
    pub access_index: AccessIndex,
    restore_epoch: EpochCache,
}

impl Applier {
    /// Opens the state file, creating it if it is absent.
    pub fn open(path: &Path) -> Result<Applier, ApplyError> {
        work_unit::attempt(|| Applier::try_open(path))
    }

    fn try_open(path: &Path) -> Result<Applier, ApplyError> {
        let executor = Executor::open(path)?;
        let connection = executor.engine();
        connection.execute_batch(&format!(
            "BEGIN IMMEDIATE; {POSITION_TABLE}; {RESET_TABLE}; {RESET}; {}; COMMIT",
            deduplication::TABLE
        ))?;
        let position = read_position(connection)?;
        let sessions = Deduplication::load(connection)?;
        let deferred_keys = DeferredKeys::of(connection)?;
        executor.set_rules(Rules::of(connection)?)?;
        let divergence = Divergence::load(connection)?;
        let path = path.to_owned();
        Ok(Applier {
            path,
            executor,
            sessions,
            position,
            deferred_keys,
            savepoints: SavepointPolicy::default(),
            group_ended_by: None,
            is_reopened: false,
            overwrites_freed_pages: true,
            needs_reopening: false,
            pending: None,
            failure: None,
            has_contradiction: false,
            level: None,
            node_id: None,
            divergence,
            on_divergence: OnDivergence::Stop,
            skipping: None,
            requires_all_names: false,
            access_index: AccessIndex::default(),
            restore_epoch: EpochCache::default(),
        })
    }

    pub fn position(&self) -> &Position {
        &self.position
    }

    /// The connection for the database's own statements.
    pub fn connection(&self) -> &Connection {
        self.executor.engine()
    }

    /// Like [`Applier::connection`], for installing hooks.
    pub fn connection_mut(&mut self) -> &mut Connection {
        self.executor.engine_mut()
    }

    /// See [`Executor::overwrite_freed_pages`]. Returns whether the setting has changed.
    pub fn overwrite_freed_pages(&mut self, is_on: bool) -> rusqlite::Result<bool> {
        if is_on == self.overwrites_freed_pages {
            return Ok(false);
        }
        self.executor.overwrite_freed_pages(is_on)?;
        self.overwrites_freed_pages = is_on;
        Ok(true)
    }

    /// Whether the connection was reopened since the last call, which drops its hooks.
    pub fn take_reopened(&mut self) -> bool {
        std::mem::take(&mut self.is_reopened)
    }

    /// The tables that were written since the last call.
    pub fn take_written(&self) -> Written {
        self.executor.take_written()
    }

    /// The outcome of an earlier attempt of a request, if there was one.
    pub fn earlier_outcome(&self, id: RequestId) -> Option<Outcome> {
        self.sessions.earlier_outcome(id)
    }

    /// Like [`Applier::earlier_outcome`], and also for an attempt with the same idempotency key.
    fn outcome_of_retry(&self, request: &Request) -> rusqlite::Result<Option<Outcome>> {
        let outcome = self.sessions.earlier_outcome(request.id);
        let Some(key) = request.write.key.as_deref().filter(|_| outcome.is_none()) else { return Ok(outcome) };
        let shared = || self.sessions.recent_outcome(key.shared_id?, request.time_ms);
        Ok(idempotency::earlier_outcome(&self.executor, key)?.or_else(shared))
    }

    /// Keeps the outcome of a request for its retries, in the open transaction.
    fn remember(&mut self, request: &Request, index: u64, outcome: &Outcome) -> rusqlite::Result<()> {
        self.sessions.remember(request, index, outcome);
        request
            .write
            .key
            .as_ref()
            .map_or(Ok(()), |key| idempotency::remember(&self.executor, key, request.time_ms, outcome))
    }

    /// Applies the entries in order, and returns the outcome of each request. After an error, call
    /// [`Applier::reset_connection`].
    pub fn apply(&mut self, entries: &[Entry]) -> Result<Vec<CompletedWrite>, ApplyError> {
        work_unit::attempt(|| self.try_apply(entries))
    }

    fn try_apply(&mut self, entries: &[Entry]) -> Result<Vec<CompletedWrite>, ApplyError> {
        let mut responses = Vec::new();
        let mut rest = entries;
        if let Some(committed) = self.commit_pending(entries.first())? {
            (responses, rest) = (committed, &entries[1..]);
        }
        if !rest.is_empty() {
            self.load_declarations()?;
            responses.extend(without_depth_limit(|| self.run_entries(rest))?);
        }
        debug_assert!(!self.executor.is_in_transaction(), "no outcome is reported before its commit");
        debug_assert!(
            entries.last().is_none_or(|last| self.position.last_applied == Some(last.log_id)),
            "the state is at the last of the applied entries"
        );
        debug_assert!(responses.is_sorted_by_key(|(_, index, _)| *index), "outcomes are in the order of the log");
        Ok(responses)
    }

    fn run_entries(&mut self, entries: &[Entry]) -> Result<Vec<CompletedWrite>, ApplyError> {
        debug_assert!(self.pending.is_none(), "no entry is applied on top of an uncommitted one");
        let decoded = entries.iter().map(Decoded::of).collect::<Result<Vec<_>, _>>()?;
        if self.deferred_keys != DeferredKeys::AtCommit && !decoded.iter().any(|decoded| decoded.start().is_isolated())
        {
            match catch_panic(|| self.apply_together(&decoded)) {
                Ok(Some(responses)) => return Ok(responses),
                // The second run has all savepoints, so there is no third.
                Ok(None) if self.savepoints.needs_rerun() => {
                    self.roll_back()?;
                    drop(decoded);
                    return self.run_entries(entries);
                }
                Ok(None) => self.roll_back()?,
                Err(error) if work_unit::is_stopped() => return Err(error),
                // `apply_alone` finds out which request is to blame, if any.
                Err(error) => {
                    tracing::debug!(error = %chain(&error), "log entries cannot share a transaction");
                    self.reopen()?;
                }
            }
        }
        let mut responses = Vec::new();
        for decoded in &decoded {
            let mut place = decoded.start();
            // After a crash in between, the entry is applied again, and the sessions know which of its requests were
            // done.
            for request in &decoded.requests {
                if place.is_isolated() {
                    self.reopen()?;
                }
                let outcome = self.apply_alone(request, place)?;
                responses.push(place.pass(request, outcome));
                if self.needs_reopening {
                    self.reopen()?;
                }
            }
            self.advance(decoded.entry)?;
        }
        Ok(responses)
    }

    /// Applies all entries in one transaction. `None` if a request needs a transaction of its own.
    fn apply_together(&mut self, decoded: &[Decoded<'_>]) -> Result<Option<Vec<CompletedWrite>>, ApplyError> {
        let mut responses = Vec::with_capacity(decoded.len());
        self.savepoints.begin_transaction();
        self.executor.engine_execute("BEGIN IMMEDIATE", [])?;
        for decoded in decoded {
            let mut place = decoded.start();
            for request in &decoded.requests {
                let Some(outcome) = self.apply_shared(request, place)? else { return Ok(None) };
                if !self.may_continue()? {
                    return Ok(None);
                }
                responses.push(place.pass(request, outcome));
            }
        }
        debug_assert!(
            responses.len() == decoded.iter().map(|decoded| decoded.requests.len()).sum::<usize>(),
            "each request has one outcome"
        );
        self.sessions.save(&self.executor)?;
        let position = self.position_after(decoded.iter().map(|decoded| decoded.entry));
        write_position(&self.executor, &self.position, &position)?;
        self.executor.commit()?;
        self.position = position;
        Ok(Some(responses))
    }

    /// Whether the last request has the outcome that it would have in a transaction of its own, and another may follow.
    fn may_continue(&self) -> rusqlite::Result<bool> {
        Ok(!self.needs_reopening && self.deferred_keys.are_satisfied(&self.executor)?)
    }

    /// Applies one request in a shared transaction. `None` if that must be rolled back.
    fn apply_shared(&mut self, request: &Request, place: RequestPosition) -> Result<Option<Outcome>, ApplyError> {
        if let Some(outcome) = self.outcome_of_retry(request)? {
            self.renew_key(request, place.log_id.index, &outcome)?;
            return Ok(Some(outcome));
        }
        let outcome = if place.conflicts(request) {
            Outcome::Failed(Failure::Conflict)
        } else {
            let is_reset = self.executor.asks_for_connection_state();
            if is_reset {
                self.executor.engine_execute(RESET, [])?;
            }
            let has_savepoint =
                place.execution.is_none() || self.savepoints.is_needed(&self.executor, &request.write.body)?;
            if has_savepoint {
                self.executor.engine_execute("SAVEPOINT request", [])?;
            }
            let ran = self.run(request, place, false)?;
            if self.has_contradiction {
                return Ok(None);
            }
            let needs_reset = !is_reset && self.executor.asks_for_connection_state();
            if !self.executor.is_in_transaction() {
                // Without a reset, the failure can depend on earlier requests of this connection.
                if !needs_reset {
                    self.group_ended_by = Some((request.id, ran.err().unwrap_or_else(rolled_back)));
                }
                return Ok(None);
            }
            // SQLite does not roll back every change of the schema to a savepoint: after that of a virtual table, the
            // COMMIT fails.
            let needs_rollback = ran
                .as_ref()
                .is_err_and(|failure| self.executor.has_changed_schema() || self.executor.may_be_in_any_order(failure));
            if needs_reset || needs_rollback || self.executor.needs_own_transaction() {
                return Ok(None);
            }
            if ran.is_ok() {
                self.savepoints.note_success();
            } else {
                self.savepoints.note_failure(has_savepoint);
                if !has_savepoint {
                    return Ok(None);
                }
                self.executor.engine_execute("ROLLBACK TO request", [])?;
            }
            if has_savepoint {
                self.executor.engine_execute("RELEASE request", [])?;
            }
            ran.unwrap_or_else(Outcome::Failed)
        };
        debug_assert!(self.executor.is_in_transaction(), "an outcome is committed together with its changes");
        self.remember(request, place.log_id.index, &outcome)?;
        self.reload_changed_schema()?;
        Ok(Some(outcome))
    }

    /// Executes a request's statements in the open transaction.
    fn run(
        &mut self,
        request: &Request,
        place: RequestPosition,
        in_any_order: bool,
    ) -> rusqlite::Result<Result<Outcome, Failure>> {
        if request.scope == Scope::Core {
            self.access_index.raise(place.log_id.index);
            self.level = None;
        }
        self.executor.limit_steps(place.execution.is_none());
        let ran = self.executor.run(request, in_any_order, place.is_in_group() && request.write.random.is_some())?;
        // If the attempt with rows in any order fails too, `run_request` chooses between the failures.
        if ran.is_ok() || !in_any_order {
            self.failure = ran.as_ref().err().cloned();
            self.has_contradiction =
                ran.as_ref().is_err_and(|failure| self.contradicts_first_run(request, place, failure));
        }
        Ok(ran.map(|outcome| match outcome {
            // The transactions of a group have had their results already.
            Outcome::Done(_) if place.is_in_group() => Outcome::Done(Vec::new()),
            outcome => outcome,
        }))
    }

    fn load_declarations(&self) -> rusqlite::Result<()> {
        let applied = self.position.last_applied.map_or(0, |log_id| log_id.index);
        self.executor.load_declarations(self.access_index.current(), applied)
    }

    /// Records the log position after all requests of an entry are applied.
    fn advance(&mut self, entry: &Entry) -> Result<(), ApplyError> {
        let position = self.position_after(std::iter::once(entry));
        self.executor.engine_execute("BEGIN IMMEDIATE", [])?;
        write_position(&self.executor, &self.position, &position)?;
        self.executor.commit()?;
        self.position = position;
        Ok(())
    }

    /// Called after each request, in its transaction. If the request changed the schema or the planner statistics, or
    /// tried to, all connections reload them. Otherwise SQLite would keep stale details, even from changes that were
    /// rolled back, and members that started at different times could choose different query plans and return rows in
    /// different orders. Only plain additions need no reload.
    fn reload_changed_schema(&mut self) -> Result<(), ApplyError> {
        if self.executor.take_schema_changed() {
            self.savepoints.forget_schema();
            self.executor.reload_schema_if_needed()?;
            self.deferred_keys = DeferredKeys::of(self.executor.engine())?;
            // An upgrade of the cluster changes the schema, too.
            self.needs_reopening = !self.executor.set_rules(Rules::of(self.executor.engine())?)?;
            if self.needs_reopening && add_clock_to_checks(self.executor.engine())? {
                self.executor.make_all_reload_schema()?;
            }
        }
        Ok(())
    }

    /// Rolls back the transaction, and reloads everything in memory that the transaction may have changed.
    fn roll_back(&mut self) -> Result<(), ApplyError> {
        if self.executor.is_in_transaction() {
            self.executor.engine_execute("ROLLBACK", [])?;
        }
        if self.executor.take_schema_changed() {
            self.executor.forget_schema()?;
        }
        self.executor.forget_reserved();
        self.savepoints.forget_schema();
        self.needs_reopening = false;
        self.executor.set_rules(Rules::of(self.executor.engine())?)?;
        self.deferred_keys = DeferredKeys::of(self.executor.engine())?;
        self.sessions = Deduplication::load(self.executor.engine())?;
        Ok(())
    }

    /// Rolls back the transaction, and reopens the file with a new connection that shares no state with the old one.
    fn reopen(&mut self) -> Result<(), ApplyError> {
        if self.executor.is_in_transaction() {
            // Before, because the new connection waits for the lock. An error may be the very reason for this call.
            drop(self.executor.engine_execute("ROLLBACK", []));
        }
        let mut opened = Applier::open(&self.path)?;
        opened.overwrite_freed_pages(self.overwrites_freed_pages)?;
        // Reopening loses the list of written tables, so report all of them.
        opened.executor.note_everything_written();
        let access_index = self.access_index.clone();
        *self = Applier {
            group_ended_by: self.group_ended_by.take(),
            node_id: self.node_id,
            is_reopened: true,
            on_divergence: self.on_divergence,
            skipping: self.skipping.take(),
            requires_all_names: self.requires_all_names,
            access_index,
            ..opened
        };
        Ok(())
    }

    fn position_after<'a>(&self, entries: impl Iterator<Item = &'a Entry>) -> Position {
        let mut position = self.position.clone();
        for entry in entries {
            position.last_applied = Some(entry.log_id);
            if let EntryPayload::Membership(membership) = &entry.payload {
                position.membership = StoredMembership::new(Some(entry.log_id), membership.clone()).into();
            }
        }
        position
    }
}

impl RequestPosition {
    /// Whether the request was executed on a state other than the one that precedes it in the log: in another term, or
    /// after a transaction that failed.
    fn conflicts(self, request: &Request) -> bool {
        self.follows_failure || request.only_in_term.is_some_and(|only| only != self.log_id.leader_id.term)
    }

    /// Moves on to the next request of the entry.
    fn pass(&mut self, request: &Request, outcome: Outcome) -> CompletedWrite {
        // A divergence does not fail the rest of the group. The other members apply those transactions, so reporting a
        // conflict would make them run twice.
        let has_failed = !outcome.is_applied() && outcome != Outcome::Failed(Failure::Diverged);
        self.follows_failure |= self.is_in_group() && has_failed;
        (request.id, self.log_id.index, outcome)
    }

    fn is_in_group(self) -> bool {
        self.execution.is_some_and(|execution| execution.is_group)
    }

    fn is_isolated(self) -> bool {
        self.execution.is_some_and(|execution| execution.is_isolated)
    }
}

fn rolled_back() -> Failure {
    Failure::Sql { message: "the request rolled the whole transaction back".to_owned() }
}

impl Decoded<'_> {
    fn of(entry: &Entry) -> Result<Decoded<'_>, ApplyError> {
        let EntryPayload::Normal(command) = &entry.payload else {
            return Ok(Decoded { entry, requests: Vec::new(), execution: None });
        };
        let batch = Batch::decode(command).map_err(|source| ApplyError::Entry { index: entry.log_id.index, source })?;
        Ok(Decoded { entry, requests: batch.requests, execution: Execution::of(command) })
    }

    /// The position of the first request.
    fn start(&self) -> RequestPosition {
        RequestPosition { log_id: self.entry.log_id, execution: self.execution, follows_failure: false }
    }
}
