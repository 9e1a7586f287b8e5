//! Retention: the leader trims a history by age, number of changes and size.
//!
//! A new leader reads the sizes of all changes once, and after that only those of new changes. It keeps a total for
//! each chunk of the history and deletes whole chunks, each with one small statement.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::sync::Semaphore;

use super::history::{HistoryState, with_permit};
use crate::db::{AsInternal, Consistency, Database, Error};
use crate::supervisor::Task;

/// The maximum number of changes in a chunk.
const CHUNK_CHANGES_MAX: u64 = 1000;
/// The maximum size of a chunk in bytes, unless a single change is larger.
const CHUNK_BYTES_MAX: u64 = 1 << 20;
/// A chunk is at most this fraction of the retention limits, so that they are exceeded only slightly.
const CHUNKS_MIN: u64 = 20;
/// Pause between two looks at a busy history.
const PAUSE: Duration = Duration::from_secs(1);
/// The longest wait for the age of a change.
const AGE_WAIT_MAX: Duration = Duration::from_hours(1);

/// The retention limits of a history. The leader deletes the oldest changes as soon as any limit is exceeded.
#[doc(alias = "Retention")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Kept {
    /// The maximum age of a change. Default: one day.
    pub age: Duration,
    /// The maximum number of changes. Default: 100,000.
    pub changes: u64,
    /// The maximum total size of the changes, in bytes. Default: 64 MiB.
    pub bytes: u64,
}

impl Default for Kept {
    fn default() -> Self {
        Kept { age: Duration::from_hours(24), changes: 100_000, bytes: 64 << 20 }
    }
}

/// Shortens a history for as long as the database is open, and this member leads.
pub(super) async fn shorten<T>(
    history: &HistoryState<T>,
    database: &Database,
    readers: &Semaphore,
    task: &Task,
) -> Result<(), Error> {
    let mut status = database.status_watch();
    let mut watch = database.internal().watch_unchecked([&history.table]);
    loop {
        status.wait_for(|status| status.is_leader()).await.map_err(|_| Error::ShuttingDown)?;
        let mut chunks = Chunks::new(history.kept);
        while database.status().is_leader() {
            let wait = match shorten_now(history, database, readers, &mut chunks).await {
                Ok(()) => {
                    task.succeeded();
                    chunks.due_in(database.internal().now_ms()).clamp(PAUSE, AGE_WAIT_MAX)
                }
                Err(Error::ShuttingDown) => return Err(Error::ShuttingDown),
                Err(error) => {
                    task.failed(&error.to_string());
                    chunks = Chunks::new(history.kept);
                    AGE_WAIT_MAX
                }
            };
            let deposed = async { status.wait_for(|status| !status.is_leader()).await.map(|_| ()) };
            tokio::select! {
                () = tokio::time::sleep(wait) => {}
                () = task.retry_due() => {}
                changed = watch.changed() => drop(changed?),
                ended = deposed => ended.map_err(|_| Error::ShuttingDown)?,
            }
            // One look for many writes.
            tokio::time::sleep(PAUSE).await;
        }
        // The next leader continues.
        task.succeeded();
    }
}

async fn shorten_now<T>(
    history: &HistoryState<T>,
    database: &Database,
    readers: &Semaphore,
    chunks: &mut Chunks,
) -> Result<(), Error> {
    loop {
        let size = |row: &rusqlite::Row<'_>| {
            let (number, time_ms, bytes): (i64, i64, i64) = (row.get(0)?, row.get(1)?, row.get(2)?);
            Ok(Change { number, time_ms, bytes: bytes.unsigned_abs() })
        };
        let parameters = (chunks.newest, CHUNK_CHANGES_MAX as i64);
        let changes =
            with_permit(readers, database.query(Consistency::Local, &history.sizes_sql, parameters, size)).await?;
        let is_all = changes.len() < CHUNK_CHANGES_MAX as usize;
        changes.into_iter().for_each(|change| chunks.add(change));
        while let Some(last) = chunks.take_due(database.internal().now_ms()) {
            crate::db::periodic(database.execute(&history.removal_sql, (last,))).await?;
        }
        if is_all {
            return Ok(());
        }
    }
}

struct Change {
    number: i64,
    time_ms: i64,
    bytes: u64,
}

/// The changes of a history, as sums.
struct Chunks {
    kept: Kept,
    chunks: VecDeque<Chunk>,
    /// The totals of all chunks.
    changes: u64,
    bytes: u64,
    /// The number of the last change that was added.
    newest: i64,
}

#[derive(Clone, Copy)]
struct Chunk {
    /// The number of its last change.
    last: i64,
    changes: u64,
    bytes: u64,
    /// The time of its newest change.
    time_ms: i64,
}

