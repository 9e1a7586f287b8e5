//! What the pool keeps between reads: idle connections, and a read transaction on the latest state.
//!
//! Each read locks a read mark in SQLite's write-ahead log. The file lock costs two system calls, unless another
//! connection in this process already holds the same mark. Between writes, the kept view holds it.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::Reader;
use super::read_transaction::PINNED_MAX;
use crate::entry::Error;

/// A view begins after this many reads without a write.
const READS_MIN: u32 = 8;
/// The value of `CachedView::writes` after [`CachedView::close`].
const CLOSED: u64 = u64::MAX;

/// At most one view, and no view during a write, so it never delays a checkpoint.
#[derive(Default)]
pub(super) struct CachedView {
    /// Reads since the last write.
    reads: AtomicU32,
    /// Grows when a write begins and when it ends. Odd during a write.
    writes: AtomicU64,
    /// Whether there is a view, or is about to be one.
    is_kept: AtomicBool,
    /// The connection of the view, in an open transaction.
    reader: Mutex<Option<Reader>>,
}

impl CachedView {
    /// Called after each read. `take` returns a connection for a new view.
    pub fn note_read(&self, take: impl FnOnce() -> Result<Reader, Error>) {
        if self.reads.fetch_add(1, Ordering::Relaxed) == READS_MIN
            && let Err(error) = self.begin(take)
        {
            tracing::debug!(%error, "cannot keep a read transaction open between reads");
        }
    }

    fn begin(&self, take: impl FnOnce() -> Result<Reader, Error>) -> Result<(), Error> {
        let writes = self.writes.load(Ordering::SeqCst);
        if writes % 2 == 1 {
            return Ok(());
        }
        let reader = take()?;
        reader.begin_view()?;
        let mut kept = self.reader.lock();
        // Either this thread sees that a write has begun, or the writer thread sees `is_kept` and ends the view.
        self.is_kept.store(true, Ordering::SeqCst);
        if kept.is_none() && self.writes.load(Ordering::SeqCst) == writes {
            *kept = Some(reader);
        }
        Ok(())
    }

    /// Called when a write begins. Ends the view and returns its connection.
    pub fn pause(&self) -> Option<Reader> {
        self.writes.fetch_or(1, Ordering::SeqCst);
        if !self.is_kept.swap(false, Ordering::SeqCst) {
            return None;
        }
        let reader = self.reader.lock().take()?;
        // If COMMIT fails, the connection is closed.
        reader.engine("COMMIT").is_ok().then_some(reader)
    }

    /// Called when a write has ended.
    pub fn resume(&self) {
        self.reads.store(0, Ordering::Relaxed);
        let next = |writes| (writes != CLOSED).then(|| (writes | 1) + 1);
        // Fails only after `close`, and then changes nothing.
        let _ = self.writes.try_update(Ordering::SeqCst, Ordering::SeqCst, next);
    }

    /// Closes the view. No other view will begin.
    pub fn close(&self) {
        self.writes.store(CLOSED, Ordering::SeqCst);
        *self.reader.lock() = None;
    }
}

// The idle connections of the pool. Opening one means parsing the whole schema, so all that a burst of transactions
// has needed are kept for a while.

/// The number of idle connections that are kept permanently, with their pages and statements.
const PERMANENT: usize = 8;
/// How long a further one is kept.
const KEPT_FOR: Duration = Duration::from_secs(10);
/// The memory for the pages and statements of a further one, which no budget counts.
const FURTHER_BYTES_MAX: usize = 256 << 10;

/// Each with the time of its last use, oldest first.
#[derive(Default)]
pub(super) struct Idle(VecDeque<(Reader, Instant)>);

impl Idle {
    /// The connection that was used last, so that the others can expire.
    pub fn pop(&mut self) -> Option<Reader> {
        self.0.pop_back().map(|(reader, _)| reader)
    }

    pub fn push(&mut self, reader: Reader) {
        if self.0.len() >= PERMANENT && reader.cache_size.with_pages(&reader.connection) > FURTHER_BYTES_MAX {
            reader.connection.flush_prepared_statement_cache();
            reader.cache_size.forget();
            drop(reader.connection.release_memory());
        }
        if self.0.len() < PERMANENT + PINNED_MAX {
            self.0.push_back((reader, Instant::now()));
        }
    }

    pub fn take_expired(&mut self) -> Vec<Reader> {
        let further = self.0.iter().take(self.0.len().saturating_sub(PERMANENT));
        let expired = further.take_while(|(_, used_at)| used_at.elapsed() > KEPT_FOR).count();
        self.0.drain(..expired).map(|(reader, _)| reader).collect()
    }

    pub fn clear(&mut self) {
        self.0.clear();
    }

    #[cfg(test)]
    pub fn len(&self) -> usize {
        self.0.len()
    }
}

#[cfg(test)]
mod tests {
    use crate::Consistency;
    use crate::harness::{Cluster, until};
    use crate::support::internal_handle::AsInternal;

    #[tokio::test]
    async fn keeps_a_view_between_writes() {
        let cluster = Cluster::new(1).await;
        let db = cluster.db(1);
        let kept = &db.inner.shared.readers.kept_view;
        db.execute("CREATE TABLE t(a)", ()).await.unwrap();
        for rows in 0..3 {
            assert!(kept.reader.lock().is_none(), "a write has ended it");
            // A write is acknowledged before the readers may keep a view again.
            until("it has been read often enough", async || {
                let count = db.query_row(Consistency::Local, "SELECT count(*) FROM t", (), |row| row.get::<_, i64>(0));
                assert_eq!(count.await.unwrap(), Some(rows));
                kept.reader.lock().is_some()
            })
            .await;
            db.execute("INSERT INTO t VALUES (1)", ()).await.unwrap();
        }
        db.internal().shutdown().await;
        assert_eq!(cluster.state_bytes(1, ".db-wal"), 0, "all of the state is in its file");
    }
}
