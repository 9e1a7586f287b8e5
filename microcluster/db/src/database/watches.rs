//! The ways to learn that tables have changed.

use std::sync::Arc;

use super::Database;
use crate::state::Watch;
use crate::support::internal_handle::Internal;

impl Database {
    /// Watches tables for changed rows. The watch is notified of every committed change, from any member, including
    /// changes by triggers and foreign key actions. It uses only the local replica.
    ///
    /// ```no_run
    /// # mod microcluster { pub use microcluster_db as db; }
    /// # async fn example(database: microcluster::db::Database) -> Result<(), microcluster::db::Error> {
    /// use microcluster::db::Consistency;
    ///
    /// let mut watch = database.watch_rows(["kv"]);
    /// loop {
    ///     let keys: Vec<String> = database.query_as(Consistency::Local, "SELECT key FROM kv", ()).await?;
    ///     println!("{keys:?}");
    ///     watch.changed().await?;
    /// }
    /// # }
    /// ```
    ///
    /// A statement that has inserted, updated and deleted no row does not notify, so a worker's empty claim does not
    /// wake that worker. In doubt, the watch is notified: by an `UPDATE` that stores equal values, by a change of
    /// another table whose triggers or foreign keys could have changed a watched one, and by a schema change.
    #[track_caller]
    pub fn watch_rows<T: AsRef<str>>(&self, tables: impl IntoIterator<Item = T>) -> Watch {
        self.watch(tables).skipping_empty_writes()
    }

    /// Like [`Database::watch_rows`], but a write that changes no row also notifies the watch. A task that sends such a
    /// write after each notification therefore wakes itself in an endless loop. The log warns of such a watch.
    #[track_caller]
    pub fn watch<T: AsRef<str>>(&self, tables: impl IntoIterator<Item = T>) -> Watch {
        let reviews = &self.inner.shared.readers.reviews;
        let tables = tables.into_iter().inspect(|table| reviews.note_watch(self.caller.scope, table.as_ref()));
        let tables = tables.map(|table| table.as_ref().to_lowercase()).collect();
        let clock = Arc::clone(&self.inner.shared.tables);
        Watch::new(tables, self.caller.scope, clock, self.applied_index_watch(), self.inner.cancelled.clone())
    }
}

/// For values that are derived from tables.
impl Internal<Database> {
    /// The index that a read of `tables` must have seen to include all applied changes of their rows. `read_at` is the
    /// applied index at an earlier read by this process.
    pub async fn last_row_change(&self, tables: &[String], read_at: u64) -> u64 {
        let applied = *self.inner.shared.applied.borrow();
        if applied <= read_at {
            return applied;
        }
        let tables: Vec<String> = tables.iter().map(|table| table.to_lowercase()).collect();
        self.inner.shared.tables.last_row_change(&tables, applied).await.min(applied)
    }
}