impl Chunks {
    fn new(kept: Kept) -> Chunks {
        Chunks { kept, chunks: VecDeque::new(), changes: 0, bytes: 0, newest: i64::MIN }
    }

    fn add(&mut self, Change { number, time_ms, bytes }: Change) {
        let changes_max = (self.kept.changes / CHUNKS_MIN).clamp(1, CHUNK_CHANGES_MAX);
        let bytes_max = (self.kept.bytes / CHUNKS_MIN).min(CHUNK_BYTES_MAX);
        let period_ms = (age_ms(self.kept) / CHUNKS_MIN as i64).max(1);
        // A chunk expires with its newest change, so it covers only one period. A placeholder has no time.
        let is_current = |chunk: &Chunk| chunk.time_ms == 0 || time_ms / period_ms <= chunk.time_ms / period_ms;
        let has_space =
            |chunk: &&mut Chunk| is_current(chunk) && chunk.changes < changes_max && chunk.bytes + bytes <= bytes_max;
        match self.chunks.back_mut().filter(has_space) {
            Some(chunk) => {
                (chunk.last, chunk.time_ms) = (number, chunk.time_ms.max(time_ms));
                (chunk.changes, chunk.bytes) = (chunk.changes + 1, chunk.bytes + bytes);
            }
            None => self.chunks.push_back(Chunk { last: number, changes: 1, bytes, time_ms }),
        }
        (self.changes, self.bytes, self.newest) = (self.changes + 1, self.bytes + bytes, number);
    }

    /// Removes the oldest chunk if it exceeds the retention limits, and returns the number of the last change to
    /// delete. The newest change is always kept, because the next number is derived from it.
    fn take_due(&mut self, now_ms: i64) -> Option<i64> {
        let oldest = *self.chunks.front()?;
        let is_old = oldest.time_ms.saturating_add(age_ms(self.kept)) <= now_ms;
        let is_over = self.changes > self.kept.changes || self.bytes > self.kept.bytes;
        if oldest.changes == 1 && self.chunks.len() == 1 || !is_old && !is_over {
            return None;
        }
        self.chunks.pop_front();
        (self.changes, self.bytes) = (self.changes - oldest.changes, self.bytes - oldest.bytes);
        if !self.chunks.is_empty() {
            return Some(oldest.last);
        }
        // The size of the newest change alone is not known, and does not matter.
        let newest = Chunk { changes: 1, bytes: 0, ..oldest };
        self.changes = 1;
        self.chunks.push_back(newest);
        Some(oldest.last - 1)
    }

    /// The time until the oldest chunk expires.
    fn due_in(&self, now_ms: i64) -> Duration {
        match self.chunks.front() {
            Some(oldest) if self.chunks.len() > 1 || oldest.changes > 1 => {
                let due = oldest.time_ms.saturating_add(age_ms(self.kept)).saturating_sub(now_ms);
                Duration::from_millis(u64::try_from(due).unwrap_or(0))
            }
            _ => Duration::MAX,
        }
    }
}

fn age_ms(kept: Kept) -> i64 {
    i64::try_from(kept.age.as_millis()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chunks(kept: Kept, count: i64, bytes: u64) -> Chunks {
        let mut chunks = Chunks::new(kept);
        (1..=count).for_each(|number| chunks.add(Change { number, time_ms: number * 1000, bytes }));
        chunks
    }

    fn removed(chunks: &mut Chunks, now_ms: i64) -> Option<i64> {
        std::iter::from_fn(|| chunks.take_due(now_ms)).last()
    }

    #[test]
    fn each_bound_removes_the_oldest_changes() {
        let none = Kept { age: Duration::MAX, changes: u64::MAX, bytes: u64::MAX };
        assert_eq!(removed(&mut chunks(none, 5000, 1 << 20), 0), None);
        assert_eq!(removed(&mut chunks(Kept { changes: 100, ..none }, 1000, 1), 0), Some(900));
        assert_eq!(removed(&mut chunks(Kept { bytes: 1000, ..none }, 1000, 10), 0), Some(900));
        let mut aged = chunks(Kept { age: Duration::from_mins(1), ..none }, 500, 1);
        assert_eq!(removed(&mut aged, 500_000), Some(440), "steady writes must not keep old changes");
        assert_eq!(aged.due_in(500_000), Duration::from_secs(3));
    }

    #[test]
    fn the_newest_change_stays() {
        let kept = Kept::default();
        let mut all = chunks(kept, 10, 1);
        assert_eq!(removed(&mut all, i64::MAX), Some(9));
        assert_eq!(all.due_in(i64::MAX), Duration::MAX);
        all.add(Change { number: 11, time_ms: 11_000, bytes: 1 });
        assert_eq!(removed(&mut all, i64::MAX), Some(10));
        assert_eq!(removed(&mut chunks(Kept { bytes: 1, ..kept }, 1, 100), 0), None);
    }
}
