//! Executes plain writes on the leader's latest state, under their deadlines, before they are proposed to Raft.
//!
//! SQL is logged only if all of it has succeeded, and the entry says so. Any other request is replaced by its
//! rejection, so members need not agree on errors. Only this run enforces a restricted client's permissions.
//!
//! Normally the SQLite transaction stays open while the entry replicates, and is committed when exactly that entry
//! arrives. If a request cannot share a transaction, it ends the batch: the transaction is rolled back, and the leader
//! applies the entry as its followers do.
//!
//! Followers have no time or memory limits, because a limit could give different results on different machines.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use openraft::EntryPayload;
use tokio::time::Instant;

use super::deferred_keys::DeferredKeys;
use super::isolated::catch_panic;
use super::{Applier, ApplyError, Position, RESET, RequestPosition};
use crate::entry::{
    Batch, Body, Command, CompletedWrite, Entry, Execution, Failure, LeaderId, LogId, NodeId, Outcome, Precondition,
    RandomKey, Randomness, Request, Scope,
};
use crate::state::activity::{Activity, ActivityKind, Listing};
use crate::state::disk::corruption::means_corruption;
use crate::state::execution::determinism::Hazard;
use crate::state::execution::executor::cut;
use crate::state::execution::replay::Rules;
use crate::state::position::write_position;
use crate::state::reads::restore_epoch::RestoreEpoch;
use crate::state::versions::feature_level::{Level, level};
use crate::state::work_unit::{self, Quotas, Stopped, WorkUnit};
use crate::support::client_key::ClientKey;

/// No further request joins a batch that has run for this long, so that waiting transactions get their turn.
pub(crate) const BATCH_TIME_MAX: Duration = Duration::from_millis(50);

/// A request that waits to be executed.
pub(crate) struct Candidate {
    pub request: Request,
    pub client: String,
    pub preconditions: Vec<Precondition>,
    pub timeout: Duration,
}

/// A proposed entry whose changes are in the open transaction.
pub(super) struct Pending {
    command: Command,
    /// The position after the entry.
    position: Position,
    completed: Vec<CompletedWrite>,
}

/// How the run of a request ended.
enum Ran {
    /// Its changes are in the open transaction, and more requests may follow.
    Kept(Outcome),
    /// It may be logged, as the last request of its entry.
    Last,
    /// It has to be the first request of a batch.
    NotFirst,
    /// It must not be logged.
    Rejected(Failure),
}

impl Applier {
    /// Executes a prefix of the `candidates` as the next entry of this leader, and passes that entry and the remaining
    /// candidates to `propose`.
    pub fn execute_first(
        &mut self,
        candidates: VecDeque<Candidate>,
        leader: (u64, NodeId),
        (activity, quotas): (&Arc<Activity>, &Arc<Quotas>),
        propose: impl FnOnce(Command, VecDeque<Candidate>),
    ) -> Result<(), ApplyError> {
        // One write runs at a time, so all clients can share one account.
        let shared = ClientKey::of("plain writes");
        let start = |candidate: &mut Candidate| {
            let account = (candidate.request.scope == Scope::User).then_some(shared);
            let work_unit = WorkUnit::new(candidate.timeout).charged_to(quotas, account);
            activity.start(ActivityKind::Write, std::mem::take(&mut candidate.client), work_unit)
        };
        let batch = WorkUnit::unlimited().charged_to(quotas, None);
        batch.enter(|| work_unit::attempt(|| self.execute_batch(candidates, leader, start, propose)))
    }

    /// The epoch in the open transaction.
    fn restore_epoch(&self) -> rusqlite::Result<RestoreEpoch> {
        let access_index = self.access_index.current();
        if let Some(epoch) = self.restore_epoch.get(access_index) {
            return Ok(epoch);
        }
        let epoch = RestoreEpoch::query(|sql| self.executor.engine_query_row(sql, [], |row| row.get(0)))?;
        self.restore_epoch.put(access_index, self.position.last_applied.map_or(0, |log_id| log_id.index), epoch);
        Ok(epoch)
    }

