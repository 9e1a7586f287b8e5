//! [`Database`], the handle through which applications read and write the replicated database.

mod activity;
mod chunk_stream;
mod divergence;
mod dumps;
mod file_watch;
mod health;
mod log_chunk;
mod membership;
mod migrations;
mod open;
mod pinned_rows;
mod query;
mod read_consistency;
mod replica_check;
mod replica_comparison;
mod restore;
mod restore_undo;
mod restricted_handle;
mod row_stream;
mod schema_check;
mod scripts;
mod session;
mod stats;
mod submit;
mod temporary_copy;
mod transactions;
mod vacuum;
mod watches;

use std::collections::BTreeSet;
use std::panic::resume_unwind;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::entry::{Error, Parameters, QueryResult, Scope, Statement, check_dollar_order};
use super::log::LogStore;
use super::raft::{Consensus, PeerStream, RecoveryGeneration, Status};
use super::rpc_server::{self, Service};
use super::state::activity::{ActivityKind, Listing};
use super::state::disk::corruption::Fault;
use super::state::disk::free_space::RESERVE_BYTES;
use super::state::work_unit::WorkUnit;
use super::state::{
    Condition, Corruption, DiskSpace, ReadScheduler, Reader, Readers, Replica, Shortage, Writer, level,
};
use super::timeouts::{Timings, WriteTimeouts};
use super::write::{AccessCheck, Authorization, Fence, Forwarder, Requester, Transactions, WriteContext, client};
use crate::state::disk::condemnation;
use crate::support::internal_handle::{AsInternal, Internal};
use crate::support::opaque::Opaque;
use crate::support::own_tasks::OwnTasks;
use crate::support::tasks::{self, Erased, unerase};

pub use chunk_stream::Chunks;
pub use log_chunk::LogChunk;
pub use migrations::{ChildRows, Journal, JournalReport, ModuleSchemas, SchemaUpdate, Upgrade, level_in};
pub use open::OpenError;
pub use query::DeclaredTypes;
pub use read_consistency::Consistency;
pub use replica_check::ReplicaCheck;
pub use replica_comparison::{ComparedReplica, Comparison, Digests, Verdict, Verification};
pub use restore::RestoreError;
#[cfg(test)]
pub(crate) use restore::RestoreFile;
pub use restore::Restored;
pub use row_stream::RowEncoder;
pub use schema_check::SchemaCheck;
pub use scripts::{has_only_queries, is_one_query, written_rows};
pub use session::{RemainingRows, Session, SessionError};
pub use stats::Disk;
pub use submit::{SentKey, WriteForm, WriteOptions};
pub use temporary_copy::{CopyError, DatabaseCopy};
pub use vacuum::StateSize;

/// A handle to the replicated SQLite database. Get one from `State::database`; the daemon
/// opens and closes the database. Cheap to clone.
///
/// Read with [`query_as`](Self::query_as), write with [`execute`](Self::execute), and combine statements with
/// [`try_transaction`](Self::try_transaction).
///
/// ```
/// # mod microcluster { pub use microcluster_db as db; }
/// use microcluster::db::{Consistency, Database, Error};
///
/// async fn visits(database: &Database, name: &str) -> Result<Option<i64>, Error> {
///     let add = "INSERT INTO visits VALUES (?1, 1) ON CONFLICT DO UPDATE SET count = count + 1";
///     database.execute(add, (name,)).await?;
///     let sql = "SELECT count FROM visits WHERE name = ?1";
///     Ok(database.query_as(Consistency::Linearizable, sql, (name,)).await?.pop())
/// }
/// ```
///
/// # Other ways
///
/// | To | Use |
/// |---|---|
/// | read only the first row | [`query_row_as`](Self::query_row_as) |
/// | convert rows by hand | [`query`](Self::query), [`query_row`](Self::query_row) |
/// | use rusqlite on one snapshot | [`read`](Self::read) |
/// | get the rows of `RETURNING` | [`execute_as`](Self::execute_as), [`execute_row_as`](Self::execute_row_as) |
/// | send a fixed list of writes in one round trip | [`batch`](Self::batch) |
/// | run a script that a user typed | [`sql`](Self::sql) |
/// | await inside a transaction | [`begin`](Self::begin) |
/// | take the write lock before a closure starts | [`transaction_with_behavior`](Self::transaction_with_behavior) |
/// | let a closure read stale data without a quorum | [`local_transaction`](Self::local_transaction) |
/// | write a database driver | [`session`](Self::session) |
#[derive(Clone)]
pub struct Database {
    pub(super) inner: Arc<Opaque<Inner>>,
    caller: WriteContext,
    /// Notified when a read of this handle stalls.
    on_stall: Option<Arc<Notify>>,
}

