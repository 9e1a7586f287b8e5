//! Serves the interactive transactions of a group. When one asks to commit, the next starts on top of it.
//!
//! A transaction begins [on trial](crate::write::transaction::trial). To leave its predecessors behind, it is
//! *suspended*: the group rolls back and commits them without releasing the lock (a *flush*), and then replays it.

use std::sync::Arc;

use futures_util::future::OptionFuture;
use tokio::time::{Instant, sleep_until};

use super::{Group, GroupTransaction, Ran};
use crate::entry::{Body, Error, Precondition, Seed, Unmet, Write};
use crate::state::RestoreEpoch;
use crate::state::work_unit::{Stopped, WorkUnit};
use crate::support::tasks;
use crate::write::durations::DELAY_MAX;
use crate::write::forwarder::Recorded;
use crate::write::lock_metrics::Flush;
use crate::write::transaction::connection::Connection;
use crate::write::transaction::interactive::{Call, Command, Commands};
use crate::write::transaction::queue::Work;
use crate::write::transaction::run::{Run, RunMode, lock_lost};
use crate::write::transaction::trial::TrialVerdict;
use crate::write::transaction::{Returned, Transactions};
use crate::write::{Fence, WriteContext};

/// Maximum calls and bytes of a speculative transaction, which keep its replay cheap.
const CALLS_MAX: usize = 64;
const BYTES_MAX: usize = 64 << 10;

/// An interactive transaction that has started.
pub(in crate::write::transaction) struct Interactive {
    commands: Commands,
    caller: WriteContext,
    pub work_unit: Arc<WorkUnit>,
    /// Its time and its random seed.
    environment: (i64, Seed),
    /// The calls that it has completed on trial, and the [`Run::digest`] after them.
    history: Vec<Box<dyn Call>>,
    digest: Option<u32>,
    is_on_trial: bool,
    /// The command for which it was suspended.
    pending: Option<Command>,
}

/// Why a transaction gets no further command.
enum Pause {
    Ended { run: Box<Run>, commits: bool },
    Suspended,
}

/// A rollback may wait for a running statement, so it must not run on the runtime's thread.
struct RollBackElsewhere(Option<GroupTransaction>);

impl Drop for RollBackElsewhere {
    fn drop(&mut self) {
        if let Some(open) = self.0.take() {
            tasks::spawn_blocking(Box::new(move || drop(open)));
        }
    }
}

impl Group {
    /// Serves a transaction and its successors. Returns one that is suspended.
    pub(super) async fn serve(
        &self,
        open: GroupTransaction,
        mut current: Interactive,
        mut run: Run,
    ) -> Option<Interactive> {
        let mut guard = RollBackElsewhere(Some(open));
        loop {
            let Pause::Ended { run: ended, commits } = current.serve(self, run).await? else {
                drop(guard.0.take());
                return Some(current);
            };
            let returned = Returned { value: Ok(Box::new(())), is_ok: commits, is_void: false, depends_on_data: true };
            if !current.is_on_trial {
                let open = guard.0.take()?;
                let end = move || open.group.finish_current(open.group.end_job(&ended, &current.caller, returned).0);
                // After a panic, the job is still the current one, and the group cancels it.
                drop(tasks::caught(end).await);
                return None;
            }
            let (ran, is_reusable) = self.end_job(&ended, &current.caller, returned);
            // A transaction that can still fail when it is applied has no successor, because that could not run again.
            let is_certain = !current.caller.fence.as_ref().is_some_and(Fence::is_logged)
                && !ran.is_isolated
                && is_reusable
                && ended.with(Connection::satisfies_deferred_keys).unwrap_or(false);
            let may_continue = self.finish_current(ran) && is_certain;
            let Some(next) = may_continue.then(|| self.start_successor()).flatten() else {
                drop(guard.0.take());
                return None;
            };
            (current, run) = next;
        }
    }

    fn start_successor(&self) -> Option<(Interactive, Run)> {
        let (Work::Interactive(Some(commands)), caller, work_unit) = self.start_next()? else { return None };
        let run = self.begin_job(&caller, &work_unit, None).map_err(|error| self.finish_current(Ran::failed(error)));
        Some(Interactive::start(commands, caller, run.ok()?))
    }

