//! Keeps the writes of a closure that succeeds, and rolls back those of one that fails.

use std::sync::Arc;

use super::{Group, Ran};
use crate::entry::{AccessChanged, Body, Error, Premises, Seed};
use crate::state::work_unit::WorkUnit;
use crate::write::Caller;
use crate::write::forwarder::Recorded;
use crate::write::transaction::Returned;
use crate::write::transaction::run::{Access, Run};

impl Group {
    /// Starts a transaction in a savepoint. One that is `replayed` keeps its time and its seed.
    pub(super) fn begin_job(
        &self,
        caller: &Caller,
        work_unit: &Arc<WorkUnit>,
        replayed: Option<(i64, Seed)>,
    ) -> Result<Run, Error> {
        let (shared, permissions) = (&self.transactions.shared, caller.permissions.clone());
        let run = Run::start(&self.session, shared, work_unit, caller.scope, permissions, Access::Locked, replayed)?;
        if replayed.is_none() {
            // No restore can follow while this member has the lock.
            if caller.needs_migrations() && self.transactions.forwarder.epoch_blocking()?.awaits_migrations() {
                return Err(Error::other(AccessChanged));
            }
            self.check_premises(&run)?;
        }
        run.with(|connection| Ok(connection.executor.engine_execute("SAVEPOINT job", ())?))?;
        // The commit adds the statement of a fence, which must fit as well.
        run.writes_bytes.set(caller.guard(Body::Statements([].into())).size());
        Ok(run)
    }

    /// Checks the current job's premises on the state that it runs on, with the writes of its predecessors.
    fn check_premises(&self, run: &Run) -> Result<(), Error> {
        let state = self.state.lock();
        let access_index =
            if state.has_cluster_job { u64::MAX } else { self.transactions.shared.access_index.current() };
        let all = state.current.iter().flat_map(|(job, _)| &job.premises);
        let unknown: Premises = all.filter(|premise| !premise.is_known(access_index, u64::MAX)).cloned().collect();
        drop(state);
        if unknown.is_empty() || run.with(|connection| Ok(connection.executor.upholds(&unknown, access_index)?))? {
            return Ok(());
        }
        Err(Error::other(AccessChanged))
    }

    /// Ends a transaction. Also returns whether another may follow on the same connection.
    pub(super) fn end_job(&self, run: &Run, caller: &Caller, mut returned: Returned) -> (Ran, bool) {
        returned.is_void = run.writes.borrow().iter().all(|write| write.is_void);
        let (forwarder, seen) = (&self.transactions.forwarder, run.seen());
        let mut ran = if returned.is_ok {
            // Also fails if a statement has rolled the transaction back and the closure has ignored the error.
            let checked = run.with(|connection| {
                connection.executor.finish_closure()?;
                let writes = run.take_writes().map(|writes| Recorded { body: caller.guard(writes.body), ..writes });
                writes.as_ref().map(|writes| forwarder.check(writes.scope, &writes.body)).transpose()?;
                Ok(writes)
            });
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

impl Ran {
    pub(super) fn failed(error: Error) -> Ran {
        Ran { result: Err(error), writes: None, seen: Vec::new(), is_isolated: false }
    }
}
