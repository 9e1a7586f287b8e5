//! An application's own access check, which runs again once a table that it has used has changed.
//!
//! Unlike a `Premise`, it is code, so only the member that serves the request can evaluate it.
//!
//! A repetition's writes really run, because `UPDATE … RETURNING` may be the check. They are then rolled back, because
//! they would make the checks of all open requests due again. Such a write needs the write lock, so a repetition that
//! reaches one is postponed while its own request holds that lock. No revocation can commit meanwhile.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use futures_util::future::BoxFuture;

use super::authorization::Authorization;
use super::fencing::Fence;
use crate::entry::{Error, Scope};
use crate::state::work_unit::WorkUnit;
use crate::state::{Replica, TablesRead};
use crate::support::requester::Requester;

tokio::task_local! {
    static REPETITION: Arc<Repetition>;
}

type CheckRun = dyn Fn() -> BoxFuture<'static, Result<bool, Error>> + Send + Sync;

/// A check that has admitted a request.
pub struct RepeatedCheck {
    run: Box<CheckRun>,
    tables: Arc<TablesRead>,
    /// The check has passed on a state with at least this log index. 0 if that was in another database.
    passed_at: AtomicU64,
}

/// A later run of a check.
pub(crate) struct Repetition {
    /// The request holds the write lock, so a write would wait for the request that waits for it.
    is_locked_out: bool,
    has_written: AtomicBool,
}

/// Lives as long as an interactive transaction.
pub(super) struct HeldLock(Arc<WorkUnit>);

impl RepeatedCheck {
    /// `run` returns whether the caller still has access. Its first run has used `tables`, and started when the replica
    /// had applied `passed_at`.
    pub fn new(
        tables: Arc<TablesRead>,
        passed_at: u64,
        run: impl Fn() -> BoxFuture<'static, Result<bool, Error>> + Send + Sync + 'static,
    ) -> Arc<RepeatedCheck> {
        Arc::new(RepeatedCheck { run: Box::new(run), tables, passed_at: AtomicU64::new(passed_at) })
    }

    /// Repeats the check, and returns whether the caller of `request` still has access. `None` if the repetition has to
    /// be postponed.
    ///
    /// It runs outside of the request's scope, like the first run, so its writes do not count as the request's.
    pub async fn run(&self, request: &Authorization) -> Result<Option<bool>, Error> {
        let repetition = Arc::new(Repetition { is_locked_out: request.holds_lock(), has_written: false.into() });
        let run = Fence::exempt(TablesRead::scope(Some(Arc::clone(&self.tables)), (self.run)()));
        let run = REPETITION.scope(Arc::clone(&repetition), run);
        let passes = Requester::with_key(Requester::current_key()).scope(run).await;
        if repetition.is_locked_out && repetition.has_written.load(Ordering::Relaxed) {
            return Ok(None);
        }
        passes.map(Some)
    }

    pub(super) fn is_known(&self, last_index: u64) -> bool {
        self.passed_at.load(Ordering::Relaxed) >= last_index
    }

    pub(super) fn forget(&self) {
        self.passed_at.store(0, Ordering::Relaxed);
    }

    /// Whether `request` may use the replica's latest state. `written_at` covers the last write of the check's request.
    pub(super) async fn passes(
        &self,
        replica: &Replica,
        request: &Authorization,
        written_at: u64,
    ) -> Result<bool, Error> {
        let (passed_at, latest) = (self.passed_at.load(Ordering::Relaxed), replica.visible.load(Ordering::Acquire));
        if passed_at < latest && self.has_changed(replica, passed_at, latest).await {
            match self.run(request).await? {
                None => return Ok(true),
                Some(true) => {}
                Some(false) if passed_at >= written_at => return Ok(false),
                // The request itself may have removed what admitted it, as by deleting the row whose owner was checked.
                Some(false) => self.passed_at.store(u64::MAX, Ordering::Relaxed),
            }
        }
        self.passed_at.fetch_max(latest, Ordering::Relaxed);
        Ok(true)
    }

    async fn has_changed(&self, replica: &Replica, passed_at: u64, latest: u64) -> bool {
        let names = self.tables.used_names();
        let tables = replica.readers.table_sources().map(|sources| sources.resolve(&names));
        let changed_at = replica.tables.last_row_change(tables.as_deref().unwrap_or_default(), latest).await;
        tables.is_none() || passed_at == 0 || changed_at > passed_at
    }
}

impl Repetition {
    /// Whether the current task's writes of this scope are rolled back.
    pub fn applies(scope: Scope) -> bool {
        scope == Scope::User && REPETITION.try_with(|_| ()).is_ok()
    }

    /// Fails if the current task is a repetition that must not wait for the write lock.
    pub(super) fn admit_write() -> Result<(), Error> {
        let is_locked_out = REPETITION.try_with(|repetition| {
            repetition.has_written.store(true, Ordering::Relaxed);
            repetition.is_locked_out
        });
        match is_locked_out {
            Ok(true) => Err(Error::Busy { detail: "the request of this access check holds the write lock" }),
            _ => Ok(()),
        }
    }
}

impl HeldLock {
    /// Tells the current task's request, if there is one, that the transaction with this work unit has the lock.
    pub fn note(work_unit: &Arc<WorkUnit>, scope: Scope) -> Option<Arc<HeldLock>> {
        let (request, lock) = (Authorization::current()?, Arc::new(HeldLock(Arc::clone(work_unit))));
        request.for_each(scope, &mut |one| *one.lock.lock() = Arc::downgrade(&lock));
        Some(lock)
    }

    pub fn is_held(&self) -> bool {
        self.0.stopped().is_none()
    }
}