    fn execute_batch(
        &mut self,
        mut candidates: VecDeque<Candidate>,
        (term, node_id): (u64, NodeId),
        start: impl Fn(&mut Candidate) -> Listing,
        propose: impl FnOnce(Command, VecDeque<Candidate>),
    ) -> Result<(), ApplyError> {
        self.discard_pending()?;
        let index = self.position.last_applied.map_or(0, |log_id| log_id.index) + 1;
        let log_id = LogId::new(LeaderId { term, node_id }, index);
        let mut execution = Execution::default();
        let place = RequestPosition { log_id, execution: Some(execution), follows_failure: false };
        let (mut requests, mut completed, started) = (Vec::new(), Vec::new(), Instant::now());
        // By the rules before the entry: a member that missed an upgrade must be able to decode the entry with it.
        let (mut is_kept, has_keys) = (true, self.executor.rules() >= Rules::SecureRandom);
        let level = self.level()?;
        // Not before the conversion, because the cluster's earlier version may still have to apply the entry.
        let logs_outcomes = level >= Level::FLOOR;
        self.savepoints.begin_transaction();
        self.executor.engine_execute("BEGIN IMMEDIATE", [])?;
        work_unit::check_running()?;
        while let Some(mut candidate) = candidates.pop_front() {
            let listing = start(&mut candidate);
            let Candidate { mut request, preconditions, timeout, .. } = candidate;
            let epoch = || self.restore_epoch();
            if let Some(position) = self.executor.first_unmet(&preconditions, self.access_index.current(), epoch)? {
                // Only for 0.2.0: it cannot decode the position.
                let unmet =
                    if level >= Level::EXACT_GUARDS { Failure::Unmet(position) } else { Failure::AccessChanged };
                // Without its idempotency key, which stays unused. An earlier attempt with this ID keeps its outcome.
                request.write = unmet.into();
            } else if preconditions.iter().any(|precondition| precondition.query().is_some()) {
                // In another term, the entry could follow a revocation.
                request.only_in_term = Some(term);
            }
            self.load_declarations()?;
            if has_keys && request.write.random.is_none() {
                request.write.random = Some(Box::new(Randomness { key: RandomKey::random(), streams: Vec::new() }));
                request.seed = 0;
            }
            // A key is stored, and a retry does not run, so neither can be said to change nothing.
            let is_plain = request.write.key.is_none() && self.earlier_outcome(request.id).is_none();
            let (ran, is_isolated) = self.try_request(&request, place, requests.is_empty(), &listing.work_unit)?;
            execution.is_isolated = is_isolated;
            let is_restricted = request.write.permissions.is_some();
            // A rejection may explain the failure with details that a restricted client must not see.
            let failure = self.failure.take().filter(|_| is_restricted || !matches!(ran, Ran::Rejected(_)));
            match ran {
                Ran::Kept(Outcome::Done(results)) if is_plain && !self.executor.has_changed_data() => {
                    completed.push((request.id, index, Outcome::Unchanged(results)));
                }
                Ran::Kept(outcome) => completed.push((request.id, index, outcome)),
                Ran::Last => is_kept = false,
                Ran::NotFirst => {
                    is_kept = false;
                    let client = listing.client();
                    candidates.push_front(Candidate { request, client, preconditions, timeout });
                    break;
                }
                Ran::Rejected(failure) => (is_kept, request.write.body) = (false, Body::Rejected(failure)),
            }
            if listing.work_unit.stopped().is_some_and(Stopped::is_shortage) {
                self.free_key(&mut request, &requests)?;
            }
            if let Some(failure) = failure {
                request.write.body = Body::Rejected(failure);
            }
            if is_restricted || logs_outcomes {
                // In another term, the entry could follow a state on which it has not run.
                request.only_in_term = Some(term);
            }
            request.write.permissions = None;
            requests.push(request);
            if !is_kept || started.elapsed() > BATCH_TIME_MAX {
                break;
            }
        }
        work_unit::check_running()?;
        debug_assert!(
            !is_kept || completed.len() == requests.len(),
            "a kept transaction has the outcome of each request"
        );
        debug_assert!(!execution.is_isolated || requests.len() == 1, "an isolated request has an entry of its own");
        execution.has_succeeded = logs_outcomes;
        let command = Batch { requests }.encode_executed(execution)?;
        propose(command.clone(), candidates);

        // The rest overlaps with the replication.
        self.group_ended_by = None;
        if !is_kept || self.deferred_keys == DeferredKeys::AtCommit {
            return self.roll_back();
        }
        let position = Position { last_applied: Some(log_id), ..self.position.clone() };
        self.sessions.save(&self.executor)?;
        write_position(&self.executor, &self.position, &position)?;
        self.pending = Some(Pending { command, position, completed });
        Ok(())
    }

