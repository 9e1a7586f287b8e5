//! Records which tables the applied statements modify.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use crate::entry::AccessedTables;

/// The limit of remembered statements. Above it all are dropped, and count as writes to every table until SQLite
/// compiles them again.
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
#[derive(Debug, Default)]
pub(crate) struct WriteNotes {
    /// By a hash of the text, which may have megabytes.
    statements: RefCell<BTreeMap<u64, Arc<[Arc<str>]>>>,
    hasher: RandomState,
    written: RefCell<Written>,
}

impl WriteNotes {
    /// Notes a statement that ran and writes. `touched` is empty if the statement came from the cache.
    /// `is_empty` says that it has certainly changed no row.
    pub fn note(&self, sql: &str, touched: AccessedTables, is_empty: bool) {
        let mut statements = self.statements.borrow_mut();
        if touched.schema {
            // Statements may have other triggers and foreign keys from now on.
            statements.clear();
            return self.note_once(touched, is_empty);
        }
        let (mut written, hash) = (self.written.borrow_mut(), self.hasher.hash_one(sql));
        if !touched.writes.is_empty() {
            if statements.len() >= STATEMENTS_MAX {
                statements.clear();
            }
            // Adds to the known tables, because a full-text table compiles each of its own statements when it first
            // needs it.
            let known = statements.get(&hash).into_iter().flat_map(|tables| tables.iter().cloned());
            let tables: BTreeSet<Arc<str>> =
                known.chain(touched.writes.iter().map(|table| table.to_lowercase().into())).collect();
            statements.insert(hash, tables.into_iter().collect());
        }
        match statements.get(&hash) {
            Some(tables) => tables.iter().for_each(|table| written.add(Arc::clone(table), is_empty)),
            None if is_empty => written.has_unknown_empty_write = true,
            None => written.everything = true,
        }
    }

    /// Notes a statement that does not go into the cache.
    pub fn note_once(&self, touched: AccessedTables, is_empty: bool) {
        let mut written = self.written.borrow_mut();
        written.schema |= touched.schema;
        touched.writes.iter().for_each(|table| written.add(table.to_lowercase().into(), is_empty));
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
        notes.note("a", touched(&["T", "log"], false), false);
        assert_eq!(tables(&notes.take()), ["log", "t"]);
        notes.note("a", AccessedTables::default(), false);
        assert_eq!(tables(&notes.take()), ["log", "t"]);
        notes.note("a", touched(&["t_docsize"], false), false);
        assert_eq!(tables(&notes.take()), ["log", "t", "t_docsize"], "its own tables are added");
        assert_eq!(notes.take(), Written::default());
        notes.note("never seen", AccessedTables::default(), false);
        assert!(notes.take().everything);
        notes.note("b", touched(&["sqlite_master"], true), false);
        assert!(matches!(notes.take(), Written { schema: true, everything: false, .. }));
        notes.note("a", AccessedTables::default(), false);
        assert!(notes.take().everything, "after a change of the schema, the tables are unknown");
        notes.note_once(touched(&["T"], false), false);
        assert_eq!(tables(&notes.take()), ["t"]);
        notes.note("a", AccessedTables::default(), true);
        assert_eq!(notes.take(), Written { has_unknown_empty_write: true, ..Written::default() });
    }
}
