//! Reads that are too slow for the calling thread. They give way to a reset of the write-ahead log.

use std::sync::Arc;
use std::time::Duration;

use super::Database;
use crate::entry::Error;
use crate::state::work_unit::WorkUnit;
use crate::state::{BRIEF_READ, Readers};
use crate::support::tasks::Erased;

type RepeatableRead = dyn Fn(&Readers, &WorkUnit) -> Result<Erased, Error> + Send + Sync;

impl Database {
    /// Runs `read` on a blocking thread. While a reset is under way, a read that is not brief starts again after it.
    pub(super) async fn read_sql_slow(&self, sql: &str, read: Arc<RepeatableRead>) -> Result<Erased, Error> {
        let wal = &self.inner.shared.wal;
        let attempt = |limit: Duration| {
            let read = Arc::clone(&read);
            self.read_erased(sql, limit, Box::new(move |readers, work_unit| read(readers, work_unit)))
        };
        if wal.holds_reads() {
            match attempt(BRIEF_READ).await {
                Err(Error::TooLong { .. }) => wal.admit_slow_read().await,
                result => return result,
            }
        }
        attempt(self.inner.timings.read).await
    }
}
