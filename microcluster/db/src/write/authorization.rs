//! Ties the reads and writes of a task to the reasons for which its request was admitted.
//!
//! A member admits a request by its own replica, which may be stale. Each reason is therefore recorded as a
//! [`Requirement`], and has to hold on every state that the request uses: after each read, and under the write lock.
//!
//! A request can outlive the database that has admitted it. The next one evaluates all its premises again.
//!
//! Only the cluster's own writes can change users, grants and members. Each replica keeps the log index of the last
//! such write, its *access index*. A premise that was true at that index or later is still true, so the replica does
//! not evaluate it again. The API server's premises are evaluated again after any write.
//!
//! The leader logs a write with a false premise as a rejection, so a resent copy gets the same outcome. The member then
//! catches up and authorizes the request again. It resends the write with a new premise, or revokes the request.

use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use futures_util::future::BoxFuture;
use parking_lot::Mutex;

use crate::entry::{Error, Premise, Scope};
use crate::state::TablesRead;
use crate::state::work_unit::WorkUnit;

/// The requirements of one request.
#[derive(Default)]
pub struct Authorization {
    pub(super) requirements: Mutex<Vec<Requirement>>,
    pub(super) checks: Mutex<Vec<Arc<RepeatedCheck>>>,
    /// The request's latest interactive transaction.
    lock: Mutex<Weak<HeldLock>>,
    /// A log index that covers the request's last write.
    pub(super) written_at: AtomicU64,
    /// The serial number of the database in which the premises were evaluated; 0 until one is used.
    database: AtomicU64,
    /// The requests within which this one runs. Their requirements apply too.
    enclosing: Vec<Arc<Authorization>>,
    request: Option<Weak<dyn Revocable>>,
    denial: OnceLock<Denial>,
    /// The request is a procedure of the cluster as a whole, including its hooks.
    is_procedure: bool,
    /// A procedure of the cluster has made its first write. It finishes, even if it revokes its own caller.
    is_procedure_started: AtomicBool,
    /// The requirements have held on a state with all writes that were acknowledged before the request.
    has_passed_barrier: AtomicBool,
    /// The request is a stream, which the owners of its requirements revoke when those change.
    is_monitored: AtomicBool,
    pub(super) is_unconfirmed: AtomicBool,
    /// How many writes are or may yet be committed.
    submitted: AtomicU32,
}

/// One reason for which a request was admitted.
#[derive(Clone)]
pub struct Requirement {
    /// While this is true, the requirement is met.
    pub premise: Arc<Premise>,
    /// Decides once the premise is false. Without it, the request is denied then.
    pub review: Option<Arc<dyn Review>>,
    /// The cause to report.
    pub denial: Denial,
    /// Applies only until the request has written or passed a [barrier](Authorization::mark_barrier_passed), because
    /// the request itself may change the premise later.
    pub is_initial: bool,
}

/// An application's own check that has admitted a request. `repeated_check` runs it again.
pub struct RepeatedCheck {
    pub(super) run: Box<CheckRun>,
    pub(super) tables: Arc<TablesRead>,
    /// The check has passed on a state with at least this log index. 0 if that was in another database.
    pub(super) passed_at: AtomicU64,
}

type CheckRun = dyn Fn() -> BoxFuture<'static, Result<bool, Error>> + Send + Sync;

/// Lives as long as an interactive transaction.
pub(super) struct HeldLock(Arc<WorkUnit>);

/// Authorizes a request again.
pub trait Review: Send + Sync {
    /// Returns a new premise, or `None` if the request has lost its access. Runs outside of the request's scope.
    fn review(&self) -> BoxFuture<'_, Result<Option<Arc<Premise>>, Error>>;
}

/// A request that can be stopped.
pub trait Revocable: Send + Sync {
    /// Stops the request.
    fn deny(&self, denial: Denial);

    /// Whether the access that the database with this serial number has granted can still apply in a later one.
    fn outlives(&self, database: u64) -> bool;
}

/// Why a request may not continue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Denial {
    /// The user's credential was revoked.
    Credential,
    /// The calling member was removed.
    Member,
    /// The caller has lost a permission.
    Permission,
    /// It is unknown whether the caller still has access.
    Unconfirmed,
}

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
}

