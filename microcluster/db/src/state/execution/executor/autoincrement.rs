//! Handles writes to `sqlite_sequence`, SQLite's table of AUTOINCREMENT counters. All dumps contain such writes.
//!
//! The counters of the cluster's internal tables are left unchanged. A dump deletes all rows before it inserts its own,
//! so a script that does both gets back the rows of the other tables. Before [`Rules::SecureRandom`], every request
//! that deleted all rows got them back.

use std::collections::BTreeMap;

use rusqlite::types::Value;
use rusqlite::{Connection, OptionalExtension};

use super::{Executor, Stop};
use crate::entry::Scope;
use crate::sql::{Verb, tokens};
use crate::state::execution::authorizer::{SEQUENCES, is_cluster_table};
use crate::state::execution::replay::Rules;

/// The table before the request.
#[derive(Debug)]
pub(super) struct Sequences {
    rows: BTreeMap<String, Value>,
    /// A statement has deleted all rows.
    was_emptied: bool,
    /// The deleted rows are restored, unless they were inserted again.
    is_dump: bool,
}

impl Executor {
    /// Saves the table before a statement that writes to it.
    pub(super) fn keep_sequences(&self, sql: &str) -> Result<(), Stop> {
        let mut request_state = self.request_state.borrow_mut();
        let is_script = request_state.is_script;
        if request_state.sequences.is_none() {
            request_state.sequences =
                Some(Sequences { rows: self.as_engine(read)?, was_emptied: false, is_dump: false });
        }
        if let Some(sequences) = &mut request_state.sequences {
            sequences.was_emptied |= is_emptying(sql);
            let is_loading = is_script && Verb::of(sql) == Verb::Insert;
            sequences.is_dump |= sequences.was_emptied && (is_loading || self.rules.get() < Rules::SecureRandom);
        }
        Ok(())
    }

    /// Restores the rows that the request must not change. Called after its last statement.
    pub(super) fn reset_sequences(&self, scope: Scope) -> Result<(), Stop> {
        let Some(Sequences { rows: before, is_dump, .. }) = self.request_state.borrow_mut().sequences.take() else {
            return Ok(());
        };
        let restored = self.as_engine(|connection| {
            let now = read(connection)?;
            let is_kept = |name: &str| scope == Scope::User && is_cluster_table(name);
            for name in now.keys().filter(|name| is_kept(name) && now.get(*name) != before.get(*name)) {
                connection.execute("DELETE FROM sqlite_sequence WHERE name = ?1", [name])?;
            }
            for (name, number) in &before {
                let is_missing = match now.get(name) {
                    Some(stored) => is_kept(name) && stored != number,
                    None => is_kept(name) || (is_dump && is_table(connection, name)?),
                };
                if is_missing {
                    connection.execute("INSERT INTO sqlite_sequence(name, seq) VALUES (?1, ?2)", (name, number))?;
                }
            }
            Ok(())
        });
        Ok(restored?)
    }
}

fn read(connection: &Connection) -> rusqlite::Result<BTreeMap<String, Value>> {
    if !is_table(connection, SEQUENCES)? {
        return Ok(BTreeMap::new());
    }
    let sql = "SELECT CAST(name AS TEXT), seq FROM sqlite_sequence WHERE name IS NOT NULL";
    connection.prepare(sql)?.query_map([], |row| Ok((row.get(0)?, row.get(1)?)))?.collect()
}

fn is_table(connection: &Connection, name: &str) -> rusqlite::Result<bool> {
    let sql = "SELECT 1 FROM sqlite_schema WHERE type = 'table' AND name = ?1";
    Ok(connection.query_row(sql, [name], |_| Ok(())).optional()?.is_some())
}

/// Whether a statement is `DELETE FROM sqlite_sequence`, without a condition.
fn is_emptying(sql: &str) -> bool {
    let tokens: Vec<&str> = tokens(sql).map(|(_, token)| token).filter(|token| *token != ";").take(4).collect();
    matches!(tokens[..], [delete, from, table]
        if delete.eq_ignore_ascii_case("DELETE") && from.eq_ignore_ascii_case("FROM")
            && table.trim_matches(['"', '\'', '`', '[', ']']).eq_ignore_ascii_case(SEQUENCES))
}
