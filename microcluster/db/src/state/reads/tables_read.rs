//! Records which tables a piece of application code reads, so that its result can be renewed when they change.

use std::collections::BTreeSet;

use microcluster_client::sql::statements;
use parking_lot::Mutex;

use crate::sql::{Verb, used_tables, words, written_table};
use crate::state::execution::authorizer::SEQUENCES;

/// Bounds the memory for an application that generates its names.
const NAMES_MAX: usize = 4096;

/// The names that some code has read from, in lower case. They include views and common table expressions, which
/// watches resolve or ignore.
#[derive(Debug, Default)]
pub struct TablesRead(Mutex<Names>);

#[derive(Debug, Default)]
struct Names {
    read: BTreeSet<String>,
    written: BTreeSet<String>,
}

impl TablesRead {
    /// All names so far.
    pub fn names(&self) -> Vec<String> {
        self.0.lock().read.iter().cloned().collect()
    }

    /// The names that the code has read from or written to. A write reads its table too.
    pub fn used_names(&self) -> Vec<String> {
        let names = self.0.lock();
        names.read.union(&names.written).cloned().collect()
    }

    /// The names that the code has not also written to.
    pub fn unwritten_names(&self) -> Vec<String> {
        let names = self.0.lock();
        names.read.difference(&names.written).cloned().collect()
    }

    /// Notes the statements of a text. The authorizer would miss cached statements, and the tables of a join with
    /// `USING`.
    pub(crate) fn note(&self, sql: &str) {
        for statement in statements(sql) {
            let (verb, words) = (Verb::of(statement.text), words(statement.text));
            let target = written_table(&words).filter(|_| verb.changes_rows());
            if let Some(target) = target {
                insert(&mut self.0.lock().written, target);
            }
            if verb != Verb::Define {
                self.note_names(used_tables(&words).into_iter().filter(|name| Some(*name) != target));
            }
        }
    }

    pub(crate) fn note_names<'a>(&self, tables: impl IntoIterator<Item = &'a str>) {
        let read = &mut self.0.lock().read;
        for table in tables {
            if !insert(read, table) {
                // Every write counts as a change of this table.
                read.insert(SEQUENCES.to_owned());
            }
        }
    }
}

/// Returns `false` if there is no space for the name.
fn insert(names: &mut BTreeSet<String>, name: &str) -> bool {
    let has_space = names.len() < NAMES_MAX;
    if has_space {
        names.insert(name.to_lowercase());
    }
    has_space
}
