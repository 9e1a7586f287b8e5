//! Finds out whether a statement on trial is independent of the uncommitted transactions before it.
//!
//! Its client may see only the committed state and its own writes. No connection has that state, but the group's
//! differs from it only in the rows that predecessors have changed. So a statement is independent if its condition
//! matches none of those rows, neither as they are now nor as they are committed (precision locking).
//!
//! There are two checks, and a statement of more than 8 KiB fails both:
//!
//! - **Repeated query.** This applies to a query on tables that its transaction has not written. A reader repeats the
//!   query on the committed state, and must get the same rows.
//! - **Disjoint rows.** This applies to a `SELECT`, `UPDATE` or `DELETE` on one table, whose `WHERE` only compares
//!   columns with values. The condition is evaluated on both the current and the committed state. It must match fewer
//!   than 64 rows, and no row that a predecessor has changed.
//!
//! The second check relies on SQLite's update hook to list the changed rows. That hook misses rows deleted by
//! `REPLACE`, tables without rowids, and the old rowid of a moved row. So the check is not used if:
//!
//! - the table has a trigger, a conflict clause or no rowids; or
//! - the group has written the table with anything but a simple `INSERT … VALUES` or a statement that passed this
//!   check.

use std::collections::{HashMap, HashSet};

use super::run::Run;
use crate::entry::{Error, Value};
use crate::state::reads::local_queries::Limits;
use crate::state::{Analysis, Footprint};

/// The rows that the transactions of a group have written, by the table's name in lower case. Undone writes stay.
#[derive(Default)]
pub(super) struct Changes {
    predecessors: HashMap<String, Rows>,
    own: HashMap<String, Rows>,
}

/// Rowids. `None` if any row may have changed, or may have changed differently without the predecessors.
type Rows = Option<HashSet<i64>>;

/// How to find out whether a query is independent.
pub(super) enum Test {
    /// No predecessor has written its table.
    None,
    /// The transaction itself has written none of its tables, so a reader must give the same result.
    Result,
    /// [`Run::is_independent`].
    Rows,
}

impl Changes {
    /// Makes the current transaction a predecessor.
    pub fn begin_successor(&mut self) {
        for (table, rows) in self.own.drain() {
            add(&mut self.predecessors, table, rows);
        }
    }

    /// Notes a write of the current transaction, for which the update hook has reported `rows`.
    pub fn note(&mut self, analysis: &Analysis, rows: Option<Vec<i64>>, is_independent: bool) {
        let Footprint { table, search, .. } = &analysis.footprint;
        // An insert changes no row but its own.
        let mut rows = rows.filter(|_| table.is_some() && (is_independent || search.is_none()));
        for table in &analysis.touched.writes {
            add(&mut self.own, table.to_ascii_lowercase(), rows.take());
        }
    }

    pub fn test_for(&self, query: &Analysis) -> Test {
        let Footprint { reads, table, .. } = &query.footprint;
        let is_unwritten = |tables: &Vec<String>| tables.iter().all(|table| !self.own.contains_key(table));
        if table.as_ref().is_some_and(|table| self.is_exact(table) && !self.predecessors.contains_key(table)) {
            Test::None
        } else if self.own.is_empty() || reads.as_ref().is_some_and(is_unwritten) {
            Test::Result
        } else {
            Test::Rows
        }
    }

    /// Whether all changed rows of a table are known.
    fn is_exact(&self, table: &str) -> bool {
        [&self.own, &self.predecessors].iter().all(|changes| changes.get(table).is_none_or(Option::is_some))
    }
}

fn add(changes: &mut HashMap<String, Rows>, table: String, added: Option<impl IntoIterator<Item = i64>>) {
    match (changes.entry(table).or_insert_with(|| Some(HashSet::new())), added) {
        (Some(rows), Some(added)) => rows.extend(added),
        (rows, _) => *rows = None,
    }
}

impl Run {
    /// Whether a statement works on the same rows with and without the predecessors. Call it before a write runs.
    pub(super) fn is_independent(&self, analysis: &Analysis, parameters: &[Value]) -> Result<bool, Error> {
        if !self.is_speculative() {
            return Ok(true);
        }
        let Footprint { table: Some(table), search: Some(search), .. } = &analysis.footprint else { return Ok(false) };
        self.with(|connection| {
            let theirs = match connection.changes.predecessors.get(table) {
                _ if !connection.changes.is_exact(table) => return Ok(false),
                Some(Some(theirs)) if !theirs.is_empty() => theirs,
                _ => return Ok(true),
            };
            let avoids_theirs = |rows: &[Vec<Value>]| {
                let is_theirs = |row: &Vec<Value>| !matches!(row[..], [Value::Integer(id)] if !theirs.contains(&id));
                rows.len() < Footprint::SEARCHED_ROWS_MAX && !rows.iter().any(is_theirs)
            };
            let Some(parameters) = parameters.get(..search.parameters) else { return Ok(false) };
            let committed = || self.committed_rows(&search.sql, parameters, Limits::new(usize::MAX, usize::MAX));
            Ok(connection.executor.search(search, parameters).is_ok_and(|now| avoids_theirs(&now))
                && committed().is_some_and(|before| avoids_theirs(&before)))
        })
    }
}
