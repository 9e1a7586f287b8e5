//! The ways to learn that tables have changed.

use std::sync::{Arc, Weak};

use futures_util::future::BoxFuture;

use super::{Consistency, Database, Inner};
use crate::entry::{Error, Parameters, Statement};
use crate::state::{TableSources, TablesRead, Watch, WatchedSchema};
use crate::support::internal_handle::Internal;
use crate::support::opaque::Opaque;
use crate::write::WriteContext;

/// Weak, so that a forgotten watch keeps no file open.
#[derive(Debug)]
struct LocalSchema(Weak<Opaque<Inner>>);

impl Database {
    /// Watches tables or views for changed rows. The watch is notified of every committed change, from any member,
    /// including changes by triggers and foreign key actions. It uses only the local replica.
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
    ///
    /// `changed()` fails if a name is neither a table nor a view.
    ///
    /// A task that changes a watched table after each notification wakes itself, and fills the Raft log. If it writes
    /// outside a transaction, the daemon detects that after 50 quick notifications in a row, and logs the watch's
    /// tables and source line.
    #[track_caller]
    pub fn watch_rows<T: AsRef<str>>(&self, tables: impl IntoIterator<Item = T>) -> Watch {
        self.new_watch(tables, true)
    }

    #[track_caller]
    fn new_watch<T: AsRef<str>>(&self, tables: impl IntoIterator<Item = T>, must_exist: bool) -> Watch {
        let tables = tables.into_iter().map(|table| table.as_ref().to_lowercase()).collect();
        let clock = Arc::clone(&self.inner.shared.tables);
        Watch::new(tables, self.caller.scope, clock, self.applied_index_watch(), self.inner.cancelled.clone())
            .resolving(LocalSchema(Arc::downgrade(&self.inner)), must_exist)
    }

    /// A statement of the application, whose tables are recorded.
    pub(super) fn statement(&self, sql: &str, parameters: impl Parameters) -> Result<Statement, Error> {
        self.note_tables([sql]);
        Statement::with(sql, parameters)
    }

    /// Records the tables of these texts, if the caller has a [`TablesRead`].
    pub(super) fn note_tables<'a>(&self, texts: impl IntoIterator<Item = &'a str>) {
        if let Some(tables) = self.caller.tables_read() {
            texts.into_iter().for_each(|sql| tables.note(sql));
        }
    }
}

/// For values that are derived from tables. These methods accept names that do not exist.
impl Internal<Database> {
    /// Returns a handle that records its reads in `tables`, on any task.
    pub fn recording(&self, tables: Arc<TablesRead>) -> Database {
        let mut database = self.0.clone();
        database.caller.tables_read = Some(tables);
        database
    }

    /// Like [`Database::watch_rows`], for tables that a pending migration may create.
    #[track_caller]
    pub fn watch_unchecked<T: AsRef<str>>(&self, tables: impl IntoIterator<Item = T>) -> Watch {
        self.new_watch(tables, false)
    }

    /// Like [`Database::watch_rows`], for all changes after the applied index `read_at` of this process.
    #[track_caller]
    pub fn watch_rows_since<T: AsRef<str>>(&self, tables: impl IntoIterator<Item = T>, read_at: u64) -> Watch {
        self.new_watch(tables, false).since(read_at)
    }

    /// The index that a read of `tables` must have seen to include all applied changes of their rows. `read_at` is the
    /// applied index at an earlier read by this process.
    pub async fn last_row_change(&self, tables: &[String], read_at: u64) -> u64 {
        let applied = *self.inner.shared.applied.borrow();
        if applied <= read_at {
            return applied;
        }
        let Some(sources) = self.inner.shared.readers.table_sources() else { return applied };
        let names: Vec<String> = tables.iter().map(|table| table.to_lowercase()).collect();
        self.inner.shared.tables.last_row_change(&sources.resolve(&names), applied).await.min(applied)
    }
}

impl WatchedSchema for LocalSchema {
    fn table_sources(&self) -> Option<Arc<TableSources>> {
        self.0.upgrade()?.shared.readers.table_sources()
    }

    fn catch_up(&self) -> BoxFuture<'static, ()> {
        let inner = self.0.upgrade();
        Box::pin(async move {
            let Some(inner) = inner else { return };
            let caller = WriteContext::application(inner.timings.writes);
            // Without a quorum, the local schema decides.
            Database { inner, caller, on_stall: None }.reach(Consistency::Linearizable).await.ok();
        })
    }
}