pub(super) struct Inner {
    pub(super) consensus: Arc<Consensus>,
    pub(super) timings: Timings,
    pub(super) log: LogStore,
    pub(super) shared: Arc<Replica>,
    writer: Arc<Writer>,
    pub(super) forwarder: Arc<Forwarder>,
    pub(super) transactions: Arc<Transactions>,
    pub(super) service: Arc<Service>,
    internal_schema: Vec<&'static str>,
    reads: ReadScheduler,
    streams: ReadScheduler,
    replica_check: Arc<ReplicaCheck>,
    schema_check: OnceLock<SchemaCheck>,
    credential_tables: Vec<String>,
    /// Each open transaction of a session holds a clone.
    open_transactions: Arc<()>,
    /// The tables in which drivers record migrations, in lower case.
    journals: BTreeSet<String>,
    pub(super) tasks: TaskTracker,
    pub(super) own_tasks: OwnTasks,
    pub(super) cancelled: CancellationToken,
}

impl Database {
    /// Returns a handle whose writes and transactions may each run for `timeout`, instead of [the
    /// default](crate::WriteTimeouts::execution). A running write blocks all other writes in the cluster.
    ///
    /// ```
    /// # mod microcluster { pub use microcluster_db as db; }
    /// # async fn example(database: microcluster::db::Database) -> Result<(), microcluster::db::Error> {
    /// let patient = database.with_timeout(std::time::Duration::from_mins(2));
    /// patient.execute("CREATE INDEX orders_by_day ON orders (day)", ()).await?;
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Database {
        self.with_timeouts(self.caller.timeouts.execution(timeout))
    }

    /// Returns a handle that overrides the member's [`WriteTimeouts`].
    #[must_use]
    pub fn with_timeouts(&self, timeouts: WriteTimeouts) -> Database {
        let mut database = self.clone();
        database.caller.timeouts = timeouts;
        database
    }

    /// Returns a handle whose statements wait for the writes that were started through `earlier`, or through the handle
    /// itself, and whose futures were dropped.
    fn in_order_with(mut self, earlier: &Database) -> Database {
        self.caller.order = Some(earlier.caller.order.clone().unwrap_or_default());
        self
    }

    /// Executes one statement and returns the number of rows that it inserted, updated or deleted.
    ///
    /// # Errors
    /// Any [`Error`]. Only after [`Error::OutcomeUnknown`] is it unknown whether the statement was committed.
    pub async fn execute(&self, sql: &str, parameters: impl Parameters) -> Result<u64, Error> {
        let statement = self.statement(sql, parameters)?;
        match self.internal().write(vec![statement], WriteForm::Statements.into()).await?.pop() {
            Some(QueryResult::Changed { rows_affected }) => Ok(rows_affected),
            Some(QueryResult::Rows { rows, .. }) => Ok(rows.len() as u64),
            None => Ok(0),
        }
    }

    /// Executes the statements in one transaction and returns the result of each.
    ///
    /// # Errors
    /// Same as [`Database::execute`].
    pub async fn batch(&self, statements: Vec<Statement>) -> Result<Vec<QueryResult>, Error> {
        for statement in statements.iter().filter(|statement| !statement.parameters.is_empty()) {
            check_dollar_order(&statement.sql)?;
        }
        self.note_tables(statements.iter().map(|statement| statement.sql.as_str()));
        self.internal().write(statements, WriteForm::Statements.into()).await
    }

