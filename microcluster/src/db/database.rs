//! The handle on a member's database.

mod activity;
mod clock;
mod copy;
mod declared_types;
mod figures;
mod log_piece;
mod membership;
mod open;
mod replaced;
mod restore;
mod rows;
mod schema;
mod shrink;
mod text;
mod transactions;
mod verify;

use std::panic::resume_unwind;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::entry::{Body, Error, NodeId, Parameters, QueryResult, RecoveryMark, Scope, Statement};
use super::log::LogStore;
use super::peer_calls::{self, Service};
use super::raft::{
    AtAddress, Call, CallError, Consensus, PeerStream, Pong, RecoveryGeneration, Reply, SilenceTimeout, Status,
    Timings, WriteTimeouts,
};
use super::sql::prepare_one;
use super::state::operation::Operation;
use super::state::{Digest, DiskRoom, Level, Readers, Shared, Watch, Writer, level, query};
use super::write::{Caller, Fence, Forwarder, Transactions, client};
use crate::tasks;

pub(crate) use clock::ClockOffset;
pub(crate) use copy::{CopyError, DatabaseCopy};
pub(crate) use declared_types::DeclaredTypes;
pub(crate) use log_piece::LogPiece;
pub use open::OpenError;
#[cfg(test)]
pub(crate) use restore::RestoreFile;
pub(crate) use restore::{RestoreError, Restored};
pub use rows::from_row;
pub use schema::SchemaUpdate;
pub(crate) use schema::{ModuleSchemas, Upgrade, level_in};
pub(crate) use shrink::StateSize;
pub(crate) use text::written_rows;
pub use verify::{Verdict, Verification};

/// How new the state must be that a read sees.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Consistency {
    /// Any state of the local replica, perhaps a little behind. Needs no network.
    Local,
    /// All writes that were acknowledged on any member before the read began.
    Linearizable,
    /// The log up to this index, on the local replica. The member must have met a leader since its start. With the
    /// [`Database::seen_index`] of any member, the read sees what was written or read there, without asking the leader.
    AtLeast(u64),
}

/// A member's database, the same on every member. [`State::database`](crate::State::database) returns it, and the
/// daemon opens and closes it. Cheap to clone.
///
/// ```
/// use microcluster::db::{Consistency, Database, Error};
///
/// async fn visits(database: &Database, name: &str) -> Result<Option<i64>, Error> {
///     let add = "INSERT INTO visits VALUES (?1, 1) ON CONFLICT DO UPDATE SET count = count + 1";
///     database.execute(add, (name,)).await?;
///     let sql = "SELECT count FROM visits WHERE name = ?1";
///     database.query_row(Consistency::Linearizable, sql, (name,), |row| row.get(0)).await
/// }
/// ```
#[derive(Clone)]
pub struct Database {
    pub(super) inner: Arc<Inner>,
    caller: Caller,
}

pub(super) struct Inner {
    pub(super) consensus: Arc<Consensus>,
    pub(super) timings: Timings,
    pub(super) log: LogStore,
    pub(super) shared: Arc<Shared>,
    writer: Arc<Writer>,
    forwarder: Arc<Forwarder>,
    transactions: Arc<Transactions>,
    pub(super) service: Arc<Service>,
    internal_schema: Vec<&'static str>,
    pub(super) tasks: TaskTracker,
    pub(super) cancelled: CancellationToken,
}

/// Why a member did not answer a ping.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PingError {
    /// No member answers.
    #[error("{detail}")]
    Silent {
        /// What was tried.
        detail: String,
    },
    /// A server answers that does not trust this member, or that this member does not trust.
    #[error("{detail}")]
    NotTrusted {
        /// Which side does not trust the other.
        detail: String,
    },
    /// A member with another id answers.
    #[error("{detail}")]
    OtherNode {
        /// Which member.
        detail: String,
    },
    /// A member answers whose database stems from another recovery.
    #[error("{detail}")]
    OtherRecovery {
        /// What to do.
        detail: String,
    },
}

impl Database {
    /// The same database with the right to write the cluster's own tables, and with the deadline of migrations.
    pub(crate) fn core(&self) -> Database {
        let mut database = self.with_timeout(self.caller.timeouts.migration);
        database.caller.scope = Scope::Core;
        database
    }

    /// The same database, whose writes are applied only while the fence is open.
    pub(crate) fn fenced(&self, fence: Fence) -> Database {
        let mut database = self.clone();
        database.caller.fence = Some(fence);
        database
    }

    /// A handle whose writes and transactions may each run for `timeout`, instead of
    /// [the default](crate::db::WriteTimeouts::execution). All other writes of the cluster wait meanwhile.
    ///
    /// ```
    /// # async fn example(database: microcluster::db::Database) -> Result<(), microcluster::db::Error> {
    /// let patient = database.with_timeout(std::time::Duration::from_secs(120));
    /// patient.execute("CREATE INDEX orders_by_day ON orders (day)", ()).await?;
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Database {
        self.with_timeouts(self.caller.timeouts.execution(timeout))
    }

