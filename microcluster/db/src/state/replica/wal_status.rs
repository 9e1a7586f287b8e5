//! The tasks that hold SQLite's write-ahead log (WAL), and whether it is too large. `wal::limit` enforces the limit.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::state::activity::Activity;

/// A read that has run for this long is not waited for.
pub(crate) const SLOW_READ: Duration = Duration::from_millis(150);
/// How long new slow reads wait for a reset.
pub(crate) const READS_HELD_MAX: Duration = Duration::from_secs(5);
/// A WAL that is reset within this time is not reported.
const REPORT_AFTER: Duration = Duration::from_secs(2);

/// What the rest of the database knows of the WAL.
#[derive(Default)]
pub struct Wal {
    pub(in crate::state) holders: Arc<Mutex<Vec<Holder>>>,
    /// Set from half the limit on.
    pub(in crate::state) oversize: watch::Sender<Option<Oversize>>,
}

/// A task that reads all of the database from one state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Holder {
    /// For a backup, or a snapshot for another member.
    Copy,
    Verification,
    Vacuum,
    /// A dump or a streamed result. Unlike the others, it runs at its client's pace, and can be stopped.
    Stream,
}

/// Keeps a [`Holder`] registered until it is dropped.
pub struct Hold(Arc<Mutex<Vec<Holder>>>, Holder);

#[derive(Clone, Debug)]
pub(in crate::state) struct Oversize {
    pub since: Instant,
    pub bytes: u64,
    pub limit: u64,
    pub reads_held_until: Option<Instant>,
    /// Why the last checkpoint has failed.
    pub failure: Option<String>,
}

impl Wal {
    pub fn hold(&self, holder: Holder) -> Hold {
        self.holders.lock().push(holder);
        Hold(Arc::clone(&self.holders), holder)
    }

    /// Whether a slow read should call [`Wal::admit_slow_read`] first.
    pub fn holds_reads(&self) -> bool {
        self.reads_held_until().is_some_and(|until| Instant::now() < until)
    }

    /// Waits for the reset of the WAL, if one is under way, for at most [`READS_HELD_MAX`].
    pub async fn admit_slow_read(&self) {
        if let Some(until) = self.reads_held_until() {
            let mut oversize = self.oversize.subscribe();
            let is_reset =
                |oversize: &Option<Oversize>| oversize.as_ref().is_none_or(|it| it.reads_held_until.is_none());
            // The read starts in either case.
            drop(tokio::time::timeout_at(until, oversize.wait_for(is_reset)).await);
        }
    }

    /// Returns once the WAL has to be reset.
    pub async fn oversized(&self) {
        // The sender lives as long as `self`.
        drop(self.oversize.subscribe().wait_for(Option::is_some).await);
    }

    /// The size of the WAL and what holds it, if that needs attention. Viewers see this, so it has no SQL.
    pub fn report(&self, activity: &Activity) -> Option<String> {
        let oversize = self.oversize.borrow().clone().filter(|oversize| oversize.since.elapsed() >= REPORT_AFTER)?;
        let (holders, read) = (self.holders.lock().clone(), activity.oldest_read(SLOW_READ));
        let copy = holders.iter().find_map(|holder| match holder {
            Holder::Copy => Some("a backup, or a snapshot for another member,"),
            Holder::Verification => Some("a comparison of the replicas"),
            Holder::Vacuum => Some("a vacuum"),
            Holder::Stream => None,
        });
        let is_over = oversize.bytes > oversize.limit;
        let cause = match (oversize.failure, copy, read) {
            (Some(failure), ..) => format!("a checkpoint has failed: {failure}"),
            (None, Some(copy), _) if is_over => format!("{copy} holds it; wait for that to finish"),
            (None, None, Some((id, elapsed))) => format!(
                "{} has held it for {} s; see microctl sql --running, or run: microctl sql --cancel {id:08x}",
                if holders.is_empty() { "a read" } else { "a dump or a read" },
                elapsed.as_secs()
            ),
            (None, None, None) if is_over => "a checkpoint, or a process that has the file open, holds it".to_owned(),
            _ => return None,
        };
        Some(format!("{} MiB, with a limit of {} MiB; {cause}", oversize.bytes >> 20, oversize.limit >> 20))
    }

    fn reads_held_until(&self) -> Option<Instant> {
        self.oversize.borrow().as_ref()?.reads_held_until
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        let mut holders = self.0.lock();
        if let Some(at) = holders.iter().position(|holder| *holder == self.1) {
            holders.swap_remove(at);
        }
    }
}