    /// Replays a suspended transaction on the committed state. Blocks.
    pub(super) fn resume(self: &Arc<Self>, mut current: Interactive) -> Option<(GroupTransaction, Interactive, Run)> {
        // Without the lock, it must not take the state file from the writer thread.
        current.work_unit.stopped().is_none().then_some(())?;
        let expected = self.state.lock().index;
        let resumed = self.open().unwrap_or_else(|| Err(lock_lost())).and_then(|open| {
            // Any other index means that another member has written meanwhile.
            if self.state.lock().index != expected {
                return Err(lock_lost());
            }
            Ok((open, current.replay(self)?))
        });
        match resumed {
            Ok((open, run)) => Some((open, current, run)),
            Err(error) => {
                if let Some(Command::Run(call)) = current.pending.take() {
                    call.fail(error);
                }
                current.work_unit.stop(Stopped::LockLost);
                None
            }
        }
    }
}

impl Interactive {
    pub(super) fn start(mut commands: Commands, caller: WriteContext, run: Run) -> (Interactive, Run) {
        commands.start(&run.work_unit);
        let (work_unit, environment) = (Arc::clone(&run.work_unit), run.environment);
        let (history, digest) = (Vec::new(), Some(0));
        run.digest.set(digest);
        (
            Interactive { commands, caller, work_unit, environment, history, digest, is_on_trial: true, pending: None },
            run,
        )
    }

    /// Runs the commands. `None` after a panic.
    async fn serve(&mut self, group: &Group, mut run: Run) -> Option<Pause> {
        let (has_predecessors, is_speculative) = {
            let finished = &group.state.lock().finished;
            (!finished.is_empty(), finished.iter().any(|earlier| earlier.ran.writes.is_some()))
        };
        let flush_at = has_predecessors.then(|| Instant::now() + DELAY_MAX);
        let suspend = |cause| {
            if has_predecessors {
                group.metrics().count_flush(cause);
            }
            Some(Pause::Suspended)
        };
        while self.work_unit.stopped().is_none() {
            let command = match self.pending.take() {
                Some(command) => Some(command),
                None if !self.is_on_trial && !has_predecessors => {
                    let idle = |used_at| group.contention.idle(&self.caller.timeouts, used_at);
                    let next;
                    (run, next) = self.commands.next_lending(run, idle).await?;
                    next.map_err(|reason| self.work_unit.stop(reason)).ok().flatten()
                }
                None => tokio::select! {
                    biased;
                    command = self.commands.next() => command,
                    Some(()) = OptionFuture::from(flush_at.map(sleep_until)) => return suspend(Flush::Delay),
                    reason = group.contention.idle(&self.caller.timeouts, Instant::now()), if !has_predecessors => {
                        self.work_unit.stop(reason);
                        None
                    }
                },
            };
            match command {
                None => break,
                Some(Command::Commit) => return Some(Pause::Ended { run: Box::new(run), commits: true }),
                Some(Command::Run(mut call))
                    if self.may_try(&*call) && flush_at.is_none_or(|at| Instant::now() < at) =>
                {
                    let verdict = run.on_trial(is_speculative, |run| call.run(run));
                    if verdict != TrialVerdict::Valid {
                        (self.is_on_trial, self.pending) =
                            (verdict == TrialVerdict::NeedsCommit, Some(Command::Run(call)));
                        return suspend(if self.is_on_trial { Flush::Dependency } else { Flush::Statement });
                    }
                    call.respond();
                    self.history.push(call);
                    self.digest = run.digest.get();
                }
                command if has_predecessors => {
                    self.pending = command;
                    let is_late = flush_at.is_some_and(|at| Instant::now() >= at);
                    return suspend(if is_late { Flush::Delay } else { Flush::Statement });
                }
                Some(Command::Wait { started, done }) => {
                    drop(started);
                    drop(done.await);
                }
                Some(Command::Run(mut call)) => {
                    (self.is_on_trial, self.history) = (false, Vec::new());
                    run.digest.set(None);
                    let ran = tasks::caught(move || {
                        call.run(&run);
                        call.respond();
                        run
                    });
                    run = ran.await.ok()?;
                }
            }
        }
        Some(Pause::Ended { run: Box::new(run), commits: false })
    }

    fn may_try(&self, call: &dyn Call) -> bool {
        let bytes: usize = self.history.iter().map(|earlier| earlier.bytes()).sum();
        self.is_on_trial && self.history.len() < CALLS_MAX && bytes + call.bytes() <= BYTES_MAX
    }

    /// Failed writes run again too, so that each write gets the same stream of random values.
    fn replay(&mut self, group: &Group) -> Result<Run, Error> {
        let run = group.begin_job(&self.caller, &self.work_unit, Some(self.environment))?;
        run.digest.set(Some(0));
        self.history.iter_mut().for_each(|call| _ = call.run(&run));
        run.check()?;
        if run.digest.get() != self.digest {
            let reason = "its writes gave other results when they were replayed; run it again".to_owned();
            return Err(Error::RolledBack { reason });
        }
        Ok(run)
    }
}

