//! Counters: numbers that must not repeat after a restore or a recovery, and how far they jump.

use std::ops::Range;
use std::time::{SystemTime, UNIX_EPOCH};

use rusqlite::{Connection, OptionalExtension};
use serde::{Deserialize, Serialize};

use crate::sql::tokens;
use crate::support::internal_handle::{AsInternal, Internal};

/// More numbers than a cluster issues while a backup or one member's log is behind.
const FAR: i64 = 1_000_000_000;
/// The Unix times in microseconds that a counter adopts: 2020 to 2112. The end leaves half of the integers that
/// JavaScript can represent for later changes and jumps.
const PLAUSIBLE_MICROS: Range<u128> = 1_577_836_800_000_000..1 << 52;
/// A clock that is wrong adds less than this to a jump. It is 12 days in microseconds.
const OFFSET_MAX: u128 = 1 << 40;

/// A monotonic counter in the database whose values clients remember, such as revisions. Restoring a backup would move
/// it backwards, so the cluster advances it. Register it with `Builder::counter`; feeds and histories register theirs
/// automatically.
///
/// ```
/// # mod microcluster { pub use microcluster_db as db; }
/// use microcluster::db::Counter;
///
/// let revisions = Counter::new("SELECT number - 1 FROM next_revision", ["UPDATE next_revision SET number = ?1"]);
/// ```
///
/// | after | the counter continues |
/// |---|---|
/// | a restore in place, or its undo | above the values of both the file and the cluster |
/// | `init --restore`, a restore of another cluster's backup or dump, a recovery from quorum loss, or `cluster repair --from` | one billion above the newest known value |
/// | an import | unchanged |
///
/// Two attempts at the same recovery issue the same values. Feeds and histories avoid that, because they jump to the
/// time in microseconds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[must_use]
pub struct Counter {
    /// The query for the highest number that was issued.
    pub(crate) newest: String,
    /// Creates the table of the numbers in a database without it.
    pub(crate) table: Option<String>,
    /// Statements after which no number below `?1` is issued.
    pub(crate) jump: Vec<String>,
    /// Not in the log, whose format has no place for it.
    #[serde(skip)]
    pub(crate) follows_time: bool,
}

impl Counter {
    /// Defines a counter. `newest` is a query that returns the highest value issued. Deleting rows must not lower its
    /// result, so read the counter itself, not the `max` of the rows that it has numbered.
    ///
    /// `jump` is a list of statements with the parameter `?1`. After they run, the counter must issue only values of at
    /// least `?1`, and clients that hold an older value must be able to detect the gap. If the backup predates their
    /// tables, they run with the migration that creates them. If they only update a row, that migration must
    /// insert it: a restore fails if a jump that it needs changes no row.
    pub fn new<S: Into<String>>(newest: impl Into<String>, jump: impl IntoIterator<Item = S>) -> Counter {
        let jump = jump.into_iter().map(Into::into).collect();
        Counter { newest: newest.into(), table: None, jump, follows_time: false }
    }
}

impl AsInternal for Counter {}

