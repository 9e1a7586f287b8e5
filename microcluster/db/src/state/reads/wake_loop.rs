//! Detects a watch that keeps waking itself. Each round of such a loop appends a synced entry to the Raft log.

use std::cell::Cell;
use std::hash::{DefaultHasher, Hasher};
use std::panic::Location;
use std::time::Duration;

use tokio::task;
use tokio::time::Instant;

use crate::entry::QueryResult;
use crate::sql::tokens;
use crate::support::mistakes::warn_once;

/// The number of consecutive rounds that counts as a loop, unless one of them takes longer than `ROUND_TIME_MAX`.
const ROUNDS_MAX: u32 = 50;
const ROUND_TIME_MAX: Duration = Duration::from_secs(1);
/// The words that can precede the table of an `INSERT`, `UPDATE` or `DELETE`.
const PREFIXES: [&str; 11] =
    ["INSERT", "REPLACE", "UPDATE", "DELETE", "INTO", "FROM", "OR", "IGNORE", "ABORT", "FAIL", "ROLLBACK"];

thread_local! {
    /// The last write that has changed rows and returned on this thread. Its task usually awaits its watch in the same
    /// poll, so the write path needs no lock for this.
    static LAST_WRITE: Cell<Option<(Option<task::Id>, WriteTarget)>> = const { Cell::new(None) };
}

/// A hash of the name of the table that a statement writes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct WriteTarget(u64);

impl WriteTarget {
    pub fn of(sql: &str) -> Option<WriteTarget> {
        let is_prefix = |word: &str| PREFIXES.iter().any(|prefix| word.eq_ignore_ascii_case(prefix));
        let (_, name) = tokens(sql).find(|(_, word)| !is_prefix(word))?;
        Some(WriteTarget::named(name.trim_matches(['"', '`', '[', ']'])))
    }

    /// Notes that the current task's write to this table has returned.
    pub fn note(self, result: &QueryResult) {
        let has_changed = match result {
            QueryResult::Changed { rows_affected } => *rows_affected > 0,
            QueryResult::Rows { rows, .. } => !rows.is_empty(),
        };
        LAST_WRITE.set(has_changed.then(|| (task::try_id(), self)));
    }

    fn named(table: &str) -> WriteTarget {
        let mut hasher = DefaultHasher::new();
        table.bytes().for_each(|byte| hasher.write_u8(byte.to_ascii_lowercase()));
        WriteTarget(hasher.finish())
    }
}

/// Counts the consecutive wake-ups of a watch that followed a change by its own task.
#[derive(Debug)]
pub(crate) struct WakeLoop {
    created_at: &'static Location<'static>,
    rounds: u32,
    woken_at: Option<Instant>,
    is_waiting: bool,
    follows_own_change: bool,
}

impl WakeLoop {
    pub fn new(created_at: &'static Location<'static>) -> WakeLoop {
        WakeLoop { created_at, rounds: 0, woken_at: None, is_waiting: false, follows_own_change: false }
    }

    pub fn begin_wait(&mut self, tables: &[String]) {
        // The previous wait was cancelled, so something else drives the task, such as a timer.
        if std::mem::replace(&mut self.is_waiting, true) {
            self.rounds = 0;
        }
        self.follows_own_change = LAST_WRITE.take().is_some_and(|(writer, target)| {
            writer == task::try_id() && tables.iter().any(|table| WriteTarget::named(table) == target)
        });
    }

    pub fn end_wait(&mut self, tables: &[String]) {
        let now = Instant::now();
        let is_quick = self.woken_at.replace(now).is_none_or(|previous| now - previous <= ROUND_TIME_MAX);
        let is_round = is_quick && self.follows_own_change;
        (self.is_waiting, self.rounds) = (false, if is_round { self.rounds.saturating_add(1) } else { 0 });
        if self.rounds == ROUNDS_MAX {
            let advice = "keeps waking itself, and each round writes to the Raft log; write only when a row differs";
            warn_once(format!("the watch of {} at {} {advice}", tables.join(", "), self.created_at));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The count after three rounds, in each of which the task runs `sql` and then waits.
    async fn rounds(sql: &str, rows_affected: u64, pause: Duration, waits: usize) -> u32 {
        let (mut wake_loop, tables) = (WakeLoop::new(Location::caller()), ["tasks".to_owned()]);
        for _ in 0..3 {
            tokio::time::sleep(pause).await;
            for _ in 0..waits {
                WriteTarget::of(sql).unwrap().note(&QueryResult::Changed { rows_affected });
                wake_loop.begin_wait(&tables);
            }
            wake_loop.end_wait(&tables);
        }
        wake_loop.rounds
    }

    #[tokio::test(start_paused = true)]
    async fn only_quick_rounds_after_a_change_by_the_same_task_are_a_loop() {
        let (own, quick, slow) = ("update or ignore \"Tasks\" SET a = 1", Duration::ZERO, ROUND_TIME_MAX * 2);
        assert_eq!(rounds(own, 1, quick, 1).await, 3);
        assert_eq!(rounds(own, 0, quick, 1).await, 0, "another task has changed the table");
        assert_eq!(rounds("INSERT INTO totals SELECT * FROM tasks", 1, quick, 1).await, 0, "another table");
        assert_eq!(rounds(own, 1, slow, 1).await, 0);
        assert_eq!(rounds(own, 1, quick, 2).await, 1, "a timer has interrupted each wait");
    }
}
