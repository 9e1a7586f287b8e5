//! Keeps a member running while it lacks the disk space or memory for a committed entry.
//!
//! openraft stops at the first error of the state machine, and a committed entry cannot be skipped. So the state
//! machine repeats the step until it succeeds, and publishes what it needs meanwhile.
//!
//! The member first rolls back, truncates its write-ahead log, and deletes the tables kept for `restore --undo`. It
//! retries with a backoff of up to 30 s, and immediately when disk space is freed. Each attempt may fill the disk for a
//! moment. Meanwhile it rejects writes and linearizable reads, with 507 for disk space and otherwise with 503. It
//! transfers leadership, and lets the others go first in elections. `/readyz` fails, but `/core/1.0/ready` passes.

use std::error::Error as StdError;
use std::path::Path;
use std::time::Duration;
use std::{fmt, io};

use microcluster_client::Backoff;
use rusqlite::ffi;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::corruption::{Corruption, means_corruption};
use super::free_space::free_bytes;
use crate::entry::Error;
use crate::state::error::Panicked;
use crate::support::disk_health::{DiskHealth, is_transient};

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(2), Duration::from_secs(30));
/// A fault that is over within this many attempts is not reported.
const QUIET_ATTEMPTS: u32 = 3;
/// How often a waiting member checks whether disk space was freed.
const SPACE_INTERVAL: Duration = Duration::from_millis(250);
/// Smaller changes of the free disk space do not justify an attempt.
const SPACE_STEP_BYTES: u64 = 4 << 20;

/// What a failed step needs in order to succeed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum Need {
    DiskSpace,
    Memory,
    /// The end of an I/O error, or of any other failure that leaves the state intact.
    EndOfFault,
    /// A binary that can apply an inherited entry. No retry helps, so [`Need::of`] never returns this.
    OtherRelease,
}

/// Why this member applies no entries at the moment.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct Shortage {
    pub need: Need,
    /// The free disk space after the rollback, if it is known.
    free_bytes: Option<u64>,
    cause: String,
}

impl Need {
    /// `None` if no retry can help, as with a file that is corrupt or of another version.
    pub fn of(error: &(dyn StdError + 'static)) -> Option<Need> {
        if means_corruption(error) {
            return None;
        }
        std::iter::successors(Some(error), |error| (*error).source()).find_map(|error| {
            if let Some(error) = error.downcast_ref::<rusqlite::Error>() {
                return Some(match error.sqlite_extended_error_code() {
                    Some(ffi::SQLITE_FULL | ffi::SQLITE_IOERR_SHMSIZE) => Need::DiskSpace,
                    Some(ffi::SQLITE_NOMEM | ffi::SQLITE_IOERR_NOMEM) => Need::Memory,
                    _ => Need::EndOfFault,
                });
            }
            let of_file = error.downcast_ref::<io::Error>();
            match of_file.map(io::Error::kind) {
                Some(io::ErrorKind::StorageFull) => Some(Need::DiskSpace),
                Some(io::ErrorKind::QuotaExceeded) => Some(Need::EndOfFault),
                Some(io::ErrorKind::OutOfMemory) => Some(Need::Memory),
                _ => (of_file.is_some_and(is_transient) || error.is::<Panicked>()).then_some(Need::EndOfFault),
            }
        })
    }
}

impl Shortage {
    pub(crate) fn of_release(cause: String) -> Shortage {
        Shortage { need: Need::OtherRelease, free_bytes: None, cause }
    }

    /// The error for a request that needs this member to apply entries.
    pub fn rejection(&self) -> Error {
        match self.need {
            Need::DiskSpace => Error::NoRoom { message: format!("this member cannot apply a committed write: {self}") },
            Need::Memory | Need::EndOfFault | Need::OtherRelease => {
                Error::Busy { detail: "this member cannot apply a committed write (`microctl status` says why)" }
            }
        }
    }
}

impl fmt::Display for Shortage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.need, self.free_bytes) {
            (Need::DiskSpace, Some(free)) => {
                write!(f, "it needs more disk space than the {} MiB that are free; free some space", free >> 20)?;
                f.write_str(", or enlarge the disk")
            }
            (Need::DiskSpace, None) => f.write_str("it needs more disk space; free some space, or enlarge the disk"),
            (Need::Memory, _) => f.write_str("it needs more memory; free some, or raise the daemon's memory limit"),
            (Need::EndOfFault, _) => write!(f, "{}; check its disk and its log", self.cause),
            (Need::OtherRelease, _) => f.write_str(&self.cause),
        }
    }
}

/// Repeats the steps of a member's state machine.
pub(crate) struct Retry<'a> {
    /// The folder of the state.
    pub dir: &'a Path,
    pub shortage: &'a watch::Sender<Option<Shortage>>,
    pub disk: &'a DiskHealth,
    pub corruption: &'a Corruption,
    pub cancelled: &'a CancellationToken,
}

impl Retry<'_> {
    /// Runs `step` until it succeeds, fails permanently, a sync has failed, or the database shuts down.
    pub async fn run<T, E, F>(&self, mut step: impl FnMut() -> F) -> Result<T, E>
    where
        E: StdError + 'static,
        F: Future<Output = Result<T, E>>,
    {
        let (mut backoff, mut failures) = (BACKOFF, 0_u32);
        loop {
            let started = Instant::now();
            let result = step().await;
            let need =
                result.as_ref().err().and_then(|error| self.need_of(error)).filter(|_| self.disk.check().is_ok());
            let (Err(error), Some(need)) = (&result, need) else {
                if failures > QUIET_ATTEMPTS && self.shortage.send_replace(None).is_some() && result.is_ok() {
                    tracing::info!(failures, "this member applies committed writes again");
                }
                return result;
            };
            let cause = self.corruption.of_state().unwrap_or_else(|| self.disk.explain(error));
            let shortage = Shortage { need, free_bytes: free_bytes(self.dir).ok(), cause };
            failures = failures.saturating_add(1);
            let mut pause = backoff.next_delay();
            if failures > QUIET_ATTEMPTS && !self.cancelled.is_cancelled() {
                // An attempt takes all free space or memory, so it gets at most half of the time.
                pause = pause.max(started.elapsed());
                self.publish(&shortage);
            } else {
                tracing::debug!(error = shortage.cause, "a step of the state machine failed, and is repeated");
            }
            let Err(error) = result else { return result };
            tokio::select! {
                biased;
                () = self.cancelled.cancelled() => return Err(error),
                () = tokio::time::sleep(pause) => {}
                () = self.space_is_freed(shortage.free_bytes), if need == Need::DiskSpace => {}
            }
        }
    }

    /// A corrupt member waits too. Raft would stop otherwise, and the others may need its vote to rebuild it.
    fn need_of(&self, error: &(dyn StdError + 'static)) -> Option<Need> {
        Need::of(error).or((means_corruption(error) && self.corruption.is_known()).then_some(Need::EndOfFault))
    }

    fn publish(&self, shortage: &Shortage) {
        if self.shortage.send_replace(Some(shortage.clone())).is_none_or(|before| before.need != shortage.need) {
            tracing::error!(
                error = shortage.cause,
                "this member cannot apply a committed write, and keeps trying: {shortage}"
            );
        }
    }

    async fn space_is_freed(&self, before: Option<u64>) {
        loop {
            tokio::time::sleep(SPACE_INTERVAL).await;
            // If the free space is unknown, the backoff alone decides.
            if let (Some(before), Ok(now)) = (before, free_bytes(self.dir))
                && now.saturating_sub(before) >= SPACE_STEP_BYTES
            {
                return;
            }
        }
    }
}