    /// A handle with other [`WriteTimeouts`] than those of its member.
    #[must_use]
    pub fn with_timeouts(&self, timeouts: WriteTimeouts) -> Database {
        let mut database = self.clone();
        database.caller.timeouts = timeouts;
        database
    }

    /// Runs one statement and returns how many rows it inserted, updated or deleted.
    ///
    /// # Errors
    /// Any [`Error`]. Only [`Error::OutcomeUnknown`] leaves it open whether the statement took effect.
    pub async fn execute(&self, sql: &str, parameters: impl Parameters) -> Result<u64, Error> {
        let statement = Statement { sql: sql.to_owned(), parameters: parameters.into_values(sql)? };
        match self.batch(vec![statement]).await?.pop() {
            Some(QueryResult::Changed { rows_affected }) => Ok(rows_affected),
            Some(QueryResult::Rows { rows, .. }) => Ok(rows.len() as u64),
            None => Ok(0),
        }
    }

    /// Runs statements as one transaction and returns the result of each.
    ///
    /// # Errors
    /// As [`Database::execute`].
    pub async fn batch(&self, statements: Vec<Statement>) -> Result<Vec<QueryResult>, Error> {
        Ok(self.submit(Body::Statements(statements)).await?.1)
    }

    /// Runs a text of any number of statements as one transaction.
    pub(crate) async fn script(&self, script: String) -> Result<Vec<QueryResult>, Error> {
        Ok(self.submit(Body::Script(script)).await?.1)
    }

    /// Runs `read` on a read-only connection, in one transaction, on a thread that may block.
    ///
    /// # Errors
    /// [`Error::Sql`], [`Error::TooLong`]; for a linearizable read also [`Error::NoQuorum`].
    pub async fn read<T, F>(&self, consistency: Consistency, read: F) -> Result<T, Error>
    where
        T: Send + 'static,
        F: FnOnce(&rusqlite::Connection) -> Result<T, rusqlite::Error> + Send + 'static,
    {
        self.reach(consistency).await?;
        let (shared, limit) = (Arc::clone(&self.inner.shared), self.inner.timings.read);
        blocking(move || shared.readers.with(limit, |reader| reader.in_transaction(|connection| Ok(read(connection)?))))
            .await
    }

