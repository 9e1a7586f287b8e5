//! The settings rows that remain after an operator has had writes of the log dropped.

use std::collections::BTreeMap;

use microcluster_client::SkippedWrite;
use rusqlite::Connection;

use super::settings;
use crate::db::Statement;
use crate::db::offline_recovery::{RecoveryId, recoveries};

/// The start of the name of each row with a list of writes.
const WARNING: &str = "skipped_writes ";
pub const DISMISS: &str = "DELETE FROM core_cluster_settings WHERE name GLOB 'skipped_writes *'";
/// The log index of the last recovery that only skipped writes, and the incarnation that it continues.
const CONTINUED: &str = "continued_incarnation";

/// Adds a warning, unless there are no `writes`.
pub fn record(writes: &[SkippedWrite]) -> Option<Statement> {
    // Serializing strings and numbers to JSON cannot fail.
    let json = serde_json::to_string(writes).unwrap_or_default();
    let name = format!("{WARNING}{:016x}", rand::random::<u64>());
    (!writes.is_empty()).then(|| Statement::new(settings::PUT).bind(name).bind(json))
}

/// The writes whose warnings were not dismissed.
pub fn all(settings: &BTreeMap<String, String>) -> serde_json::Result<Vec<SkippedWrite>> {
    let rows = settings.iter().filter(|(name, _)| name.starts_with(WARNING));
    let mut writes =
        rows.map(|(_, json)| serde_json::from_str(json)).collect::<Result<Vec<Vec<SkippedWrite>>, _>>()?.concat();
    writes.sort_by_key(|write| write.first_index);
    Ok(writes)
}

/// Lets the recovery at the log entry `index` keep the incarnation of the state, and thereby its prefix in S3.
pub fn continue_incarnation(db: &Connection, index: u64) -> rusqlite::Result<()> {
    let incarnation = incarnation(db, recoveries(db)?.first().copied().unwrap_or_default())?;
    db.execute(settings::PUT, (CONTINUED, format!("{index} {incarnation}"))).map(drop)
}

/// The incarnation of a cluster whose last recovery is `last`.
pub fn incarnation(db: &Connection, last: RecoveryId) -> rusqlite::Result<String> {
    let continued = settings::all(db)?.and_then(|mut rows| rows.remove(CONTINUED)).unwrap_or_default();
    Ok(continued.strip_prefix(&format!("{} ", last.index)).map_or_else(|| last.to_string(), str::to_owned))
}