impl Authorization {
    /// For a request that a listener has received. If it is a cluster procedure, such as a removal, its access is not
    /// checked again after its first write. `database` is the serial number of the one that has admitted it, or 0.
    pub fn new(
        request: Weak<dyn Revocable>,
        database: u64,
        requirements: Vec<Requirement>,
        is_procedure: bool,
    ) -> Arc<Authorization> {
        Arc::new(Authorization {
            request: Some(request),
            database: AtomicU64::new(database),
            requirements: Mutex::new(requirements),
            is_procedure,
            ..Authorization::default()
        })
    }

    /// For work that is a part of all `enclosing` requests. Its own requirements do not affect them.
    pub fn within(enclosing: Vec<Arc<Authorization>>) -> Arc<Authorization> {
        Arc::new(Authorization { enclosing, ..Authorization::default() })
    }

    /// Adds a requirement for all later reads and writes.
    pub fn require(&self, requirement: Requirement) {
        if !(requirement.is_initial && self.has_passed_barrier()) {
            self.requirements.lock().push(requirement);
        }
    }

    /// Adds a check for all later reads and writes.
    pub fn repeat(&self, check: Arc<RepeatedCheck>) {
        self.checks.lock().push(check);
    }

    /// Notes that the request's transaction with this work unit has the write lock.
    pub(super) fn note_lock(&self, work_unit: &Arc<WorkUnit>, scope: Scope) -> Arc<HeldLock> {
        let lock = Arc::new(HeldLock(Arc::clone(work_unit)));
        self.for_each(scope, &mut |one| *one.lock.lock() = Arc::downgrade(&lock));
        lock
    }

    /// Whether a transaction of this request, or of an enclosing one, holds the write lock.
    pub(super) fn holds_lock(&self) -> bool {
        let lock = self.lock.lock().upgrade();
        lock.is_some_and(|lock| lock.0.stopped().is_none()) || self.enclosing.iter().any(|outer| outer.holds_lock())
    }

    /// Whether no [`RepeatedCheck`] can be due on a replica that shows the log up to `last_index`.
    pub(super) fn has_current_checks(&self, last_index: u64) -> bool {
        self.checks.lock().iter().all(|check| check.passed_at.load(Ordering::Relaxed) >= last_index)
            && self.enclosing.iter().all(|outer| outer.has_current_checks(last_index))
    }

    /// Whether nothing in the database can revoke the request.
    pub fn is_unconditional(&self) -> bool {
        self.requirements.lock().is_empty()
            && self.checks.lock().is_empty()
            && self.enclosing.iter().all(|outer| outer.is_unconditional())
    }

    /// Fails all later reads and writes, and stops the request. The first cause counts.
    pub fn deny(&self, denial: Denial) {
        let denial = *self.denial.get_or_init(|| denial);
        if let Some(request) = self.request.as_ref().and_then(Weak::upgrade) {
            request.deny(denial);
        }
    }

    /// Why the request was denied, if it was.
    pub fn denial(&self) -> Option<Denial> {
        self.denial.get().copied()
    }

    /// Whether access could not be confirmed, and a write of the request is or may be committed.
    pub fn is_in_doubt(&self) -> bool {
        let is_unconfirmed = |denial| denial == Denial::Unconfirmed;
        self.denial().map_or_else(|| self.is_unconfirmed.load(Ordering::Relaxed), is_unconfirmed)
            && self.submitted.load(Ordering::Relaxed) > 0
    }

    /// Notes that the request has passed a read barrier or made a write.
    pub fn mark_barrier_passed(&self) {
        self.has_passed_barrier.store(true, Ordering::Relaxed);
    }

    /// Whether [`Authorization::mark_barrier_passed`] was called.
    pub fn has_passed_barrier(&self) -> bool {
        self.has_passed_barrier.load(Ordering::Relaxed)
    }

    /// For a stream that has passed a read barrier: its reads skip the premises that would cost a query for each event.
    pub fn leave_to_monitors(&self) {
        self.is_monitored.store(true, Ordering::Relaxed);
    }