    /// The cluster's internal level before the next entry.
    fn level(&mut self) -> rusqlite::Result<u64> {
        let read = || level(self.executor.engine()).map(|level| level.internal);
        let level = self.level.map_or_else(read, Ok)?;
        Ok(*self.level.insert(level))
    }

    /// Commits the open transaction if `entry` is the proposed one, directly after the state that it ran on. Otherwise
    /// rolls it back.
    pub(super) fn commit_pending(&mut self, entry: Option<&Entry>) -> Result<Option<Vec<CompletedWrite>>, ApplyError> {
        let is_proposed = |pending: &mut Pending| {
            entry.is_some_and(|entry| {
                Some(entry.log_id) == pending.position.last_applied
                    && matches!(&entry.payload, EntryPayload::Normal(command) if *command == pending.command)
            })
        };
        let Some(Pending { position, completed, .. }) = self.pending.take_if(is_proposed) else {
            return self.discard_pending().map(|()| None);
        };
        debug_assert!(self.executor.is_in_transaction(), "the transaction of a proposed entry is still open");
        if let Err(error) = self.executor.commit() {
            // Applying the entry again finds out whether a request or this machine is at fault.
            tracing::debug!(%error, "cannot commit the executed entry");
            work_unit::check_running()?;
            return self.reopen().map(|()| None);
        }
        self.position = position;
        Ok(Some(completed))
    }

    /// Rolls back the open transaction of a proposed entry, if there is one.
    pub fn discard_pending(&mut self) -> Result<(), ApplyError> {
        if self.pending.take().is_some() { self.roll_back() } else { Ok(()) }
    }

    /// Restores a usable connection after an error.
    pub fn reset_connection(&mut self) -> Result<(), ApplyError> {
        self.group_ended_by = None;
        self.reopen()
    }

    /// Runs a request under `work_unit`. Also returns whether members have to apply it on a new connection.
    fn try_request(
        &mut self,
        request: &Request,
        place: RequestPosition,
        is_first: bool,
        work_unit: &WorkUnit,
    ) -> Result<(Ran, bool), ApplyError> {
        self.executor.clear_hazard();
        self.failure = None;
        let mut ran = self.run_under(work_unit, |applier| applier.run_request(request, place, is_first));
        if let Ok(Err(error)) = &ran
            && error.is_index_corrupt()
        {
            // Each member rebuilds its indexes when it applies the request, and then runs it again.
            self.reopen()?;
            if !is_first {
                return Ok((Ran::NotFirst, false));
            }
            ran = self.run_under(work_unit, |applier| {
                applier.savepoints.begin_transaction();
                applier.executor.engine_execute("BEGIN IMMEDIATE", [])?;
                applier.reindex(error)?;
                applier.load_declarations()?;
                applier.run_request(request, place, true).map(|_| Ran::Last)
            });
        }
        let failure = match ran {
            Ok(Ok((ran, None))) => return Ok((ran, false)),
            Ok(Ok((_, Some(Hazard::Random(message))))) => {
                return Ok((Ran::Rejected(Failure::Refused { message: cut(message) }), false));
            }
            Ok(Ok((_, Some(Hazard::Unknown(message))))) => {
                return Ok((Ran::Rejected(Failure::Sql { message: cut(message) }), false));
            }
            Ok(Ok((_, Some(Hazard::ConnectionState)))) => {
                return Ok(if is_first { (Ran::Last, true) } else { (Ran::NotFirst, false) });
            }
            Err(reason) => work_unit.failure(reason),
            // Fails if this member's file is corrupt. The check reads the whole file, so a restricted client skips it.
            Ok(Err(error)) if means_corruption(&error) && request.write.permissions.is_none() => {
                self.failure_for(request, error)?
            }
            Ok(Err(error)) => Failure::Sql { message: cut(error.into_cause()) },
        };
        self.reopen()?;
        Ok((Ran::Rejected(failure), false))
    }

