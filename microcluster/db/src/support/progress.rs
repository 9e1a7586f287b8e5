//! Tracks work whose duration grows with the database. Such work has no deadline: it counts its bytes in a [`Step`],
//! and a caller waits for it [while that count changes](unless_stalled).

use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

/// How often progress is sampled or sent.
pub(crate) const INTERVAL: Duration = Duration::from_secs(1);
/// How long a notice is listed. Longer than the backoff between two attempts to send a snapshot.
const NOTICE_LIFETIME: Duration = Duration::from_secs(30);

/// The state of a step. Part of the peer protocol.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// Completes "The member is …".
    pub action: String,
    pub done_bytes: u64,
    /// An estimate; 0 if there is none.
    pub total_bytes: u64,
    /// Why the last attempt has failed.
    pub error: Option<String>,
}

/// The running steps of one member.
#[derive(Default)]
pub struct Steps {
    running: Mutex<Vec<Weak<Mutex<Progress>>>>,
    notice: Mutex<Option<(Instant, Progress)>>,
}

/// A running step. Dropping it cancels the work that holds its [`Meter`].
#[derive(Debug)]
pub struct Step(Arc<Mutex<Progress>>);

/// The handle through which work reports to its step. The default has no step, and never fails.
#[derive(Clone, Default)]
pub struct Meter(Option<Weak<Mutex<Progress>>>);

/// Runs `work`, or returns `None` once `sample` has returned the same count for `limit`.
pub async fn unless_stalled<T, F: Future<Output = u64>>(
    limit: Duration,
    sample: impl Fn() -> F,
    work: impl Future<Output = T>,
) -> Option<T> {
    let stalled = async move {
        let (mut last, mut changed_at) = (0, Instant::now());
        while changed_at.elapsed() < limit {
            tokio::time::sleep(INTERVAL).await;
            let count = sample().await;
            if count != last {
                (last, changed_at) = (count, Instant::now());
            }
        }
    };
    tokio::select! {
        biased;
        done = work => Some(done),
        () = stalled => None,
    }
}

/// A count for [`unless_stalled`].
pub fn done_bytes(steps: &[Progress]) -> u64 {
    steps.iter().map(|step| step.done_bytes).sum()
}

impl Progress {
    pub fn new(action: &str, total_bytes: u64) -> Progress {
        Progress { action: action.to_owned(), done_bytes: 0, total_bytes, error: None }
    }
}

impl Steps {
    /// Lists a step until it is dropped.
    pub fn start(&self, action: &str, total_bytes: u64) -> Step {
        let (step, mut running) = (Step::unlisted(action, total_bytes), self.running.lock());
        running.retain(|step| step.strong_count() > 0);
        running.push(Arc::downgrade(&step.0));
        step
    }

    /// Lists for a while why a transfer to this member has not started.
    pub fn set_notice(&self, notice: Option<Progress>) {
        *self.notice.lock() = notice.map(|notice| (Instant::now(), notice));
    }

    pub fn list(&self) -> Vec<Progress> {
        let notice = self.notice.lock().clone().filter(|(set_at, _)| set_at.elapsed() < NOTICE_LIFETIME);
        let running = self.running.lock();
        let running = running.iter().filter_map(Weak::upgrade).map(|step| step.lock().clone());
        running.chain(notice.map(|(_, notice)| notice)).collect()
    }
}

impl Step {
    pub fn unlisted(action: &str, total_bytes: u64) -> Step {
        Step(Arc::new(Mutex::new(Progress::new(action, total_bytes))))
    }

    pub fn meter(&self) -> Meter {
        Meter(Some(Arc::downgrade(&self.0)))
    }

    pub fn progress(&self) -> Progress {
        self.0.lock().clone()
    }

    pub fn advance(&self, bytes: u64) {
        self.0.lock().done_bytes += bytes;
    }
}

impl Meter {
    /// Counts bytes, and fails if the step was dropped.
    pub fn advance(&self, bytes: u64) -> io::Result<()> {
        let Some(step) = &self.0 else { return Ok(()) };
        Step(step.upgrade().ok_or_else(|| io::Error::other("the caller no longer waits"))?).advance(bytes);
        Ok(())
    }
}