    /// Runs `read` in a read-only transaction, on a thread where it may block. Functions and collations that it defines
    /// last only for this call; [`register_functions`](crate::register_functions) defines them for all reads.
    ///
    /// # Errors
    /// [`Error::Sql`] or [`Error::TooLong`]. A linearizable read can also fail with [`Error::NoQuorum`]. A
    /// restricted handle (`Caller::database`) always fails with [`Error::Forbidden`].
    pub async fn read<T, F>(&self, consistency: Consistency, read: F) -> Result<T, Error>
    where
        T: Send + 'static,
        F: FnOnce(&rusqlite::Connection) -> Result<T, rusqlite::Error> + Send + 'static,
    {
        self.read_raw(consistency, Box::new(move |connection| Ok(Box::new(read(connection)?)))).await.map(unerase)
    }

    /// Not generic, so that it is compiled once instead of for each closure.
    async fn read_raw(&self, consistency: Consistency, read: RawRead) -> Result<Erased, Error> {
        if self.caller.permissions.is_some() {
            let message = "SQL permissions cannot be enforced on a raw connection; use query_as or try_transaction";
            return Err(Error::Forbidden { message: message.to_owned() });
        }
        self.reach(consistency).await?;
        let scope = self.caller.scope;
        let read = move |reader: &Reader| match scope {
            Scope::Core => reader.in_transaction(|connection| Ok(read(connection)?)),
            Scope::User => reader.lend(|connection| Ok(read(connection)?)),
        };
        let tables = self.caller.tables_read();
        let read: ErasedRead = Box::new(move |readers, work_unit| {
            readers.with_work_unit(work_unit, |reader| match &tables {
                Some(tables) => reader.recording(tables, || read(reader)),
                None => read(reader),
            })
        });
        self.read_erased("", self.inner.timings.read, read).await
    }

    /// Whether the database accepts calls. This is true from member startup until the daemon shuts down or its storage
    /// fails. An open database may still lack a quorum: see [`Database::status`].
    pub fn is_open(&self) -> bool {
        !self.inner.cancelled.is_cancelled() && !self.status().is_shut_down()
    }

    /// Returns the number of the application's schema migrations that the local replica has applied. This equals the
    /// number of migrations in this binary, unless it serves an older schema (`Builder::serves_schema_since`)
    /// during a rolling upgrade.
    ///
    /// # Errors
    /// Same as [`Database::read`] on the local replica.
    pub async fn schema_version(&self) -> Result<u64, Error> {
        Ok(self.unrestricted().read(Consistency::Local, level).await?.external)
    }

    /// Returns this member's current Raft status.
    pub fn status(&self) -> Status {
        self.inner.consensus.status()
    }

    /// Subscribes to the status. The receiver is notified when the leader, the membership or the quorum changes, but
    /// not when only the log indices advance.
    pub fn status_watch(&self) -> watch::Receiver<Status> {
        self.inner.consensus.status_watch.clone()
    }

    /// Subscribes to the applied log index, which advances whenever a write becomes visible on the local replica.
    pub fn applied_index_watch(&self) -> watch::Receiver<u64> {
        self.inner.shared.applied.subscribe()
    }

    /// The index of the last entry that log compaction has purged.
    #[cfg(test)]
    pub(crate) fn purged_index(&self) -> u64 {
        self.inner.log.ends().0.map_or(0, |log_id| log_id.index)
    }

