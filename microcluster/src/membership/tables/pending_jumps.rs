//! The jumps of counters that have not run yet.
//!
//! A restore records the least number that each counter may issue, and runs the jumps whose tables its file has. The
//! others wait here for the migration that creates their tables. All SQL is plain text, so that it can be part of that
//! migration's log entry.

use std::time::UNIX_EPOCH;

use rusqlite::Connection;

use super::schema;
use crate::db::{AsInternal, Counter};

pub const TABLE: &str = "core_cluster_pending_jumps";

/// A counter that must issue no number below `least`, once its tables exist.
#[derive(Clone, Debug)]
pub struct PendingJump {
    pub counter: Counter,
    pub least: i64,
}

impl PendingJump {
    /// Empty for a database of 0.1.17 or earlier, as in a backup.
    pub fn all(db: &Connection) -> rusqlite::Result<Vec<PendingJump>> {
        if !schema::has_table(db, TABLE)? {
            return Ok(Vec::new());
        }
        let read = |row: &rusqlite::Row<'_>| {
            let counter = serde_json::from_str(&row.get::<_, String>(0)?).map_err(|error| {
                rusqlite::Error::FromSqlConversionFailure(0, rusqlite::types::Type::Text, error.into())
            })?;
            Ok(PendingJump { counter, least: row.get(1)? })
        };
        db.prepare(&format!("SELECT counter, least FROM {TABLE}"))?.query_map((), read)?.collect()
    }

    pub fn is_of(&self, counter: &Counter) -> bool {
        self.counter == counter.clone().into_internal().following_time(false)
    }

    /// Whether the database has the counter's table.
    pub fn is_due(&self, db: &Connection) -> bool {
        self.counter.internal().newest_in(db).is_ok_and(|newest| newest.is_some())
    }

    /// The script that runs the jump. It never lowers the counter, which a migration may have set.
    pub fn script(&self) -> String {
        let counter = self.counter.internal();
        // A far jump also starts from the present value, which was unreadable before a migration that renames it.
        let far = counter.far_above(0, UNIX_EPOCH);
        let step = if self.least >= far { far } else { 1 };
        let least = format!("max({}, {} + {step})", self.least, counter.newest_expression());
        std::iter::once(record(&self.counter, &least)).chain(run(&self.counter)).map(|sql| sql + ";\n").collect()
    }
}

/// The highest number that the counter had issued, according to its pending jump.
pub fn newest(pending: &[PendingJump], counter: &Counter) -> Option<i64> {
    pending.iter().find(|jump| jump.is_of(counter)).map(|jump| jump.least.saturating_sub(1))
}

/// The statement that raises the counter's pending jump to the SQL expression `least`.
pub fn record(counter: &Counter, least: &str) -> String {
    format!(
        "INSERT INTO {TABLE} (counter, least) VALUES ({}, {least}) \
         ON CONFLICT (counter) DO UPDATE SET least = max(least, excluded.least)",
        key(counter)
    )
}

/// The statements that run the recorded jump, and remove it.
pub fn run(counter: &Counter) -> Vec<String> {
    let mut statements =
        counter.internal().jump_to(&format!("SELECT least FROM {TABLE} WHERE counter = {}", key(counter)));
    statements.push(remove(counter));
    statements
}

pub fn remove(counter: &Counter) -> String {
    format!("DELETE FROM {TABLE} WHERE counter = {}", key(counter))
}

/// The counter's JSON, as an SQL literal.
fn key(counter: &Counter) -> String {
    // Serializing strings to JSON cannot fail.
    format!("'{}'", serde_json::to_string(counter).unwrap_or_default().replace('\'', "''"))
}
