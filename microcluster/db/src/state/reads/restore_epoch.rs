//! Says whether a restore has brought tables that still wait for their migrations.
//!
//! The application must neither read nor write such tables. The fact is a replicated counter, so that every member
//! finds it in the same state as the tables. It is odd from the restore's own log entry until the leader has run the
//! migrations. A read between two equal, even values has therefore seen migrated tables.

use std::sync::atomic::{AtomicU64, Ordering};

use rusqlite::Connection;

use crate::entry::Statement;

const HAS_TABLE: &str = "SELECT count(*) FROM sqlite_schema WHERE name = 'core_cluster_settings'";
const SELECT: &str = "SELECT ifnull(max(value % 65536), 0) FROM core_cluster_settings WHERE name = 'restore_epoch'";
const BEGIN: &str = "INSERT INTO core_cluster_settings (name, value) VALUES ('restore_epoch', '1') \
                     ON CONFLICT (name) DO UPDATE SET value = (value + 1) | 1";
const END: &str = "UPDATE core_cluster_settings SET value = value + 1 \
                   WHERE name = 'restore_epoch' AND value % 2 = 1 AND value % 65536 = ifnull(?1, value % 65536)";

/// The lowest bits of the counter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RestoreEpoch(u16);

/// The epoch at one access index, which rises before the epoch changes.
#[derive(Debug, Default)]
pub(crate) struct EpochCache(AtomicU64);

impl RestoreEpoch {
    /// Reads the epoch of a state.
    pub fn read(db: &Connection) -> rusqlite::Result<RestoreEpoch> {
        RestoreEpoch::query(|sql| db.prepare_cached(sql)?.query_row((), |row| row.get(0)))
    }

    pub(crate) fn query(number: impl Fn(&str) -> rusqlite::Result<u16>) -> rusqlite::Result<RestoreEpoch> {
        Ok(RestoreEpoch(if number(HAS_TABLE)? == 0 { 0 } else { number(SELECT)? }))
    }

    /// Whether the application has to wait.
    pub fn awaits_migrations(self) -> bool {
        self.0 % 2 == 1
    }

    /// The statement for the log entry of a restore.
    pub fn of_restore(awaits_migrations: bool) -> Statement {
        if awaits_migrations { Statement::new(BEGIN) } else { Statement::new(END).bind(None::<i64>) }
    }

    /// The statement that ends this epoch's wait, unless another restore has followed.
    pub fn end(self) -> Statement {
        Statement::new(END).bind(i64::from(self.0))
    }
}

impl EpochCache {
    pub fn get(&self, access_index: u64) -> Option<RestoreEpoch> {
        let packed = self.0.load(Ordering::Acquire);
        (packed >> u16::BITS == access_index + 1).then_some(RestoreEpoch(packed as u16))
    }

    /// Notes the epoch of a state that had at least the entries up to `applied`.
    pub fn put(&self, access_index: u64, applied: u64, epoch: RestoreEpoch) {
        if access_index <= applied {
            self.0.store((access_index + 1) << u16::BITS | u64::from(epoch.0), Ordering::Release);
        }
    }
}