    /// Runs `read`, which executes `sql`, on the calling thread if the query is fast.
    async fn read_sql<T: Send + 'static>(
        &self,
        sql: &str,
        read: impl Fn(&Readers, &WorkUnit) -> Result<T, Error> + Send + Sync + 'static,
    ) -> Result<T, Error> {
        let Inner { reads, shared, forwarder, .. } = &**self.inner;
        let epoch = forwarder.await_migrations(&self.caller).await?;
        let client = Requester::current_key();
        if let Some(result) = reads.inline(&shared.quotas, client, |work_unit| read(&shared.readers, work_unit)) {
            forwarder.check_epoch(epoch).await?;
            if let Some(check) = self.check_read() {
                check.await?;
            }
            return result;
        }
        // Boxed, so that the future of a quick read stays small.
        Box::pin(self.read_sql_slow(sql, Arc::new(move |readers, work_unit| Ok(Box::new(read(readers, work_unit)?)))))
            .await
            .map(unerase)
    }

    /// Runs `read`, which executes `sql`, on a blocking thread.
    async fn read_sql_blocking<T: Send + 'static>(
        &self,
        sql: &str,
        read: impl FnOnce(&Readers, &WorkUnit) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        self.read_sql_within(sql, self.inner.timings.read, read).await
    }

    /// The same, with a time limit for `read`.
    async fn read_sql_within<T: Send + 'static>(
        &self,
        sql: &str,
        limit: Duration,
        read: impl FnOnce(&Readers, &WorkUnit) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let read: ErasedRead = Box::new(move |readers, work_unit| Ok(Box::new(read(readers, work_unit)?)));
        Ok(unerase(self.read_erased(sql, limit, read).await?))
    }

    /// Not generic, so that it is compiled once instead of for each query.
    async fn read_erased(&self, sql: &str, limit: Duration, read: ErasedRead) -> Result<Erased, Error> {
        let Inner { reads, shared, timings, own_tasks, forwarder, .. } = &**self.inner;
        let epoch = forwarder.await_migrations(&self.caller).await?;
        // A client's own SQL gets the tag by which a revocation cancels it.
        let client = if self.caller.permissions.is_some() {
            self.caller.check_access().map(|()| self.caller.client())?
        } else {
            client()
        };
        let work_unit = WorkUnit::new(limit).charged_to(&shared.quotas, self.caller.account());
        work_unit.note_statement(sql);
        // Neither an operator nor the limit of the write-ahead log stops the cluster's own closures.
        let activity = (self.caller.scope != Scope::Core || !sql.is_empty()).then(|| Arc::clone(&shared.activity));
        let start = move || {
            // The time in the queue does not count.
            work_unit.discount(work_unit.elapsed());
            match activity {
                Some(activity) => activity.start(ActivityKind::Read, client, work_unit),
                None => Listing::hidden(work_unit),
            }
        };
        let (shared, span) = (Arc::clone(shared), tracing::Span::current());
        let read = move |work_unit: &WorkUnit| {
            let _entered = span.enter();
            read(&shared.readers, work_unit)
        };
        let result = reads.blocking(own_tasks, Requester::current_key(), timings.read, start, read).await;
        forwarder.check_epoch(epoch).await?;
        if let Some(check) = self.check_read() {
            check.await?;
        }
        result
    }

    /// Must follow every read, even a failed one, because its error can reveal data too.
    fn check_read(&self) -> Option<AccessCheck> {
        self.inner.forwarder.check_read(self.caller.scope)
    }
}

impl AsInternal for Database {}

/// The daemon's own handles, and the state of the member.
impl Internal<Database> {
    /// Returns a handle that may write to the cluster's internal tables, and uses the migration timeout.
    pub fn core(&self) -> Database {
        let mut database = self.with_timeout(self.caller.timeouts.migration);
        database.caller.scope = Scope::Core;
        database
    }

    /// Returns a handle that may use restored tables before their migrations have run.
    pub fn accepting_unmigrated(&self) -> Database {
        let mut database = self.0.clone();
        database.caller.accepts_unmigrated = true;
        database
    }

    /// Returns a handle whose writes are applied only while the fence is open.
    pub fn fenced(&self, fence: Fence) -> Database {
        let mut database = self.0.clone();
        database.caller.fence = Some(fence);
        database
    }

