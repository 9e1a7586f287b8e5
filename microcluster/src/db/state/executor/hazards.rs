//! Collects the [`Hazard`]s of executed statements, for the member that runs a write before it is logged.

use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use rusqlite::hooks::Action;

use super::Executor;
use crate::db::state::authorizer::BOOKKEEPING_PREFIX;
use crate::db::state::determinism::{Hazard, LARGE_ROWID, check_rowids};

/// What SQLite's update hook has reported about rowids.
#[derive(Default)]
pub(super) struct Rowids {
    /// The current statement wrote the largest rowid. After it, SQLite chooses random rowids.
    pub has_largest: AtomicBool,
    /// The tables that got a rowid that may be random.
    tables_with_large: Mutex<Vec<String>>,
}

impl Rowids {
    pub fn note(&self, action: Action, table: &str, rowid: i64) {
        if rowid == i64::MAX {
            self.has_largest.store(true, Ordering::Relaxed);
        } else if rowid >= LARGE_ROWID && action == Action::SQLITE_INSERT && !table.starts_with(BOOKKEEPING_PREFIX) {
            let mut tables = self.tables_with_large.lock();
            if !tables.iter().any(|known| known == table) {
                tables.push(table.to_owned());
            }
        }
    }
}

impl Executor {
    /// Forgets the hazards of earlier statements.
    pub fn clear_hazard(&self) {
        self.hazard.take();
        self.rowids.tables_with_large.lock().clear();
    }

    /// The worst hazard since the last call. Call it before the statements are rolled back.
    pub fn take_hazard(&self) -> Option<Hazard> {
        let tables = std::mem::take(&mut *self.rowids.tables_with_large.lock());
        let check = |table: &String| self.as_engine(|connection| Ok(check_rowids(connection, table))).ok()?;
        tables.iter().find_map(check).or(self.hazard.take())
    }

    /// Looks for a hazard in the statement that has just run. Returns whether there is one: the statement must then not
    /// be cached, because SQLite calls the authorizer only when it compiles.
    pub(super) fn note_hazard(&self, sql: &str) -> bool {
        let Some(suspects) = self.guard.take_suspects() else { return false };
        let Ok(Some(hazard)) = self.as_engine(|connection| Ok(suspects.hazard(connection, sql))) else { return false };
        let mut worst = self.hazard.borrow_mut();
        if !matches!(*worst, Some(Hazard::Random(_))) {
            *worst = Some(hazard);
        }
        true
    }
}
