//! Transactions. They run on the local replica while this member holds the cluster's write lock. Their statements are
//! recorded and rolled back, and then all members apply them from the log.
//!
//! A closure starts without the lock, so that one that only reads delays no other write. At its first write that run
//! is abandoned, and the closure joins this member's `queue`. Whenever the member gets the lock (`task`), it runs the
//! queued transactions as one `group`, which becomes one log entry.

mod connection;
mod dry_run;
mod group;
mod handle;
mod interactive;
mod overlap;
mod queue;
mod rows;
mod run;
mod savepoint;
mod system_tables;
mod task;
mod thread_pool;
mod trial;

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::forwarder::{Attempted, Cause, Forwarder};
use super::task_scope::TaskScope;
use super::write_context::WriteContext;
use crate::entry::{Error, Scope, Unmet};
use crate::state::Replica;
use crate::state::activity::ActivityKind;
use crate::state::work_unit::{CancelOnDrop, Stopped, WorkUnit};
use crate::support::client_key::ClientKey;
use crate::support::own_tasks::OwnTasks;
use crate::support::tasks::{Erased, unerase};
use crate::write::client;
use crate::write::durations::{OWN_WRITES_TIMEOUT, START_TIMEOUT};
use connection::{ConnectionSlot, Connections};
use queue::{Queue, Work};
use run::{Run, RunMode};
use thread_pool::Attempts;

pub use handle::{Prepared, Transaction};
pub use interactive::{AsyncPrepared, AsyncSavepoint, AsyncTransaction};
pub use rows::OptionalExtension;
pub use savepoint::Savepoint;
pub use system_tables::SystemTables;

/// How many closures run without the lock at the same time, for the application and for the cluster itself. They do not
/// share slots, because a closure that never returns keeps its slot.
const CLOSURES_MAX: usize = 16;

/// How a closure starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Start {
    /// On the local replica. If it succeeds without a write, it may have read stale data.
    Local,
    /// On the local replica. If it does not write, its result is confirmed to be up to date.
    Confirmed,
    /// With the write lock.
    Locked,
}