    /// The check that a request has to pass before it uses data that came from this replica in another way than by a
    /// read of its own, for example from a cache. Usually there is none.
    pub fn access_check(&self, authorization: &Arc<Authorization>) -> Option<AccessCheck> {
        self.inner.forwarder.check_read_of(authorization, self.caller.scope)
    }

    /// Why Raft has stopped.
    pub fn stop_reason(&self) -> String {
        self.inner.consensus.stop_reason()
    }

    /// What is wrong with this member's replica, which decides what the member may do.
    pub fn condition(&self) -> Condition {
        self.inner.consensus.condition()
    }

    /// Whether this member has enough free disk space for writes.
    pub fn space(&self) -> watch::Receiver<DiskSpace> {
        self.inner.shared.space.subscribe()
    }

    /// Set while this member lacks the disk space or memory for a committed entry.
    pub fn shortage(&self) -> watch::Receiver<Option<Shortage>> {
        self.inner.shared.shortage.subscribe()
    }

    /// The failures of this member's disk.
    pub fn disk(&self) -> &crate::support::disk_health::DiskHealth {
        &self.inner.shared.disk
    }

    /// Set to the reason when this member's files must not be used any more, so that it must be rebuilt from its peers.
    pub fn condemnation(&self) -> watch::Receiver<Option<String>> {
        self.inner.shared.condemnation.subscribe()
    }

    /// Whether the replica is corrupt. Unlike `Internal::condemnation`, this does not take the member out of service.
    pub fn corruption(&self) -> &Corruption {
        &self.inner.shared.corruption
    }

    /// Checks the whole replica on request.
    pub fn replica_check(&self) -> &ReplicaCheck {
        &self.inner.replica_check
    }

    /// Whether the corruption is still there at this moment, and no pending check could end it.
    pub async fn confirm_corruption(&self) -> bool {
        matches!(file_watch::unreadable_page(&self.inner.shared).await, Ok(Some(_)))
            || matches!(self.replica_check().check_files().await, Err(Error::Damaged { .. }))
            || self.corruption().is_certain()
            || self.corruption().fault(Fault::CorruptLog).is_some()
    }

    /// How much free disk space the sender and the receiver of a snapshot of this replica need.
    pub async fn space_for_snapshot(&self) -> u64 {
        let file_bytes = self.inner.shared.state_bytes();
        self.state_size().await.map_or(file_bytes, |size| size.bytes.max(file_bytes)) + RESERVE_BYTES
    }

    /// Marks this member for a rebuild: persists the reason and disables elections.
    pub async fn mark_for_rebuild(&self, reason: String) {
        let inner = Arc::clone(&self.inner);
        let mark = move || {
            let is_only_corrupt = inner.shared.corruption.is_known() && inner.shared.condemnation.borrow().is_none();
            if is_only_corrupt && let Err(error) = condemnation::allow_salvage(&inner.service.dir) {
                tracing::warn!(%error, "cannot record that the database can be salvaged");
            }
            inner.service.condemn(&reason);
        };
        let _ = tasks::caught(mark).await;
    }

    /// Serves the calls of another member until its connection closes or the database shuts down. The caller must have
    /// authenticated the member.
    pub async fn serve_peer(&self, stream: PeerStream) {
        let served = rpc_server::serve(&self.inner.service, stream);
        if let Some(Err(error)) = self.inner.cancelled.run_until_cancelled(served).await {
            tracing::debug!(%error, "a peer connection closed");
        }
    }

    /// A live view of this database's recovery generation.
    pub fn generation(&self) -> Arc<RecoveryGeneration> {
        Arc::clone(&self.inner.consensus.generation)
    }
}

type ErasedRead = Box<dyn FnOnce(&Readers, &WorkUnit) -> Result<Erased, Error> + Send>;
type RawRead = Box<dyn FnOnce(&rusqlite::Connection) -> rusqlite::Result<Erased> + Send>;

pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    tasks::caught(work).await.unwrap_or_else(|panic| resume_unwind(panic))
}
