//! An executor for transactions, whose statements arrive one at a time and are rolled back in the end.
//!
//! It has the state and the checks that only a transaction needs. The applier's executor has none of them.

mod analysis;
mod applier_names;
mod brief;
mod closure;
mod effects;
mod footprint;

use std::cell::Cell;
use std::ops::Deref;
use std::path::Path;

use super::Executor;
use super::counters::ConnectionState;
use crate::state::execution::determinism::ReadNames;
use crate::state::execution::replay::Rules;

pub(crate) use analysis::Analysis;
pub(crate) use closure::Step;
pub(crate) use effects::Effects;
pub(crate) use footprint::{Footprint, KnownTables};

/// A connection for transactions. Their queries may use the application's functions for reads.
pub(crate) struct TransactionExecutor {
    executor: Executor,
    /// `None` if the application has registered nothing for reads.
    read_names: Option<ReadNames>,
    has_removed_names: Cell<bool>,
    /// The results of `last_insert_rowid()` and `changes()` for the next statement.
    seen: Cell<Option<ConnectionState>>,
    effects: Cell<Effects>,
    written_rows: Cell<Option<Vec<i64>>>,
}

impl TransactionExecutor {
    pub fn open(path: &Path) -> rusqlite::Result<TransactionExecutor> {
        let (executor, read_names) = Executor::open_with(path, ReadNames::install)?;
        executor.limit_steps(false);
        Ok(TransactionExecutor {
            executor,
            read_names,
            has_removed_names: Cell::default(),
            seen: Cell::default(),
            effects: Cell::default(),
            written_rows: Cell::default(),
        })
    }

    /// Called when the connection finds another schema than in its last transaction. The rules change only with that.
    pub fn follow_schema(&self) -> rusqlite::Result<()> {
        self.forget_dependents();
        self.set_rules(Rules::of(self.engine())?).map(drop)
    }

    /// As [`Executor::forget_schema`], and also what the schema means for the names for reads.
    pub fn reload_schema(&self) -> rusqlite::Result<()> {
        self.forget_dependents();
        self.forget_schema()
    }

    fn forget_dependents(&self) {
        self.read_names.iter().for_each(|names| names.forget_schema());
    }
}

impl Deref for TransactionExecutor {
    type Target = Executor;

    fn deref(&self) -> &Executor {
        &self.executor
    }
}
