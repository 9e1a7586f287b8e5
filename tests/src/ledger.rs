//! Records the responses that writers received, and checks them against what the cluster stored.

use std::collections::{BTreeMap, BTreeSet};

use crate::Daemon;

/// The rows that were written, by the response to their writers.
#[derive(Debug, Default)]
pub struct Ledger {
    /// Rows whose write succeeded.
    pub acknowledged: BTreeSet<u64>,
    /// Rows whose write may or may not have been applied.
    pub unknown: BTreeSet<u64>,
}

impl Ledger {
    /// The tables for the rows. A repeated insertion fails in `written` and leaves a second row in `tally`.
    pub const SCHEMA: &str = "CREATE TABLE written (id INTEGER PRIMARY KEY);
         CREATE TABLE tally (id INTEGER NOT NULL);
         CREATE INDEX tally_id ON tally (id)";

    /// The statements that write a row, in one transaction.
    #[must_use]
    pub fn insertion(id: u64) -> String {
        format!("INSERT INTO written VALUES ({id}); INSERT INTO tally VALUES ({id})")
    }

    /// Adds the rows of another writer.
    pub fn merge(&mut self, other: Ledger) {
        self.acknowledged.extend(other.acknowledged);
        self.unknown.extend(other.unknown);
    }

    /// Checks that a member has every acknowledged row once, every unknown row at most once, and no other row.
    ///
    /// # Panics
    /// When one of these is not so.
    pub async fn check(&self, member: &Daemon) {
        let name = member.name();
        let rows = member.sql("SELECT id, (SELECT count(*) FROM tally WHERE tally.id = written.id) FROM written").await;
        let found: BTreeMap<u64, u64> =
            rows.iter().map(|row| (row[0].as_u64().unwrap(), row[1].as_u64().unwrap())).collect();
        let lost: Vec<_> = self.acknowledged.iter().filter(|id| !found.contains_key(id)).collect();
        assert!(lost.is_empty(), "{name} has lost {} acknowledged rows: {lost:?}", lost.len());
        let strange: Vec<_> =
            found.keys().filter(|id| !self.acknowledged.contains(id) && !self.unknown.contains(id)).collect();
        assert!(strange.is_empty(), "{name} has rows whose writes were refused: {strange:?}");
        let several: Vec<_> = found.iter().filter(|(_, count)| **count != 1).collect();
        assert!(several.is_empty(), "{name} has applied these writes more than once: {several:?}");
        let tally = member.sql("SELECT count(*) FROM tally").await[0][0].as_u64().unwrap();
        assert_eq!(tally, found.len() as u64, "{name}: a transaction was applied in part");
    }
}
