//! Retries requests as a correct client does, and fails a test whose daemons reject one without a reason.
//!
//! A 429 or 503 is an outage. Only an injected fault, a wait that the test has declared, or an election explains it.
//! A timeout is retried without one, because a busy machine causes it.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::{Duration, Instant};

use microcluster_client::{Address, Error};

use crate::report::report;
use crate::{DEADLINE, Daemon};

const BACKOFF_MIN: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_secs(1);
/// How long a fault or an election still explains an outage after it is over.
const RECOVERY_MAX: Duration = Duration::from_secs(10);
/// The Raft term of a cluster that has had no election since its bootstrap.
const FIRST_TERM: u64 = 1;

/// Whether the daemon has rejected a request for now, without any effect. Every request may then be repeated.
pub(crate) fn is_rejected_for_now(error: &Error) -> bool {
    matches!(error.code(), Some(429 | 503))
}

/// Like [`is_rejected_for_now`], or the request has timed out and may have had its effect.
pub(crate) fn is_transient(error: &Error) -> bool {
    is_rejected_for_now(error) || matches!(error, Error::Status { code: 504, .. } | Error::Timeout { .. })
}

/// The possible causes of an outage in one test, which all of its daemons share.
#[derive(Clone, Debug)]
pub(crate) struct Outages(Arc<Mutex<Causes>>);

#[derive(Debug, Default)]
struct Causes {
    /// The daemons that the test has stopped, killed or suspended.
    down: BTreeSet<Address>,
    /// Whether the test injects faults whose end the harness cannot see.
    has_lasting_faults: bool,
    has_declared_wait: bool,
    fault_ended_at: Option<Instant>,
    /// The newest term after the first that a retry has seen, and when.
    election: Option<(u64, Instant)>,
    retries: usize,
}

impl Outages {
    /// The value that the other daemons of this thread's test have, or a new one.
    pub fn of_this_test() -> Outages {
        thread_local!(static CURRENT: RefCell<Weak<Mutex<Causes>>> = RefCell::default());
        CURRENT.with_borrow_mut(|current| {
            let causes = current.upgrade().unwrap_or_default();
            *current = Arc::downgrade(&causes);
            Outages(causes)
        })
    }

    pub fn begin_fault(&self, daemon: Address) {
        self.lock().down.insert(daemon);
    }

    pub fn end_fault(&self, daemon: Address) {
        let mut causes = self.lock();
        if causes.down.remove(&daemon) {
            causes.fault_ended_at = Some(Instant::now());
        }
    }

    pub fn begin_lasting_faults(&self) {
        self.lock().has_lasting_faults = true;
    }

    /// The cause of an outage of a request that was sent at that time, and after which the daemon had that term.
    fn cause(&self, sent_at: Instant, term: u64) -> Option<&'static str> {
        let mut causes = self.lock();
        if term > causes.election.map_or(FIRST_TERM, |(term, _)| term) {
            causes.election = Some((term, Instant::now()));
        }
        let is_recent = |at: Instant| sent_at < at + RECOVERY_MAX;
        if causes.has_lasting_faults || !causes.down.is_empty() || causes.fault_ended_at.is_some_and(is_recent) {
            Some("fault")
        } else if causes.has_declared_wait {
            Some("wait")
        } else {
            causes.election.is_some_and(|(_, at)| is_recent(at)).then_some("election")
        }
    }

    fn lock(&self) -> MutexGuard<'_, Causes> {
        self.0.lock().unwrap()
    }
}

impl Daemon {
    /// Declares that the daemons of this test may reject requests from now on, for example during a restore.
    pub fn expect_waits(&self) {
        self.outages.lock().has_declared_wait = true;
    }

    /// How many requests to the daemons of this test the harness has had to retry.
    #[must_use]
    pub fn retries(&self) -> usize {
        self.outages.lock().retries
    }

    /// Sends `first`. If it fails with an error that `may_retry` accepts, repeats `again` while it does, for up to
    /// [`DEADLINE`].
    ///
    /// # Panics
    /// When the daemon has rejected `first` without a cause.
    pub(crate) async fn retried<T, F: Future<Output = Result<T, Error>>>(
        &self,
        may_retry: fn(&Error) -> bool,
        first: impl Future<Output = Result<T, Error>>,
        again: impl Fn() -> F,
    ) -> Result<T, Error> {
        let (sent_at, mut backoff) = (Instant::now(), BACKOFF_MIN);
        let error = match first.await {
            Err(error) if may_retry(&error) => error,
            result => return result,
        };
        self.outages.lock().retries += 1;
        let failed_at = Instant::now();
        let result = loop {
            tokio::time::sleep(backoff).await;
            match again().await {
                Err(error) if may_retry(&error) && failed_at.elapsed() < DEADLINE => {}
                result => break result,
            }
            backoff = BACKOFF_MAX.min(backoff * 2);
        };
        let term = self.status().await.map_or(0, |status| status.database.term);
        let cause = if is_rejected_for_now(&error) { self.outages.cause(sent_at, term) } else { Some("other") };
        let Some(cause) = cause else {
            panic!(
                "{} rejected a request without an injected fault or an election: {error}\nIf that is right, call \
                 `Daemon::expect_waits` first.",
                self.name()
            );
        };
        report("RETRIED_REQUESTS", cause, &format!("{:?}", error.to_string()));
        result
    }
}
