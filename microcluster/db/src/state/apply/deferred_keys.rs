//! Lets requests share an SQLite transaction although the schema has deferred foreign keys.
//!
//! SQLite counts violations until the commit, which fails unless the count is zero. A request must have the outcome
//! that it would have alone, so the next one may follow only at zero. SQLite tells only whether the count is positive,
//! and a request that repairs old orphans can leave it negative. So a probe adds one violation and looks again.

use rusqlite::Connection;

use crate::state::execution::executor::Executor;

/// The probe's table, which is empty between requests. It is part of the cluster's own schema from
/// level 19 on.
pub const KEY_PROBE_TABLE: &str = "CREATE TABLE IF NOT EXISTS core_cluster_key_probe (
    id INTEGER PRIMARY KEY,
    parent INTEGER REFERENCES core_cluster_key_probe DEFERRABLE INITIALLY DEFERRED
) WITHOUT ROWID";

/// How the deferred foreign keys of a schema are checked between requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DeferredKeys {
    /// There are none.
    Absent,
    Probed,
    /// The cluster has no table for the probe yet, so each request commits alone.
    AtCommit,
}

impl DeferredKeys {
    pub fn of(connection: &Connection) -> rusqlite::Result<DeferredKeys> {
        let sql = "SELECT total(name <> 'core_cluster_key_probe') > 0, total(name = 'core_cluster_key_probe') > 0
            FROM sqlite_schema WHERE sql LIKE '%DEFERRABLE%'";
        Ok(match connection.query_row(sql, [], |row| row.try_into())? {
            (false, _) => DeferredKeys::Absent,
            (true, true) => DeferredKeys::Probed,
            (true, false) => DeferredKeys::AtCommit,
        })
    }

    /// Whether the count of violations is known to be zero. Otherwise the transaction must be rolled back.
    pub fn are_satisfied(self, executor: &Executor) -> rusqlite::Result<bool> {
        if executor.violates_deferred_keys() || self == DeferredKeys::AtCommit {
            return Ok(false);
        }
        if self == DeferredKeys::Absent {
            return Ok(true);
        }
        executor.engine_execute("INSERT INTO core_cluster_key_probe VALUES (0, 1)", [])?;
        let was_zero = executor.violates_deferred_keys();
        executor.engine_execute("DELETE FROM core_cluster_key_probe WHERE id = 0", [])?;
        Ok(was_zero)
    }
}
