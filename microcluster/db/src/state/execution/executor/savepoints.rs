//! Savepoints within a request. SQLite knows them by their depth, so that a request cannot name one of the database's.

use super::{Executor, Stop};
use crate::sql::TransactionControl;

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