    /// All rows of one query, each mapped by `map`. Quick queries run on the calling thread.
    ///
    /// # Errors
    /// As [`Database::read`].
    pub async fn query<T, F>(
        &self,
        consistency: Consistency,
        sql: &str,
        parameters: impl Parameters,
        map: F,
    ) -> Result<Vec<T>, Error>
    where
        T: Send + 'static,
        F: Fn(&rusqlite::Row<'_>) -> rusqlite::Result<T> + Send + Sync + 'static,
    {
        let parameters = parameters.into_values(sql)?;
        self.reach(consistency).await?;
        let text = sql.to_owned();
        self.read_sql(sql, move |readers, operation| {
            readers.with_operation(operation, |reader| {
                let mut statement = prepare_one(reader.connection(), &text)?;
                let rows = statement.query_map(rusqlite::params_from_iter(&parameters), &map)?;
                Ok(rows.collect::<rusqlite::Result<_>>()?)
            })
        })
        .await
    }

    /// The first row of one query, mapped by `map`; `None` without rows.
    ///
    /// # Errors
    /// As [`Database::read`].
    pub async fn query_row<T, F>(
        &self,
        consistency: Consistency,
        sql: &str,
        parameters: impl Parameters,
        map: F,
    ) -> Result<Option<T>, Error>
    where
        T: Send + 'static,
        F: Fn(&rusqlite::Row<'_>) -> rusqlite::Result<T> + Send + Sync + 'static,
    {
        use rusqlite::OptionalExtension;
        let parameters = parameters.into_values(sql)?;
        self.reach(consistency).await?;
        let text = sql.to_owned();
        self.read_sql(sql, move |readers, operation| {
            readers.with_operation(operation, |reader| {
                let mut statement = prepare_one(reader.connection(), &text)?;
                Ok(statement.query_row(rusqlite::params_from_iter(&parameters), &map).optional()?)
            })
        })
        .await
    }

    /// Waits until a quorum has confirmed the leader, and this member has applied all writes acknowledged before this
    /// call.
    ///
    /// # Errors
    /// [`Error::NoQuorum`] if that takes longer than the request timeout.
    pub async fn linearize(&self) -> Result<(), Error> {
        let deadline = Instant::now() + self.inner.timings.request;
        let index = self.inner.forwarder.read_index().await?;
        self.applied(index, deadline).await
    }

    /// Whether the database takes calls: from the start of the member until the daemon stops or can no longer use its
    /// files. It may still have no quorum: see [`Database::status`].
    pub fn is_open(&self) -> bool {
        !self.inner.cancelled.is_cancelled() && !self.status().is_shut_down()
    }

    /// How many of the product's schema updates the cluster has applied, on this replica. That is all updates of this
    /// daemon, unless it [serves an older schema](crate::Builder::serves_schema_since) during an upgrade.
    ///
    /// # Errors
    /// As [`Database::read`] of the local replica.
    pub async fn schema_version(&self) -> Result<u64, Error> {
        Ok(self.read(Consistency::Local, level).await?.external)
    }

    /// The present status of this member's database.
    pub fn status(&self) -> Status {
        self.inner.consensus.status()
    }

    /// The status, for callers that wait for a change of the leader, the members or the quorum. Changes of the indices
    /// alone cause no notification.
    pub fn status_watch(&self) -> watch::Receiver<Status> {
        self.inner.consensus.status_watch.clone()
    }

    /// A log index that covers all writes and reads that this member has answered. A later read on any member with
    /// [`Consistency::AtLeast`] this index sees at least as much.
    pub fn seen_index(&self) -> u64 {
        self.inner.forwarder.answered_index().max(*self.inner.shared.applied.borrow())
    }

    /// The index of the last applied entry. It changes after each write that this replica shows.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.inner.shared.applied.subscribe()
    }

    /// Notifies of each committed entry that has written to one of these tables, on any member, also through triggers
    /// and foreign keys. It needs no network.
    ///
    /// ```no_run
    /// # async fn example(database: microcluster::db::Database) -> Result<(), microcluster::db::Error> {
    /// use microcluster::db::Consistency;
    ///
    /// let mut watch = database.watch(["kv"]);
    /// loop {
    ///     let count: Option<i64> =
    ///         database.query_row(Consistency::Local, "SELECT count(*) FROM kv", (), |row| row.get(0)).await?;
    ///     println!("{count:?}");
    ///     watch.changed().await?;
    /// }
    /// # }
    /// ```
    pub fn watch<T: AsRef<str>>(&self, tables: impl IntoIterator<Item = T>) -> Watch {
        let tables = tables.into_iter().map(|table| table.as_ref().to_lowercase()).collect();
        let clock = Arc::clone(&self.inner.shared.tables);
        Watch::new(tables, clock, self.changes(), self.inner.cancelled.clone())
    }

    /// Why Raft does not run any more.
    pub(crate) fn stop_reason(&self) -> String {
        self.inner.consensus.stop_reason()
    }

    /// How much room the disk of this member has for writes.
    pub(crate) fn room(&self) -> watch::Receiver<DiskRoom> {
        self.inner.shared.room.subscribe()
    }

    /// Set to the reason once this member's files must no longer be used, so that the member is rebuilt from the
    /// others.
    pub(crate) fn damage(&self) -> watch::Receiver<Option<String>> {
        self.inner.shared.damage.subscribe()
    }

    /// Prepares this member to be rebuilt: syncs the reason to disk, and starts no more elections.
    pub(crate) async fn condemn_own(&self, reason: String) {
        let inner = Arc::clone(&self.inner);
        let _ = tokio::task::spawn_blocking(move || inner.condemn(&reason)).await;
    }

    /// Serves the calls of another member until its connection closes or the database shuts down. The caller must have
    /// authenticated the member.
    pub(crate) async fn serve_peer(&self, stream: PeerStream) {
        let served = tokio::select! {
            () = self.inner.cancelled.cancelled() => return,
            served = peer_calls::serve(&self.inner.service, stream) => served,
        };
        if let Err(error) = served {
            tracing::debug!(%error, "a member's connection ended");
        }
    }

    /// Pings the member with node `id` at `address`, and waits until it counts as silent.
    ///
    /// # Errors
    /// If it does not answer, or another server does.
    pub(crate) async fn is_there(
        &self,
        id: NodeId,
        address: &str,
        patience: SilenceTimeout,
    ) -> Result<Pong, PingError> {
        if id == self.inner.service.node_id {
            return Ok(Pong { node_id: id, applied_index: *self.inner.shared.applied.borrow() });
        }
        let error = match self.inner.consensus.peers.ask(id, address, Call::Ping, patience).await {
            Ok(Reply::Pong(pong)) => return Ok(pong),
            Ok(_) => {
                let detail = format!("the member at {address} gave an answer of the wrong kind");
                return Err(PingError::Silent { detail });
            }
            Err(error) => error,
        };
        let detail = error.to_string();
        Err(match error {
            CallError::Unreachable { found: AtAddress::Untrusted, .. } => PingError::NotTrusted { detail },
            CallError::Unreachable { found: AtAddress::OtherNode, .. } => PingError::OtherNode { detail },
            CallError::Unreachable { found: AtAddress::OtherRecovery, .. } => PingError::OtherRecovery { detail },
            _ => PingError::Silent { detail },
        })
    }

    /// Whether the member with node `id` answers within `timeout`, and has room for writes. A member of an earlier
    /// version cannot tell of its room, so its answer to a ping is enough.
    pub(crate) async fn has_room(&self, id: NodeId, address: &str, timeout: Duration) -> bool {
        let call = if self.has_version(Level::BOUNDED) { Call::Room } else { Call::Ping };
        let reply = tokio::time::timeout(timeout, self.inner.consensus.peers.call(id, address, call)).await;
        matches!(reply, Ok(Ok(Reply::HasRoom(true) | Reply::Pong(_))))
    }

    /// The recovery that this database stems from, now and later.
    pub(crate) fn era(&self) -> Arc<RecoveryGeneration> {
        Arc::clone(&self.inner.consensus.generation)
    }

    /// Whether this database stems from the recovery `other`, like the sender of a request. If not, and if the sender
    /// `is_member`, the log says once what to do.
    pub(crate) fn stems_from(&self, other: RecoveryMark, is_member: bool) -> bool {
        let generation = &self.inner.consensus.generation;
        if is_member { generation.check(Some(other)).is_ok() } else { generation.is_same(Some(other)) }
    }

    /// Pings a member, and returns when it no longer answers.
    pub(crate) async fn gone(&self, id: NodeId, address: &str, patience: SilenceTimeout) {
        if id == self.inner.service.node_id {
            return std::future::pending().await;
        }
        self.inner.consensus.peers.gone(id, address, patience).await;
    }

    /// Whether a member has had an unanswered call for `limit`.
    pub(crate) fn is_silent(&self, id: NodeId, address: &str, limit: Duration) -> bool {
        id != self.inner.service.node_id && self.inner.consensus.peers.is_silent(id, address, limit)
    }

    /// The last log index that was dropped.
    #[cfg(test)]
    pub(crate) fn purged_index(&self) -> u64 {
        self.inner.consensus.openraft().metrics().borrow().purged.map_or(0, |log_id| log_id.index)
    }

    pub(super) async fn submit(&self, body: Body) -> Result<(u64, Vec<QueryResult>), Error> {
        self.inner.transactions.check_not_inside()?;
        self.inner.forwarder.submit(&self.caller, body).await
    }

    /// Runs `read`, which executes `sql`, on this thread if it is quick.
    async fn read_sql<T: Send + 'static>(
        &self,
        sql: &str,
        read: impl Fn(&Readers, &Operation) -> Result<T, Error> + Send + Sync + 'static,
    ) -> Result<T, Error> {
        let (inner, shared) = (&self.inner, Arc::clone(&self.inner.shared));
        let read = move |operation: &Operation| read(&shared.readers, operation);
        query::quick_or_blocking(&inner.shared.activity, inner.timings.read, || (client(), sql), read).await
    }

