//! Records which tables the applied statements modify.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use crate::entry::AccessedTables;

/// The limit of remembered statements. Above it all are dropped, and compiled again before their next run.
const STATEMENTS_MAX: usize = 4096;

/// The tables that applied statements may have written.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct Written {
    /// The names in lower case.
    pub tables: BTreeSet<Arc<str>>,
    /// Those of `tables` whose statement may have changed a row, also through triggers and foreign keys.
    pub changed: BTreeSet<Arc<str>>,
    /// A statement whose tables are unknown has changed no row.
    pub has_unknown_empty_write: bool,
    /// The schema was changed, so any table of the application may be different.
    pub schema: bool,
    /// The tables are unknown.
    pub everything: bool,
}

impl Written {
    fn add(&mut self, table: Arc<str>, is_empty: bool) {
        if !is_empty {
            self.changed.insert(Arc::clone(&table));
        }
        self.tables.insert(table);
    }
}

/// Collects the tables that statements write. SQLite reports the tables only when it compiles a statement, so they are
/// remembered for the statements in its cache.
///
/// A remembered list must be complete. It therefore starts only from the compilation of its own statement, and gains
/// whatever SQLite reports during any run of that statement, also a failed one: SQLite compiles an outdated statement
/// again, and a full-text table compiles each of its own statements when it first needs it.
#[derive(Debug, Default)]
pub(crate) struct WriteNotes {
    /// By a hash of the text, which may have megabytes.
    statements: RefCell<BTreeMap<u64, Tables>>,
    hasher: RandomState,
    written: RefCell<Written>,
}

type Tables = Arc<[Arc<str>]>;

/// What is remembered of a statement before it runs.
pub(crate) struct Remembered {
    hash: u64,
    tables: Option<Tables>,
}

impl Remembered {
    /// If the tables are unknown, the statement must be compiled before it runs, even if it is in the cache.
    pub fn has_tables(&self) -> bool {
        self.tables.is_some()
    }
}

impl WriteNotes {
    /// Looks up a statement by its text in the statement cache.
    pub fn recall(&self, text: &str) -> Remembered {
        // The cache trims the text too, so such texts share one statement.
        let hash = self.hasher.hash_one(text.trim());
        Remembered { hash, tables: self.statements.borrow().get(&hash).cloned() }
    }

    /// Notes a statement that has succeeded and writes. `touched` is empty if SQLite has compiled nothing for it.
    /// `is_empty` says that it has certainly changed no row.
    pub fn note(&self, statement: Remembered, touched: AccessedTables, is_empty: bool) {
        if touched.schema {
            return self.note_once(touched, is_empty);
        }
        let mut written = self.written.borrow_mut();
        match self.remember(statement, &touched) {
            Some(tables) => tables.iter().for_each(|table| written.add(Arc::clone(table), is_empty)),
            None if is_empty => written.has_unknown_empty_write = true,
            None => written.everything = true,
        }
    }

    /// Adds the tables that SQLite has reported for a statement, and returns all of them.
    pub fn remember(&self, statement: Remembered, touched: &AccessedTables) -> Option<Tables> {
        if touched.schema || touched.writes.is_empty() {
            return statement.tables;
        }
        let mut statements = self.statements.borrow_mut();
        if statements.len() >= STATEMENTS_MAX {
            statements.clear();
        }
        let known = statement.tables.iter().flat_map(|tables| tables.iter().cloned());
        let reported = touched.writes.iter().map(|table| table.to_lowercase().into());
        let tables: Tables = known.chain(reported).collect::<BTreeSet<Arc<str>>>().into_iter().collect();
        statements.insert(statement.hash, Arc::clone(&tables));
        Some(tables)
    }

    /// Notes a statement that does not go into the cache.
    pub fn note_once(&self, touched: AccessedTables, is_empty: bool) {
        if touched.schema {
            self.note_schema_change();
        }
        let mut written = self.written.borrow_mut();
        touched.writes.iter().for_each(|table| written.add(table.to_lowercase().into(), is_empty));
    }

    pub fn note_schema_change(&self) {
        // Statements may have other triggers and foreign keys from now on.
        self.statements.borrow_mut().clear();
        self.written.borrow_mut().schema = true;
    }

    /// Notes that any table may have been written.
    pub fn note_everything(&self) {
        self.written.borrow_mut().everything = true;
    }

    /// The tables written since the last call.
    pub fn take(&self) -> Written {
        self.written.take()
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn touched(writes: &[&str], schema: bool) -> AccessedTables {
        AccessedTables {
            writes: writes.iter().map(|table| (*table).to_owned()).collect(),
            schema,
            ..AccessedTables::default()
        }
    }

    fn tables(written: &Written) -> Vec<&str> {
        written.tables.iter().map(|table| &**table).collect()
    }

    #[test]
    fn a_cached_statement_keeps_its_tables() {
        let notes = WriteNotes::default();
        let run = |text, touched, is_empty| {
            notes.note(notes.recall(text), touched, is_empty);
            notes.take()
        };
        assert_eq!(tables(&run("a", touched(&["T", "log"], false), false)), ["log", "t"]);
        assert_eq!(tables(&run(" a\n", AccessedTables::default(), false)), ["log", "t"]);
        notes.remember(notes.recall("a"), &touched(&["t_docsize"], false));
        assert_eq!(notes.take(), Written::default(), "a failed run writes nothing");
        assert_eq!(tables(&run("a", AccessedTables::default(), false)), ["log", "t", "t_docsize"]);
        assert!(run("never seen", AccessedTables::default(), false).everything);
        let definition = run("b", touched(&["sqlite_master"], true), false);
        assert_matches!(definition, Written { schema: true, everything: false, .. });
        assert!(!notes.recall("a").has_tables(), "after a change of the schema, the tables are unknown");
        notes.note_once(touched(&["T"], false), false);
        assert_eq!(tables(&notes.take()), ["t"]);
        let unknown = Written { has_unknown_empty_write: true, ..Written::default() };
        assert_eq!(run("a", AccessedTables::default(), true), unknown);
    }
}
