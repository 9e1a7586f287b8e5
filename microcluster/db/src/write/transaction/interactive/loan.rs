//! Lends a transaction's run to its caller, which then runs brief statements itself.
//!
//! After its trial, a transaction's calls need a blocking thread, because SQLite cannot interrupt a write without
//! rolling everything back. The two thread switches cost more than a small statement. So the group lends the run while
//! it waits for the next command, and the caller uses it for work that needs no deadline.

use tokio::time::Instant;

use crate::entry::{Error, Statement};
use crate::sql::without_values;
use crate::write::transaction::run::Run;

/// A longer statement, with its parameters, is never brief.
const BYTES_MAX: usize = 8 << 10;
/// How many kinds of statement a run remembers.
const KINDS_MAX: usize = 512;

pub(super) struct Loan {
    /// `None` while the group has it, and after a panic of the caller.
    pub run: Option<Run>,
    /// The commands that the group has not taken yet. The caller must not overtake them.
    pub commands: usize,
    /// When the transaction was last known not to be idle.
    pub used_at: Instant,
}

impl Loan {
    pub fn new() -> Loan {
        Loan { run: None, commands: 0, used_at: Instant::now() }
    }

    pub fn lend(&mut self, run: Run) {
        (self.run, self.used_at) = (Some(run), Instant::now());
    }

    /// Calls `work` if the run is lent. `work` returns `None` if it has left the run as it was.
    pub fn with<T>(&mut self, work: impl FnOnce(&Run) -> Option<T>) -> Option<T> {
        let run = self.run.take_if(|_| self.commands == 0)?;
        let result = work(&run);
        self.lend(run);
        result
    }
}

impl Run {
    /// Whether an earlier statement has shown that this one needs no deadline.
    pub(super) fn is_brief(&self, statement: &Statement) -> bool {
        statement.size() <= BYTES_MAX && self.brief.borrow().get(&without_values(&statement.sql)) == Some(&true)
    }

    /// Finds out whether statements like this one, which has just succeeded, are brief. On trial, it does not matter.
    pub(super) fn examine(&self, statement: &Statement) -> Result<(), Error> {
        if self.digest.get().is_some() || statement.size() > BYTES_MAX {
            return Ok(());
        }
        let (text, mut known) = (without_values(&statement.sql), self.brief.borrow_mut());
        if !known.contains_key(&text) {
            // The text need not compile: SQLite also accepts a string as an alias.
            let is_brief = self.with(|connection| {
                let is_ordinary = connection.known_analysis(&statement.sql).is_some_and(|it| it.is_ordinary);
                Ok(is_ordinary && connection.executor.is_brief(&text).unwrap_or(false))
            })?;
            if known.len() >= KINDS_MAX {
                known.clear();
            }
            known.insert(text, is_brief);
        }
        Ok(())
    }
}