/// A closure, without its types.
type Body = Arc<dyn Fn(&Transaction<'_>) -> Returned + Send + Sync>;

/// What a closure has returned.
struct Returned {
    /// Its `Result`, or its panic.
    value: std::thread::Result<Erased>,
    /// Whether its writes are to be committed.
    is_ok: bool,
    /// Whether its writes are known to change no row and no schema.
    is_void: bool,
    /// Whether the result could be different on a later state.
    depends_on_data: bool,
}

/// A closure that is about to run without the lock, with what its caller's task knows.
struct OptimisticRun {
    caller: WriteContext,
    body: Body,
    client: String,
    account: Option<ClientKey>,
    runtime: Handle,
}

/// The transactions of one member.
pub(crate) struct Transactions {
    shared: Arc<Replica>,
    forwarder: Arc<Forwarder>,
    tasks: OwnTasks,
    /// The runtime that has opened the database. Closures run on its blocking threads.
    application: Handle,
    connections: Connections,
    attempts: Arc<Attempts>,
    queue: Queue,
    running: Arc<Semaphore>,
    running_core: Arc<Semaphore>,
    /// The threads of groups, including those that are stuck in a closure past its deadline.
    group_threads: AtomicUsize,
    /// The applied index at which a wait for this member's own writes has timed out.
    stuck_at: AtomicU64,
    mismatches: AtomicU64,
}

impl Transactions {
    /// Starts the task that takes this member's turns.
    pub fn start(
        shared: Arc<Replica>,
        forwarder: Arc<Forwarder>,
        tasks: OwnTasks,
        cancelled: CancellationToken,
    ) -> Arc<Transactions> {
        let [running, running_core] = [(); 2].map(|()| Arc::new(Semaphore::new(CLOSURES_MAX)));
        let transactions = Arc::new(Transactions {
            connections: Connections::new(&shared),
            shared,
            forwarder,
            tasks,
            application: Handle::current(),
            attempts: Attempts::new(),
            queue: Queue::default(),
            running,
            running_core,
            group_threads: AtomicUsize::new(0),
            stuck_at: AtomicU64::new(u64::MAX),
            mismatches: AtomicU64::new(0),
        });
        let (handle, closed) = (Arc::clone(&transactions), cancelled.clone());
        let supervisor = &transactions.tasks.supervisor;
        let release = supervisor.restarting("replaced files", &handle, |handle, _| async move {
            handle.connections.release_replaced_files().await;
        });
        transactions.tasks.spawn(async move {
            closed.run_until_cancelled(release).await;
            // Only the last connection checkpoints, and that should be the writer thread's.
            drop(handle.connections.take_all());
        });
        let handle = Arc::clone(&transactions);
        let turns = supervisor.critical("transactions", Box::pin(async move { handle.take_turns().await }));
        let handle = Arc::clone(&transactions);
        transactions.tasks.spawn(async move {
            cancelled.run_until_cancelled(turns).await;
            handle.queue.close();
        });
        transactions
    }

    /// Runs a closure as one transaction, and returns the result of its last run.
    pub async fn run<T, E, F>(self: &Arc<Self>, caller: &WriteContext, start: Start, body: F) -> Result<T, E>
    where
        T: Send + 'static,
        E: From<Error> + Send + 'static,
        F: Fn(&Transaction<'_>) -> Result<T, E> + Send + Sync + 'static,
    {
        let body: Body = Arc::new(move |transaction| match catch_unwind(AssertUnwindSafe(|| body(transaction))) {
            Ok(result) => {
                let error = result.as_ref().err().and_then(|error| (error as &dyn Any).downcast_ref());
                let depends_on_data = error.is_none_or(depends_on_data);
                Returned { is_ok: result.is_ok(), is_void: false, depends_on_data, value: Ok(Box::new(result)) }
            }
            Err(panic) => Returned { value: Err(panic), is_ok: false, is_void: false, depends_on_data: false },
        });
        unerase(self.run_body(caller, start, body).await?.value.unwrap_or_else(|panic| resume_unwind(panic)))
    }

    fn run_body<'a>(
        self: &'a Arc<Self>,
        caller: &'a WriteContext,
        start: Start,
        body: Body,
    ) -> BoxFuture<'a, Result<Returned, Error>> {
        // The closure runs on other threads, but its log lines and its reads belong to the caller.
        let span = tracing::Span::current();
        let tables = caller.tables_read();
        let body: Body = Arc::new(move |transaction| {
            let _entered = span.enter();
            TaskScope::within_sync(|task| task.tables_read.clone_from(&tables), || body(transaction))
        });
        Box::pin(async move {
            if start != Start::Locked {
                self.see_own_writes().await;
                let mut is_confirmed = false;
                let epoch = self.forwarder.await_migrations(caller).await?;
                while let Some((returned, index)) = self.run_without_lock(caller, &body).await? {
                    self.forwarder.check_epoch(epoch).await?;
                    // The closure may have failed, or found nothing to do, only because this member is behind.
                    let needs_proof = returned.depends_on_data && (start == Start::Confirmed || !returned.is_ok);
                    if is_confirmed || !needs_proof || self.catch_up(caller).await? <= index {
                        if let Some(check) = self.forwarder.check_read(caller.scope) {
                            check.await?;
                        }
                        return Ok(returned);
                    }
                    is_confirmed = true;
                }
            }
            let fenced = self.forwarder.fenced(caller);
            let caller = fenced.as_deref().unwrap_or(caller);
            // This task keeps the closure, so that Raft's thread does not have to run its destructor.
            let attempt = |(), preconditions| {
                let queued = self.enqueue(caller, preconditions, Work::Closure(Arc::clone(&body)));
                async move { attempted(queued?.commit_outcome().await) }
            };
            let returned = self.forwarder.until_run(caller, (), attempt).await?;
            if returned.is_ok && !returned.is_void {
                self.forwarder.note_write(caller.scope);
            }
            Ok(returned)
        })
    }

    /// Runs a closure on the local replica. Returns its result and the log index that it saw, or `None` if it writes.
    async fn run_without_lock(
        self: &Arc<Self>,
        caller: &WriteContext,
        body: &Body,
    ) -> Result<Option<(Returned, u64)>, Error> {
        let running = match caller.scope {
            Scope::User => &self.running,
            Scope::Core => &self.running_core,
        };
        let (runtime, account) = (Handle::current(), caller.account());
        let attempt =
            OptimisticRun { caller: caller.clone(), body: Arc::clone(body), client: client(), account, runtime };
        if let Ok(permit) = Arc::clone(running).try_acquire_owned() {
            return self.attempt(attempt, permit).await;
        }
        // A waiting caller would be given a slot even while it does not poll.
        let (this, slot) = (Arc::clone(self), Arc::clone(running).acquire_owned());
        let queued = self.tasks.run(async move {
            match tokio::time::timeout(START_TIMEOUT, slot).await {
                Ok(Ok(permit)) => this.attempt(attempt, permit).await,
                Ok(Err(_)) => Err(Error::ShuttingDown),
                Err(_) => Err(Error::Busy { detail: "too many transactions are running on this member" }),
            }
        });
        queued.await.unwrap_or(Err(Error::ShuttingDown))
    }

    async fn attempt(
        self: &Arc<Self>,
        attempt: OptimisticRun,
        permit: OwnedSemaphorePermit,
    ) -> Result<Option<(Returned, u64)>, Error> {
        let OptimisticRun { caller, body, client, account, runtime } = attempt;
        let work_unit = WorkUnit::new(caller.timeouts.execution).charged_to(&self.shared.quotas, account);
        let listing = self.shared.activity.start(ActivityKind::Read, client, work_unit);
        let work_unit = Arc::clone(&listing.work_unit);
        let _cancel = CancelOnDrop::new(&work_unit);
        let (this, running) = (Arc::clone(self), Arc::clone(&work_unit));
        let (scope, permissions) = (caller.scope, caller.permissions.clone());
        let running = self.attempts.run(&runtime, move || {
            let (_permit, _listing, session) = (permit, listing, Arc::new(ConnectionSlot::default()));
            let ran = session.open(&this.connections, &this.shared, "BEGIN").and_then(|index| {
                let run = Run::start(&session, &this.shared, &running, scope, permissions, RunMode::ReadOnly, None)?;
                Ok((body(&Transaction::new(&run)), index))
            });
            session.close(&this.connections);
            ran
        });
        let ran = match tokio::time::timeout(caller.timeouts.execution, running).await {
            Ok(ran) => Some(ran.unwrap_or_else(|panic| resume_unwind(panic))),
            // The closure may never return. Its next statement fails.
            Err(_) => {
                work_unit.stop(Stopped::Deadline);
                None
            }
        };
        // The run decides, whatever the closure has made of the error that it got.
        match (work_unit.stopped(), ran) {
            (Some(Stopped::NeedsLock), _) => Ok(None),
            (None, Some(ran)) => ran.map(Some),
            (reason, _) => Err(run::error(&work_unit, reason.unwrap_or(Stopped::Deadline))),
        }
    }

    /// Fails if the caller is a closure that holds the write lock.
    pub fn check_not_inside(&self) -> Result<(), Error> {
        group::check_not_inside(self)
    }

    /// Starts a transaction that the caller drives statement by statement.
    pub fn begin<'a>(self: &'a Arc<Self>, caller: &'a WriteContext) -> BoxFuture<'a, Result<AsyncTransaction, Error>> {
        Box::pin(async move {
            caller.wait_for_writes().await;
            // The transaction returns rows before it commits, so they must not come from a deposed leader's state.
            self.catch_up(caller).await?;
            let fenced = self.forwarder.fenced(caller);
            let caller = fenced.as_deref().unwrap_or(caller);
            let attempt = |(), preconditions| AsyncTransaction::begin(self, caller, preconditions).map(attempted);
            self.forwarder.until_run(caller, (), attempt).await
        })
    }

    /// Waits until this member has applied all acknowledged writes, and returns the log index that covers them.
    async fn catch_up(&self, caller: &WriteContext) -> Result<u64, Error> {
        let index = self.forwarder.read_index().await?;
        self.forwarder.consensus().applied(index, Instant::now() + START_TIMEOUT, caller.timeouts.queue).await?;
        Ok(index)
    }

    /// Waits until this member has applied the writes that it has acknowledged: a follower learns of a commit a moment
    /// after the response. After a timeout, this waits again only once another entry has been applied.
    async fn see_own_writes(&self) {
        let responded = self.forwarder.completed_index();
        let applied = *self.shared.applied.borrow();
        let is_stuck = applied == self.stuck_at.load(Ordering::Relaxed);
        if !is_stuck
            && !self.has_applied(responded, self.forwarder.extend(OWN_WRITES_TIMEOUT)).await
            && *self.shared.applied.borrow() == applied
        {
            self.stuck_at.store(applied, Ordering::Relaxed);
        }
    }

    /// Whether this member applies the log up to `index` within `limit`.
    async fn has_applied(&self, index: u64, limit: Duration) -> bool {
        let mut applied = self.shared.applied.subscribe();
        let reached = applied.wait_for(|applied| *applied >= index);
        matches!(tokio::time::timeout(limit, reached).await, Ok(Ok(_)))
    }
}

/// A job's result as that of an attempt.
fn attempted<T>(result: Result<T, Error>) -> Result<Attempted<(), T>, Error> {
    result.map(Attempted::Ran).or_else(|error| {
        let Unmet(position) = error.downcast()?;
        Ok(Attempted::Returned((), Cause::Unmet(Some(position))))
    })
}

/// Whether another state of the data can spare a closure this error. The other errors come from this member itself.
fn depends_on_data(error: &Error) -> bool {
    !matches!(
        error,
        Error::NoQuorum { .. }
            | Error::Busy { .. }
            | Error::TooLong { .. }
            | Error::ShuttingDown
            | Error::Fatal(_)
            | Error::Damaged { .. }
    )
}