    pub(super) async fn reach(&self, consistency: Consistency) -> Result<(), Error> {
        match consistency {
            Consistency::Local => Ok(()),
            // Boxed, so that the future of a local read stays small.
            Consistency::Linearizable => Box::pin(self.linearize()).await,
            Consistency::AtLeast(index) => Box::pin(self.reach_index(index)).await,
        }
    }

    async fn reach_index(&self, index: u64) -> Result<(), Error> {
        let deadline = Instant::now() + self.inner.timings.request;
        self.inner.forwarder.compared().await?;
        self.applied(index, deadline).await
    }

    async fn applied(&self, index: u64, deadline: Instant) -> Result<(), Error> {
        let mut applied = self.inner.shared.applied.subscribe();
        let reached = applied.wait_for(|applied| *applied >= index);
        match tokio::time::timeout_at(deadline, reached).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) => Err(Error::ShuttingDown),
            Err(_) => {
                let received = self.status().last_log_index;
                if received > *self.inner.shared.applied.borrow() {
                    return Err(Error::Busy { detail: "this member still applies earlier writes" });
                }
                Err(Error::NoQuorum { detail: format!("this member has not received the log up to {index} in time") })
            }
        }
    }
}

impl Inner {
    pub(super) fn node_id(&self) -> NodeId {
        self.service.node_id
    }

    pub(super) fn digest(&self, index: u64) -> Digest {
        self.shared.digest(index)
    }

    pub(super) fn condemn(&self, reason: &str) {
        self.service.condemn(reason);
    }
}

pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    tasks::caught(work).await.unwrap_or_else(|panic| resume_unwind(panic))
}