/// Keeps the writes of a closure that succeeds, and rolls back those of one that fails.
impl Group {
    /// Starts a transaction in a savepoint. One that is `replayed` keeps its time and its seed.
    pub(super) fn begin_job(
        &self,
        caller: &WriteContext,
        work_unit: &Arc<WorkUnit>,
        replayed: Option<(i64, Seed)>,
    ) -> Result<Run, Error> {
        let (shared, permissions) = (&self.transactions.shared, caller.permissions.clone());
        let run = Run::start(&self.session, shared, work_unit, caller.scope, permissions, RunMode::Locked, replayed)?;
        if replayed.is_none()
            && let Some(position) = self.first_unmet(&run, |all| &all[..all.len() - fences(caller)])?
        {
            return Err(Error::other(Unmet(position)));
        }
        run.with(|connection| Ok(connection.executor.engine_execute("SAVEPOINT job", ())?))?;
        // Only for 0.2.0: the commit adds the statement of a logged fence, which must fit as well.
        let mut empty = Write::from(Body::Statements([].into()));
        caller.guard(&mut empty);
        run.writes_bytes.set(empty.size());
        Ok(run)
    }

    /// Checks a part of the current job's preconditions on the state that it runs on, with the writes of its
    /// predecessors. No restore can follow while this member has the lock.
    fn first_unmet(
        &self,
        run: &Run,
        part: impl Fn(&[Precondition]) -> &[Precondition],
    ) -> Result<Option<usize>, Error> {
        let Transactions { shared, forwarder, .. } = &*self.transactions;
        let state = self.state.lock();
        let access_index = if state.has_cluster_job { u64::MAX } else { shared.access_index.current() };
        // The job is gone if this thread was abandoned.
        let due = part(&state.current.as_ref().ok_or_else(lock_lost)?.0.preconditions).to_vec();
        drop(state);
        // Read outside of the job's work unit, because it needs another connection.
        let needs_epoch = matches!(due.first(), Some(Precondition::Migrated));
        let epoch = if needs_epoch { forwarder.epoch_blocking()? } else { RestoreEpoch::default() };
        run.with(|connection| Ok(connection.executor.first_unmet(&due, access_index, || Ok(epoch))?))
    }

    /// The writes to commit, after the checks of the transaction as a whole.
    fn checked_writes(&self, run: &Run, caller: &WriteContext) -> Result<Option<Recorded>, Error> {
        // Also fails if a statement has rolled the transaction back and the closure has ignored the error.
        run.with(|connection| connection.executor.finish_closure())?;
        let Some(mut writes) = run.take_writes().filter(|_| !caller.is_dry_run) else { return Ok(None) };
        if let Some(fence) = &caller.fence
            && self.first_unmet(run, |all| &all[all.len() - fences(caller)..])?.is_some()
        {
            return Err(fence.rejection());
        }
        caller.guard(&mut writes.write);
        self.transactions.forwarder.check(writes.scope, &writes.write)?;
        Ok(Some(writes))
    }

    /// Ends a transaction. Also returns whether another may follow on the same connection.
    pub(super) fn end_job(&self, run: &Run, caller: &WriteContext, mut returned: Returned) -> (Ran, bool) {
        returned.is_void = caller.is_dry_run || run.writes.borrow().iter().all(|write| write.is_void);
        let seen = run.seen();
        let mut ran = if returned.is_ok {
            let checked = self.checked_writes(run, caller);
            checked.map_or_else(Ran::failed, |writes| Ran { result: Ok(returned), writes, seen, is_isolated: false })
        } else {
            Ran { result: Ok(returned), writes: None, seen, is_isolated: false }
        };
        ran.is_isolated = ran.writes.is_some() && run.is_isolated.get();
        let is_reusable = run.with(|connection| {
            if connection.has_other_schema() || connection.executor.has_deferred_effects() {
                return Ok(false);
            }
            if ran.writes.is_none() {
                connection.executor.engine_execute("ROLLBACK TO job", ())?;
            }
            connection.executor.engine_execute("RELEASE job", ())?;
            Ok(true)
        });
        (ran, is_reusable.unwrap_or(false))
    }
}

/// How many of a job's preconditions, at their end, are checked only if it has written.
fn fences(caller: &WriteContext) -> usize {
    caller.fence.iter().filter(|fence| !fence.is_logged()).count()
}

impl Ran {
    pub(super) fn failed(error: Error) -> Ran {
        Ran { result: Err(error), writes: None, seen: Vec::new(), is_isolated: false }
    }
}
