//! An application's own access check, which runs again once a table that it has read has changed.
//!
//! Unlike a [`Premise`](crate::entry::Premise), it is code, so only the member that serves the request can evaluate it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::future::BoxFuture;

use super::fencing::Fence;
use crate::entry::Error;
use crate::state::{Replica, TablesRead};
use crate::support::requester::Requester;

type Run = dyn Fn() -> BoxFuture<'static, Result<bool, Error>> + Send + Sync;

/// A check that has admitted a request.
pub struct RepeatedCheck {
    run: Box<Run>,
    tables: Arc<TablesRead>,
    /// The check has passed on a state with at least this log index. 0 if that was in another database.
    passed_at: AtomicU64,
}

impl RepeatedCheck {
    /// `run` returns whether the caller still has access. Its first run has read `tables`, and started when the replica
    /// had applied `passed_at`.
    pub fn new(
        tables: Arc<TablesRead>,
        passed_at: u64,
        run: impl Fn() -> BoxFuture<'static, Result<bool, Error>> + Send + Sync + 'static,
    ) -> RepeatedCheck {
        RepeatedCheck { run: Box::new(run), tables, passed_at: AtomicU64::new(passed_at) }
    }

    pub(super) fn is_known(&self, last_index: u64) -> bool {
        self.passed_at.load(Ordering::Relaxed) >= last_index
    }

    pub(super) fn forget(&self) {
        self.passed_at.store(0, Ordering::Relaxed);
    }

    /// Whether the request may use the replica's latest state. `written_at` covers the request's own last write.
    pub(super) async fn passes(&self, replica: &Replica, written_at: u64) -> Result<bool, Error> {
        let (passed_at, latest) = (self.passed_at.load(Ordering::Relaxed), replica.visible.load(Ordering::Acquire));
        if passed_at < latest && self.has_changed(replica, passed_at, latest).await && !self.run().await? {
            if passed_at >= written_at {
                return Ok(false);
            }
            // The request itself may have removed what admitted it, as by deleting the row whose owner was checked.
            self.passed_at.store(u64::MAX, Ordering::Relaxed);
        }
        self.passed_at.fetch_max(latest, Ordering::Relaxed);
        Ok(true)
    }

    async fn has_changed(&self, replica: &Replica, passed_at: u64, latest: u64) -> bool {
        // A table that the check writes would make each of its runs due again, for all open requests.
        let names = self.tables.unwritten_names();
        let tables = replica.readers.table_sources().map(|sources| sources.resolve(&names));
        let changed_at = replica.tables.last_row_change(tables.as_deref().unwrap_or_default(), latest).await;
        tables.is_none() || passed_at == 0 || changed_at > passed_at
    }

    /// Runs outside of the request's scope, like the first run.
    async fn run(&self) -> Result<bool, Error> {
        let run = Fence::exempt(TablesRead::scope(Some(Arc::clone(&self.tables)), (self.run)()));
        Requester::with_key(Requester::current_key()).scope(run).await
    }
}
