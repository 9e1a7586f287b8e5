//! Collects the [`Hazard`]s of executed statements, for the member that runs a write before it is logged.

use std::cell::{Cell, RefCell};
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use rusqlite::Connection;
use rusqlite::config::DbConfig;
use rusqlite::hooks::Action;

use super::Executor;
use crate::entry::Failure;
use crate::state::execution::authorizer::BOOKKEEPING_PREFIX;
use crate::state::execution::determinism::{
    Hazard, LARGE_ROWID, MissingDeclarations, UnlistedUse, check_rowids, unknown_name,
};

/// How many written rows of one statement are listed.
const LISTED_MAX: usize = 256;

/// What decides whether SQL may be logged. No result of an applied entry depends on it.
pub(super) struct FirstRunChecks {
    /// The worst hazard since [`Executor::take_hazard`].
    hazard: RefCell<Option<Hazard>>,
    unlisted: UnlistedUse,
    missing: RefCell<MissingDeclarations>,
    /// The access index for which `missing` is valid.
    missing_read_at: Cell<Option<u64>>,
    /// A compiled statement, perhaps one that a full-text table has cached, uses something that writes may not.
    has_unsafe_statements: Cell<bool>,
}

/// What SQLite's update hook has reported about rowids.
#[derive(Default)]
pub(super) struct Rowids {
    /// The current statement wrote the largest rowid. After it, SQLite chooses random rowids.
    pub has_largest: AtomicBool,
    /// The current statement wrote a row.
    pub has_any: AtomicBool,
    /// The tables that got a rowid that may be random.
    tables_with_large: Mutex<Vec<String>>,
    /// The rows that the current statement wrote. `None` outside a closure, or if there are too many.
    pub listed: Mutex<Option<Vec<i64>>>,
}

impl FirstRunChecks {
    pub fn new(connection: &Connection) -> rusqlite::Result<FirstRunChecks> {
        Ok(FirstRunChecks {
            hazard: RefCell::default(),
            unlisted: UnlistedUse::new(connection)?,
            missing: RefCell::default(),
            missing_read_at: Cell::default(),
            has_unsafe_statements: Cell::default(),
        })
    }

    pub fn forget_schema(&self) {
        self.unlisted.forget_schema();
    }

    /// Has SQLite compile all statements again before the next first run.
    pub fn distrust_cache(&self) {
        self.has_unsafe_statements.set(true);
    }
}

impl Rowids {
    pub fn note(&self, action: Action, table: &str, rowid: i64) {
        self.has_any.store(true, Ordering::Relaxed);
        match &mut *self.listed.lock() {
            Some(listed) if listed.len() < LISTED_MAX => listed.push(rowid),
            listed => *listed = None,
        }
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
    /// Reads the members' declarations from the state at the log index `applied`, unless the cluster's own tables have
    /// not changed since the last call.
    pub fn load_declarations(&self, access_index: u64, applied: u64) -> rusqlite::Result<()> {
        if self.first_run.missing_read_at.get() != Some(access_index) {
            let missing = self.as_engine(MissingDeclarations::read)?;
            if *self.first_run.missing.borrow() != missing {
                self.first_run.missing.replace(missing);
                self.first_run.distrust_cache();
            }
            // A later entry is not complete yet.
            self.first_run.missing_read_at.set((access_index <= applied).then_some(access_index));
        }
        Ok(())
    }

    /// Begins the first run of a write: forgets the hazards of earlier statements.
    pub fn clear_hazard(&self) {
        self.first_run.hazard.take();
        self.environment.take_misread_length();
        if self.first_run.has_unsafe_statements.get() {
            // A changed setting makes SQLite compile each statement again, so that the authorizer sees it.
            let set = |is_on| self.connection.set_db_config(DbConfig::SQLITE_DBCONFIG_TRIGGER_EQP, is_on);
            match set(true).and_then(|_| set(false)) {
                Ok(_) => self.first_run.has_unsafe_statements.set(false),
                Err(error) => self.keep_hazard(unchecked(&error)),
            }
        }
        self.rowids.tables_with_large.lock().clear();
    }

    /// The worst hazard since the last call. Call it before the statements are rolled back.
    pub fn take_hazard(&self) -> Option<Hazard> {
        let tables = std::mem::take(&mut *self.rowids.tables_with_large.lock());
        let check = |table: &String| self.as_engine(|connection| Ok(check_rowids(connection, table))).ok()?;
        tables.iter().find_map(check).or(self.first_run.hazard.take())
    }

    /// Looks for a hazard in the statement that has just run. Returns whether there is one: the statement must then not
    /// be cached, because SQLite calls the authorizer only when it compiles.
    pub(super) fn note_hazard(&self, sql: &str) -> bool {
        if let Some(message) = self.environment.take_misread_length() {
            self.keep_hazard(Hazard::Random(message));
        }
        let Some(hazard) = self.find_hazard(sql) else { return false };
        if matches!(hazard, Hazard::Random(_)) {
            self.first_run.distrust_cache();
        }
        self.keep_hazard(hazard);
        true
    }

    /// Keeps a failed request out of the log if it could succeed on a member with other functions.
    pub(super) fn note_failure(&self, failure: &Failure) {
        if let Failure::Sql { message } = failure
            && let Some(message) = unknown_name(message)
        {
            self.keep_hazard(Hazard::Unknown(message));
        }
    }

    /// The hazard in `sql`, if SQLite has just compiled it. A cached statement has none.
    pub(super) fn find_hazard(&self, sql: &str) -> Option<Hazard> {
        let suspects = self.guard.take_suspects()?;
        let tables = self.guard.touched();
        let found = self.as_engine(|connection| {
            let rejection = match self.first_run.unlisted.rejection(connection, sql, &suspects, &tables)? {
                None => self.first_run.missing.borrow().rejection(connection, sql, &suspects, &tables)?,
                rejection => rejection,
            };
            Ok(rejection.map(Hazard::Random).or_else(|| suspects.hazard(connection, sql)))
        });
        found.unwrap_or_else(|error| Some(unchecked(&error)))
    }

    /// The first rejection is the worst hazard.
    pub(super) fn keep_hazard(&self, hazard: Hazard) {
        let mut worst = self.first_run.hazard.borrow_mut();
        if matches!(*worst, None | Some(Hazard::ConnectionState)) {
            *worst = Some(hazard);
        }
    }
}

fn unchecked(error: &rusqlite::Error) -> Hazard {
    Hazard::Random(format!("cannot check that the statement is deterministic: {error}"))
}
