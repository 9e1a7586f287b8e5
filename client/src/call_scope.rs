//! Ties calls and database writes to the request whose handler makes them. The daemon learns from this whether a failed
//! request may be repeated. It is in this crate, because the client and the database both report to it.
//!
//! A scope also detects loops. It holds the hashes of the peer calls that have led to the request, and a new call fails
//! if its hash is among them.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};

use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};

use crate::key_headers::LOCK_GROUP;

tokio::task_local! {
    static CURRENT: Option<Arc<CallScope>>;
}

/// The effects and the call chain of one request.
#[derive(Debug, Default)]
pub struct CallScope {
    effects: AtomicU32,
    was_throttled: AtomicBool,
    has_dropped_writes: AtomicBool,
    removes_member: AtomicBool,
    /// The values of [`LOCK_GROUP`] for the locks that the request holds or shares.
    pub locks: OnceLock<Vec<HeaderValue>>,
    /// The request's [`CallScope::CHAIN`] header.
    pub(crate) chain: Option<HeaderValue>,
}

/// A write or a call. It counts as executed unless it is [withdrawn](Effect::withdraw), so also if it is cancelled.
#[derive(Debug)]
pub struct Effect(Option<Arc<CallScope>>);

impl CallScope {
    /// The header that lists the peer calls which have led to a request.
    pub const CHAIN: HeaderName = HeaderName::from_static("microcluster-call-chain");

    /// The scope of a request with this [`CallScope::CHAIN`] header.
    #[must_use]
    pub fn new(chain: Option<HeaderValue>) -> Arc<CallScope> {
        Arc::new(CallScope { chain, ..CallScope::default() })
    }

    /// The scope of the current task.
    #[must_use]
    pub fn current() -> Option<Arc<CallScope>> {
        CURRENT.try_with(Option::clone).ok().flatten()
    }

    /// Runs `work` in `scope`. With `None`, it is no effect of the current request.
    pub fn enter<F: Future>(scope: Option<Arc<CallScope>>, work: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(scope, work)
    }

    /// Lets a call to another member share the request's locks.
    pub fn share_locks(&self, headers: &mut HeaderMap) {
        if let Some(locks) = self.locks.get() {
            headers.remove(LOCK_GROUP);
            headers.extend(locks.iter().map(|lock| (LOCK_GROUP, lock.clone())));
        }
    }

    /// Records that a limit of a daemon has rejected a step of the current request with 429.
    pub fn note_throttling() {
        if let Some(scope) = CallScope::current() {
            scope.was_throttled.store(true, Ordering::Relaxed);
        }
    }

    /// Records that the current request has dropped a transaction with writes, without a commit or a rollback.
    pub fn note_dropped_writes() {
        if let Some(scope) = CallScope::current() {
            scope.has_dropped_writes.store(true, Ordering::Relaxed);
        }
    }

    /// See [`CallScope::note_dropped_writes`].
    #[must_use]
    pub fn has_dropped_writes(&self) -> bool {
        self.has_dropped_writes.load(Ordering::Relaxed)
    }

    pub(crate) fn note_removal() {
        if let Some(scope) = CallScope::current() {
            scope.removes_member.store(true, Ordering::Relaxed);
        }
    }

    /// Whether the request has asked for a member's removal. The removal must not wait for this request, because the
    /// two would wait for each other.
    #[must_use]
    pub fn removes_member(&self) -> bool {
        self.removes_member.load(Ordering::Relaxed)
    }

    /// Whether this status would tell the client that nothing was executed, although something may have been.
    #[must_use]
    pub fn is_misreported_by(&self, status: StatusCode) -> bool {
        let is_throttling = status == StatusCode::TOO_MANY_REQUESTS && self.was_throttled.load(Ordering::Relaxed);
        let invites_retry = matches!(status, StatusCode::SERVICE_UNAVAILABLE | StatusCode::REQUEST_TIMEOUT);
        (is_throttling || invites_retry) && self.effects.load(Ordering::Relaxed) > 0
    }
}

impl Effect {
    /// Counts an effect of the current request.
    pub fn begin() -> Effect {
        Effect::begin_in(CallScope::current())
    }

    /// Counts an effect of the request with this scope.
    pub fn begin_in(scope: Option<Arc<CallScope>>) -> Effect {
        Effect(scope.inspect(|scope| _ = scope.effects.fetch_add(1, Ordering::Relaxed)))
    }

    /// Counts a call, unless its method is safe.
    #[must_use]
    pub fn of_call(method: &Method) -> Effect {
        if method.is_safe() { Effect(None) } else { Effect::begin() }
    }

    /// Records that the write or the call was certainly not executed.
    pub fn withdraw(self) {
        if let Some(scope) = self.0 {
            scope.effects.fetch_sub(1, Ordering::Relaxed);
        }
    }

    /// Records the status of a call. Only 429 and 503 promise that it was not executed.
    pub fn responded(self, status: StatusCode) {
        if status == StatusCode::TOO_MANY_REQUESTS {
            CallScope::note_throttling();
        }
        if matches!(status, StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE) {
            self.withdraw();
        }
    }
}