/// What a restore or a recovery does with a counter.
impl Internal<Counter> {
    /// The highest number that the database has issued, or 0. `None` if it lacks the table.
    pub fn newest_in(&self, tables: &Connection) -> rusqlite::Result<Option<i64>> {
        match tables.query_row(&self.newest, [], |row| row.get::<_, Option<i64>>(0)).optional() {
            Ok(newest) => Ok(Some(newest.flatten().unwrap_or(0))),
            Err(rusqlite::Error::SqlInputError { .. }) => Ok(None),
            Err(error) if error.sqlite_error_code() == Some(rusqlite::ErrorCode::Unknown) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Whether the query finds no row, or NULL.
    pub fn lacks_row_in(&self, tables: &Connection) -> bool {
        let newest = tables.query_row(&self.newest, [], |row| row.get::<_, Option<i64>>(0)).optional();
        matches!(newest, Ok(None | Some(None)))
    }

    /// Whether the database has all that the jump writes to.
    pub fn can_jump_in(&self, tables: &Connection) -> bool {
        self.jump.iter().all(|sql| tables.prepare(sql).is_ok())
    }

    /// A number above all that a lost cluster may have issued after `newest`.
    ///
    /// No cluster issues a million numbers a second, so the time in microseconds also exceeds the numbers of an earlier
    /// attempt at the same recovery. A wrong clock cannot promise that, but it still keeps the attempts far apart.
    pub fn far_above(&self, newest: i64, now: SystemTime) -> i64 {
        let far = newest.saturating_add(FAR);
        if !self.follows_time {
            return far;
        }
        let micros = now.duration_since(UNIX_EPOCH).unwrap_or_else(|before| before.duration()).as_micros();
        match i64::try_from(micros) {
            Ok(time) if PLAUSIBLE_MICROS.contains(&micros) && time > newest => time,
            _ => far.saturating_add((micros % OFFSET_MAX) as i64),
        }
    }

    /// The query for the highest number, as an SQL expression.
    pub fn newest_expression(&self) -> String {
        format!("ifnull(({}), 0)", embed(&self.newest, "NULL"))
    }

    /// Statements without parameters, after which the counter issues no number below the SQL expression `least`.
    pub fn jump_to(&self, least: &str) -> Vec<String> {
        let least = format!("({least})");
        self.table.iter().cloned().chain(self.jump.iter().map(|sql| embed(sql, &least))).collect()
    }

    /// A counter for a restore's log entry. It passes the next number of the replaced tables to `statement` as `?1`,
    /// whether or not the file has the table.
    pub fn reporting_to(&self, statement: String) -> Counter {
        Counter { table: Some("SELECT 1".to_owned()), ..Counter::new(&self.newest, [statement]) }
    }

    /// Runs the jump to `least` on a copy, and returns whether it misses its row, or the first statement that fails.
    /// A history's jump and an empty one miss nothing.
    pub fn try_on(&self, copy: &Connection, least: i64) -> Result<bool, (&str, rusqlite::Error)> {
        copy.prepare(&self.newest).map_err(|error| (self.newest.as_str(), error))?;
        let before = copy.total_changes();
        for sql in &self.jump {
            copy.execute(sql, [least]).map_err(|error| (sql.as_str(), error))?;
        }
        Ok(copy.total_changes() == before && !self.jump.is_empty() && !self.follows_time)
    }

    /// The same counter, whose table a jump creates if the database lacks it.
    pub fn in_table(self, create: String) -> Counter {
        Counter { table: Some(create), ..self.0 }
    }

    /// Whether it comes from [`in_table`](Self::in_table).
    pub fn creates_its_table(&self) -> bool {
        self.table.is_some()
    }

    /// Sets whether [`far_above`](Self::far_above) uses the time.
    pub fn following_time(self, follows_time: bool) -> Counter {
        Counter { follows_time, ..self.0 }
    }

    /// Whether it is the counter of a feed or another history.
    pub fn follows_time(&self) -> bool {
        self.follows_time
    }
}

/// The statement with `value` in place of its parameter, and without the semicolons and comments at its end.
fn embed(sql: &str, value: &str) -> String {
    let mut embedded = String::new();
    let mut copied = 0;
    for (at, token) in tokens(sql).filter(|(_, token)| *token != ";") {
        embedded.push_str(&sql[copied..at]);
        embedded.push_str(if token.starts_with(['?', ':', '@', '$']) { value } else { token });
        copied = at + token.len();
    }
    embedded
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const YEAR: Duration = Duration::from_hours(365 * 24);

    fn feed() -> Counter {
        Counter::new("", [""]).into_internal().following_time(true)
    }

    #[test]
    fn with_a_correct_clock_each_attempt_exceeds_the_numbers_of_the_previous_one() {
        let mut now = UNIX_EPOCH + 57 * YEAR;
        let mut backup = 10;
        let mut issued = 500;
        for attempt in 0..6 {
            now += Duration::from_secs(1);
            let next = feed().internal().far_above(backup, now);
            assert!(next > issued, "attempt {attempt}");
            issued = next + 100_000;
            if attempt % 2 == 1 {
                backup = next + 10;
            }
        }
        assert_eq!(Counter::new("", [""]).internal().far_above(10, now), 1_000_000_010);
    }

    #[test]
    fn with_any_clock_attempts_differ_and_numbers_stay_exact_in_javascript() {
        let clocks = [0, 1, 57, 142, 143, 286, 8029, 1_000_000].map(|years| UNIX_EPOCH + years * YEAR);
        for first in clocks {
            for now in clocks.into_iter().chain([UNIX_EPOCH - YEAR]) {
                let mut newest = feed().internal().far_above(10, first);
                for _ in 0..1000 {
                    let next = feed().internal().far_above(newest, now);
                    let again = feed().internal().far_above(newest, now + Duration::from_secs(1));
                    assert!(next >= newest + FAR && next < 1 << 53 && next.abs_diff(again) >= 1_000_000, "{now:?}");
                    newest = next;
                }
            }
        }
    }

    #[test]
    fn only_parameters_are_replaced() {
        let counter = Counter::new("SELECT n FROM t; -- ?1", ["UPDATE t SET n = ?1, a = '?1''?' /* ? */, b = :x;"]);
        assert_eq!(counter.internal().jump_to("7"), ["UPDATE t SET n = (7), a = '?1''?' /* ? */, b = (7)"]);
        assert_eq!(counter.internal().newest_expression(), "ifnull((SELECT n FROM t), 0)");
    }
}
