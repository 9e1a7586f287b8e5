//! Evaluates [`Precondition`]s and [`Premise`]s on a replica, unless no entry can have changed them.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use rusqlite::params_from_iter;

use super::reader_pool::Reader;
use super::restore_epoch::RestoreEpoch;
use crate::entry::{Error, Precondition, Premise, Statement, is_local_fault};
use crate::state::execution::executor::Executor;

/// The index of the last entry that may have changed the cluster's own tables, such as its users. It rises before the
/// change is visible to any read, and may therefore name an entry that is never committed. Clones share one value.
#[derive(Clone, Debug)]
pub struct AccessIndex {
    index: Arc<AtomicU64>,
    /// The serial number of the database, because the indexes of different databases cannot be compared.
    pub database: u64,
}

impl Default for AccessIndex {
    fn default() -> AccessIndex {
        static NEXT_SERIAL: AtomicU64 = AtomicU64::new(1);
        AccessIndex { index: Arc::default(), database: NEXT_SERIAL.fetch_add(1, Ordering::Relaxed) }
    }
}

impl AccessIndex {
    pub fn current(&self) -> u64 {
        self.index.load(Ordering::SeqCst)
    }

    pub fn raise(&self, index: u64) {
        self.index.fetch_max(index, Ordering::SeqCst);
    }
}

impl Executor {
    /// The position of the first precondition that is false in the open transaction. `epoch` reads that state's epoch.
    pub fn first_unmet(
        &self,
        preconditions: &[Precondition],
        access_index: u64,
        epoch: impl Fn() -> rusqlite::Result<RestoreEpoch>,
    ) -> rusqlite::Result<Option<usize>> {
        for (position, precondition) in preconditions.iter().enumerate() {
            let is_met = match precondition {
                Precondition::Migrated => !epoch()?.awaits_migrations(),
                Precondition::Holds(query) => query.is_known(access_index, u64::MAX) || self.upholds(query)?,
            };
            if !is_met {
                return Ok(Some(position));
            }
        }
        Ok(None)
    }

    fn upholds(&self, premise: &Premise) -> rusqlite::Result<bool> {
        let Statement { sql, parameters } = &premise.query;
        match self.engine_query_row(sql, params_from_iter(parameters), |row| row.get(0)) {
            Err(error) if is_local_fault(&error) || !self.is_in_transaction() => Err(error),
            // An invalid query must not fail other writes. The caller of a premise repeats it, and gets the error then.
            holds => Ok(holds.unwrap_or(false)),
        }
    }
}

impl Reader {
    /// Whether the premise is true in the latest state.
    pub(crate) fn upholds(&self, premise: &Premise) -> Result<bool, Error> {
        let Statement { sql, parameters } = &premise.query;
        Ok(self.connection().prepare_cached(sql)?.query_row(params_from_iter(parameters), |row| row.get(0))?)
    }
}