    /// Also returns the worst hazard of the statements.
    fn run_under(
        &mut self,
        work_unit: &WorkUnit,
        run: impl FnOnce(&mut Applier) -> Result<Ran, ApplyError>,
    ) -> Result<Result<(Ran, Option<Hazard>), ApplyError>, Stopped> {
        work_unit.run(|| catch_panic(|| Ok((run(self)?, self.executor.take_hazard()))))
    }

    /// Removes the idempotency key from a request that was rejected for a shortage, so that a retry runs again. A key
    /// that was used before stays, because the caller must get that outcome.
    fn free_key(&self, request: &mut Request, earlier: &[Request]) -> Result<(), ApplyError> {
        let Some(key) = &request.write.key else { return Ok(()) };
        let is_in_batch =
            earlier.iter().filter_map(|other| other.write.key.as_ref()).any(|other| other.name == key.name);
        if !is_in_batch && self.outcome_of_retry(request)?.is_none() {
            request.write = request.write.body.clone().into();
        }
        Ok(())
    }

    /// Runs every attempt that applying the request would make.
    fn run_request(&mut self, request: &Request, place: RequestPosition, is_first: bool) -> Result<Ran, ApplyError> {
        let was_reset = self.executor.asks_for_connection_state();
        if let Some(outcome) = self.apply_shared(request, place)? {
            let may_continue = match self.deferred_keys {
                // The entry is applied again in any case.
                DeferredKeys::AtCommit => !self.needs_reopening && !self.executor.violates_deferred_keys(),
                _ => self.may_continue()?,
            };
            return Ok(if may_continue { Ran::Kept(outcome) } else { Ran::Last });
        }
        let needs_reset = !was_reset && self.executor.asks_for_connection_state();
        if !needs_reset && !self.executor.has_unrun_statements() {
            return Ok(Ran::Last);
        }
        if !is_first {
            return Ok(Ran::NotFirst);
        }
        let first = self.run_again(request, place, false)?;
        let Some(first) = first.filter(|failure| self.executor.may_be_in_any_order(failure)) else {
            return Ok(Ran::Last);
        };
        // Applying the request would report the first failure, which the order of the rows alone may have caused.
        let Some(second) = self.run_again(request, place, true)? else { return Ok(Ran::Last) };
        let is_first_right = match (&first, &second) {
            _ if self.executor.has_unrun_statements() => false,
            // The script changes rows, so their order matters.
            (_, Failure::Refused { .. }) => true,
            // The check after the last statement names no line.
            (Failure::Constraint { .. }, Failure::Constraint { message, .. }) => message.starts_with("FOREIGN KEY"),
            _ => false,
        };
        if is_first_right {
            return Ok(Ran::Last);
        }
        self.failure = Some(second.clone());
        Ok(Ran::Rejected(second))
    }

    /// Runs a request in a new transaction, and returns its failure.
    fn run_again(
        &mut self,
        request: &Request,
        place: RequestPosition,
        in_any_order: bool,
    ) -> Result<Option<Failure>, ApplyError> {
        self.roll_back()?;
        self.executor.engine_execute("BEGIN IMMEDIATE", [])?;
        self.executor.engine_execute(RESET, [])?;
        Ok(self.run(request, place, in_any_order)?.err())
    }
}
