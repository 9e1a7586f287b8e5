//! Keeps the cluster time correct on this member.
//!
//! Cluster time is the median of the voters' clocks. It timestamps writes and decides what has expired,
//! so a single wrong clock affects neither, even on the leader.
//!
//! Each member samples the clocks every 10 s, and before its first write or linearizable read. If half of them disagree
//! with the other half, it advances its previous cluster time with its monotonic clock. After a restart, it begins with
//! its own clock.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use crate::db::{self, AsInternal, ClockDifference, ClockOffset, Consistency, ResponseTimeout};
use crate::membership::observation::fan_out;
use crate::membership::observation::liveness::Liveness;
use crate::membership::tables::members::{self, MemberRow};
use crate::supervisor::{Attempt, Period, Periodic, Schedule, Task};

/// How often a member compares its clock with those of the voters.
const INTERVAL: Duration = Duration::from_secs(10);

impl Liveness {
    /// Compares the clocks of the voters, and corrects the time of the cluster on this member. Returns whether
    /// the comparison is complete.
    async fn sync_time(&self) -> Result<bool, db::Error> {
        let db::Status { voters, leader, .. } = self.system_db.status();
        let mut rows = self.system_db.read(Consistency::Local, members::all).await?;
        rows.retain(|row| voters.contains(&row.id));
        let clock = async |row: &MemberRow| self.local.probe(row, ResponseTimeout::LIVENESS).await.ok()?.clock;
        let offsets = fan_out::each(&rows, clock).await;
        let ahead_ms = ClockOffset::of_cluster(&offsets, voters.len());
        // With a leader and the voters' rows, another attempt would have the same result.
        let is_compared = ahead_ms.is_some() || leader.is_some() && 2 * rows.len() > voters.len();
        let changed_ms = if is_compared { self.system_db.internal().correct_time(ahead_ms) } else { 0 };
        if ClockDifference::between(changed_ms, 0).is_some() {
            tracing::warn!(changed_ms, "this machine's clock was wrong or was adjusted; using the cluster time");
            self.time_changed.notify_one();
        }
        Ok(is_compared)
    }
}

/// Keeps this member's estimate of cluster time correct.
pub(crate) async fn correct_clock_skew(liveness: Arc<Liveness>, task: Arc<Task>) {
    let status = liveness.system_db.status_watch();
    let applied = liveness.system_db.applied_index_watch();
    task.repeat(TimeSync { liveness, status, applied, is_compared: false }).await;
}

struct TimeSync {
    liveness: Arc<Liveness>,
    status: watch::Receiver<db::Status>,
    applied: watch::Receiver<u64>,
    /// Whether any comparison has been complete.
    is_compared: bool,
}

impl Periodic for TimeSync {
    const SCHEDULE: Schedule = Schedule::ESSENTIAL;

    fn period(&self) -> Period {
        Period::Aligned(INTERVAL)
    }

    /// Compares again when the voters become known or the leader changes, because the leader timestamps entries.
    async fn triggered(&mut self) -> bool {
        // A joiner learns of the voters before it has their rows.
        tokio::select! {
            changed = self.status.changed() => changed.is_ok(),
            changed = self.applied.changed(), if !self.is_compared => changed.is_ok(),
        }
    }

    async fn run(&mut self) -> Attempt {
        self.liveness.sync_time().await.map(|is_compared| self.is_compared |= is_compared).into()
    }
}