    /// Whether a read of this scope may return without a query.
    pub(super) fn is_current(&self, database: u64, scope: Scope, is_known: impl Fn(&Premise) -> bool + Copy) -> bool {
        let is_met = |requirement: &Requirement| {
            is_known(&requirement.premise)
                || !self.applies(requirement)
                || !requirement.premise.is_of_cluster && self.is_monitored.load(Ordering::Relaxed)
        };
        (self.enter(database) && self.denial.get().is_none() && self.requirements.lock().iter().all(is_met)
            || self.exempts(scope))
            && self.enclosing.iter().all(|outer| outer.is_current(database, scope, is_known))
    }

    /// Must precede each use of the premises in a database. False if the request has already used a later one.
    pub(super) fn enter(&self, database: u64) -> bool {
        self.database.load(Ordering::Acquire) == database || self.move_to(database)
    }

    #[cold]
    fn move_to(&self, database: u64) -> bool {
        let mut requirements = self.requirements.lock();
        let former = self.database.load(Ordering::Acquire);
        if former >= database {
            return former == database;
        }
        if former != 0 {
            let outlives = |request: &Weak<dyn Revocable>| request.upgrade().is_some_and(|it| it.outlives(former));
            if !self.request.as_ref().is_none_or(outlives) {
                drop(requirements);
                self.deny(Denial::Unconfirmed);
                return true;
            }
            requirements.iter_mut().for_each(|it| it.premise = it.premise.unevaluated());
            self.checks.lock().iter().for_each(|check| check.passed_at.store(0, Ordering::Relaxed));
        }
        self.database.store(database, Ordering::Release);
        true
    }

    /// Replaces a premise with one of this database, unless the request has moved on. Requirements are never removed,
    /// so a position stays valid.
    pub(super) fn renew(&self, database: u64, position: usize, premise: Arc<Premise>) {
        let mut requirements = self.requirements.lock();
        if self.database.load(Ordering::Acquire) == database {
            requirements[position].premise = premise;
        }
    }

    pub(super) fn applies(&self, requirement: &Requirement) -> bool {
        !(requirement.is_initial && self.has_passed_barrier())
    }

    /// Visits this authorization and the enclosing ones, except those that exempt calls of this scope.
    pub(super) fn for_each<'a>(&'a self, scope: Scope, visit: &mut impl FnMut(&'a Authorization)) {
        if !self.exempts(scope) {
            visit(self);
        }
        self.enclosing.iter().for_each(|outer| outer.for_each(scope, visit));
    }

    /// Counts a write as submitted, and returns its premises. `None` if the request is denied.
    pub(super) fn begin_write(&self, database: u64, scope: Scope) -> Option<Vec<Arc<Premise>>> {
        let (mut premises, mut is_denied) = (Vec::new(), false);
        self.for_each(scope, &mut |one| {
            is_denied |= !one.enter(database) || one.denial().is_some();
            let requirements = one.requirements.lock();
            premises.extend(requirements.iter().filter(|it| one.applies(it)).map(|it| Arc::clone(&it.premise)));
        });
        if is_denied {
            return None;
        }
        self.for_each(scope, &mut |one| _ = one.submitted.fetch_add(1, Ordering::Relaxed));
        Some(premises)
    }

    /// Notes the result of the write from [`Authorization::begin_write`].
    pub(super) fn end_write(&self, scope: Scope, error: Option<&Error>) {
        self.for_each(scope, &mut |one| match error {
            None | Some(Error::ResultLost | Error::ResultMismatch { .. }) => {
                one.mark_barrier_passed();
                if one.is_procedure || scope == Scope::Core {
                    one.is_procedure_started.store(true, Ordering::Relaxed);
                }
            }
            Some(Error::OutcomeUnknown { .. }) => {}
            Some(_) => _ = one.submitted.fetch_sub(1, Ordering::Relaxed),
        });
    }

    fn exempts(&self, scope: Scope) -> bool {
        (self.is_procedure || scope == Scope::Core) && self.is_procedure_started.load(Ordering::Relaxed)
    }
}
