//! The first log entries of the latest terms, which each leader records in the replicated state.
//!
//! A snapshot replaces the log that would show where its history differs from a member's. These entries still show it.

use std::path::Path;

use rusqlite::OptionalExtension;

use super::state_file;
use crate::entry::{LeaderId, LogId, Statement};

const HAS_TABLE: &str = "SELECT 1 FROM sqlite_schema WHERE name = 'core_cluster_settings'";
const SELECT: &str = "SELECT entry.value ->> 0, entry.value ->> 1, entry.value ->> 2 \
                      FROM core_cluster_settings AS setting, json_each(setting.value) AS entry \
                      WHERE setting.name = 'term_starts'";
/// Keeps 32 terms.
const ADD: &str = "INSERT INTO core_cluster_settings (name, value) \
                   VALUES ('term_starts', json_array(json_array(?1, ?2, ?3))) ON CONFLICT (name) DO UPDATE \
                   SET value = json_insert(iif(json_array_length(value) < 32, value, json_remove(value, '$[0]')), \
                   '$[#]', json_array(?1, ?2, ?3))";

/// The statement that records the first entry of a term.
pub(crate) fn record(LogId { leader_id, index }: LogId) -> Statement {
    [leader_id.term, leader_id.node_id, index].into_iter().fold(Statement::new(ADD), |it, n| it.bind(n.cast_signed()))
}

/// The recorded entries of a snapshot's file, oldest first. Blocks.
pub(crate) fn of_file(file: &Path) -> rusqlite::Result<Vec<LogId>> {
    let connection = state_file::connect(file)?;
    if connection.query_row(HAS_TABLE, (), |_| Ok(())).optional()?.is_none() {
        return Ok(Vec::new());
    }
    let read = |row: &rusqlite::Row<'_>| {
        let number = |column| row.get::<_, i64>(column).map(i64::cast_unsigned);
        Ok(LogId::new(LeaderId { term: number(0)?, node_id: number(1)? }, number(2)?))
    };
    connection.prepare(SELECT)?.query_map((), read)?.collect()
}
