//! How well a member keeps up with the log. Leader placement, roles, errors, the log and `status` all use this measure.

use std::fmt;
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout_at};

use super::Report;
use crate::entry::Error;
use crate::raft::{Consensus, SYNC_MAX};
use crate::state::{Condition, Fact};

/// A member lags once a committed entry has waited for this long to be applied.
const LAG_MIN: Duration = Duration::from_secs(1);
/// Requests stop waiting for a disk that has made no progress for this long. The member is unready by then.
const HUNG_AFTER: Duration = Duration::from_millis(1_500);

/// Why a member does not keep up.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Lag {
    /// It is applying one long write, and makes progress.
    LongWrite,
    /// It has yet to receive or apply this many committed entries.
    CatchingUp(u64),
    /// Each write waits for this long.
    SlowDisk(Duration),
    /// A write has made no progress for this long.
    Stalled(Duration),
}

/// Measures how long the leader's commits wait on this member.
#[derive(Default)]
pub(crate) struct CommitDelay(Mutex<Commits>);

#[derive(Default)]
struct Commits {
    latest: u64,
    /// The commit that is being timed, and when this member learnt of it.
    timed: Option<(u64, Instant)>,
    /// How long the one before it took, unless this member has caught up since.
    last_delay: Duration,
}

impl Lag {
    /// The error of a request that has timed out waiting for this member.
    pub(crate) fn error(self) -> Error {
        let detail = match self {
            Lag::LongWrite => "this member is applying a long write",
            Lag::CatchingUp(_) => "this member is catching up with earlier writes; another member may be faster",
            Lag::SlowDisk(_) | Lag::Stalled(_) => "this member has a slow disk; another member may be faster",
        };
        Error::Busy { detail }
    }
}

/// Continues a sentence that starts with the member.
impl fmt::Display for Lag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Lag::LongWrite => write!(f, "is busy applying a long write"),
            Lag::CatchingUp(entries) => write!(f, "is catching up, and is {entries} log entries behind"),
            Lag::SlowDisk(wait) => write!(f, "has a slow disk, on which a write waits for {} ms", wait.as_millis()),
            Lag::Stalled(wait) => write!(f, "has a slow disk, on which a write has waited for {} s", wait.as_secs()),
        }
    }
}

impl CommitDelay {
    /// Notes the commit index in a message from the leader.
    pub fn note(&self, committed: u64, applied: u64, now: Instant) {
        let mut commits = self.0.lock();
        if applied >= commits.latest {
            *commits = Commits::default();
        } else if let Some((_, since)) = commits.timed.take_if(|(index, _)| *index <= applied) {
            commits.last_delay = now - since;
        }
        commits.latest = commits.latest.max(committed);
        commits.timed = commits.timed.or(Some((commits.latest, now)));
    }

    /// By how many entries and how much time this member is behind.
    fn behind(&self, applied: u64) -> (u64, Duration) {
        let commits = self.0.lock();
        match commits.timed.filter(|_| applied < commits.latest) {
            Some((_, since)) => (commits.latest - applied, since.elapsed().max(commits.last_delay)),
            None => (0, Duration::ZERO),
        }
    }
}

impl Consensus {
    /// Why this member does not keep up with the log.
    pub fn lag(&self) -> Option<Lag> {
        self.lag_and_delay().0
    }

    /// The same, and how long it takes to store or apply an entry at present.
    pub(super) fn lag_and_delay(&self) -> (Option<Lag>, Duration) {
        let (log, writer) = (self.log.pace().read(), self.shared.pace.read());
        let (applied_index, committed) = (*self.shared.applied.borrow(), self.log.committed());
        let (entries, behind) = self.commit_delay.behind(applied_index);
        // A job of the log is one small write. One of the writer thread may read gigabytes from a cold disk.
        let (latency, stalled) = (log.latency.max(writer.latency), log.wait.max(writer.stalled));
        let lag = if stalled >= SYNC_MAX {
            Some(Lag::Stalled(stalled))
        } else if log.is_slow || writer.is_slow {
            Some(Lag::SlowDisk(latency))
        } else if writer.busy >= LAG_MIN && applied_index < committed {
            Some(Lag::LongWrite)
        } else {
            (behind >= LAG_MIN).then_some(Lag::CatchingUp(entries))
        };
        // A shortage has its own report.
        (lag.filter(|_| !self.shared.has_shortage()), latency.max(behind))
    }

    /// Everything that the database knows to be wrong with this member.
    pub fn condition(&self) -> Condition {
        let lag = self.lag();
        let condition = self.elections.condition().with(Fact::Slow, lag.map(|lag| lag.to_string()));
        condition.with_flag(Fact::Stalled, matches!(lag, Some(Lag::Stalled(_))))
    }

    /// Fails if this member's disk hangs while the cluster continues without it, so that its clients can move.
    pub fn check_disk_responds(&self) -> Result<(), Error> {
        let stalled = self.log.pace().read().wait.max(self.shared.pace.read().stalled);
        let applied = *self.shared.applied.borrow();
        let is_ahead = |report: Report| report.lag.is_none() && report.applied_index > applied;
        let is_hung =
            stalled >= HUNG_AFTER && self.watched_peers().into_values().filter_map(|peer| peer.report).any(is_ahead);
        if is_hung { Err(Lag::Stalled(stalled).error()) } else { Ok(()) }
    }

    /// Whether another voter is applying a long write. It accepts a limited number of entries meanwhile.
    pub fn awaits_long_write(&self) -> bool {
        self.watched_peers()
            .into_values()
            .filter_map(|peer| peer.report)
            .any(|report| report.lag == Some(Lag::LongWrite))
    }

    /// Waits until this member has applied `index`. A long write suspends the `deadline`, by at most `extension`.
    pub async fn applied(&self, index: u64, mut deadline: Instant, extension: Duration) -> Result<(), Error> {
        if *self.shared.applied.borrow() >= index {
            return Ok(());
        }
        let (mut applied, latest) = (self.shared.applied.subscribe(), deadline + extension);
        loop {
            let check_at = deadline.min(Instant::now() + LAG_MIN);
            if let Ok(reached) = timeout_at(check_at, applied.wait_for(|applied| *applied >= index)).await {
                return reached.map(drop).map_err(|_| Error::ShuttingDown);
            }
            self.check_disk_responds()?;
            let lag = self.lag();
            if lag == Some(Lag::LongWrite) {
                deadline = latest.min(deadline + LAG_MIN);
            }
            if Instant::now() >= deadline {
                let status = self.status();
                let is_behind = status.has_quorum && lag.is_some() || status.last_log_index > *applied.borrow();
                let detail = format!("this member did not receive the log up to {index} in time");
                return Err(match is_behind {
                    true => lag.unwrap_or(Lag::CatchingUp(0)).error(),
                    false => Error::NoQuorum { detail },
                });
            }
        }
    }
}
