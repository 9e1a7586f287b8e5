//! Keeps the writes of a closure that succeeds, and rolls back those of one that fails.

use std::sync::Arc;

use super::{Group, Ran};
use crate::db::state::operation::Operation;
use crate::db::write::Caller;
use crate::db::write::forwarder::Recorded;
use crate::db::write::transaction::run::{Access, Run};
use crate::db::write::transaction::{Body, Transaction, Transactions};

impl Group {
    /// Runs one transaction in a savepoint. Also returns whether another may follow on the same connection.
    pub(super) fn run_job(&self, body: &Body, caller: &Caller, operation: &Arc<Operation>) -> (Ran, bool) {
        let Transactions { shared, forwarder, .. } = &*self.transactions;
        let failed = |error| Ran { result: Err(error), writes: None, is_isolated: false };
        let started =
            Run::start(&self.session, shared, operation, caller.scope, caller.permissions.clone(), Access::Locked)
                .and_then(|run| {
                    run.with(|connection| Ok(connection.executor.engine_execute("SAVEPOINT job", ())?)).map(|_| run)
                });
        let run = match started {
            Ok(run) => run,
            Err(error) => return (failed(error), false),
        };
        let returned = body(&Transaction::new(&run));
        let mut ran = if returned.is_ok {
            // Also fails if a statement has rolled the transaction back and the closure has ignored the error.
            let checked = run.with(|connection| {
                connection.executor.finish_closure()?;
                let writes = run.take_writes().map(|writes| Recorded { body: caller.guard(writes.body), ..writes });
                writes.as_ref().map(|writes| forwarder.check(writes.scope, &writes.body)).transpose()?;
                Ok(writes)
            });
            checked.map_or_else(failed, |writes| Ran { result: Ok(returned), writes, is_isolated: false })
        } else {
            Ran { result: Ok(returned), writes: None, is_isolated: false }
        };
        ran.is_isolated = ran.writes.is_some() && run.is_isolated.get();
        let is_reusable = run.with(|connection| {
            if connection.is_spent || connection.executor.has_deferred_effects() {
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
