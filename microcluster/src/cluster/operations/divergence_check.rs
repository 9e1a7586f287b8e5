//! The leader periodically compares all replicas, and triggers a rebuild of those that differ from the majority.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, MissedTickBehavior};

use crate::cluster::local::LocalMember;
use crate::cluster::operations::upgrade::Upgrades;
use crate::db::{self, AsInternal, Comparison, Verdict};
use crate::supervisor::Task;

/// The maximum delay from startup to the first comparison, so that it also runs on a daemon that restarts daily.
const VERIFY_FIRST: Duration = Duration::from_secs(600);

/// Compares the members once per `interval` while this member leads, until the tasks are stopped.
pub(crate) async fn detect_divergence(
    local: Arc<LocalMember>,
    upgrades: Arc<Upgrades>,
    interval: Duration,
    task: Arc<Task>,
) {
    let mut times = tokio::time::interval_at(Instant::now() + interval.min(VERIFY_FIRST), interval);
    times.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        times.tick().await;
        if !local.system_db.status().is_leader() {
            continue;
        }
        match db::periodic(verify(&local, &upgrades)).await.map(|found| found.verification) {
            Ok(found) if found.members.iter().all(|(_, _, verdict)| *verdict == Verdict::Same) => {
                tracing::info!(index = found.index, "all members hold the same data");
            }
            Ok(found) => {
                tracing::warn!(index = found.index, members = ?found.members, "members differ or could not be compared")
            }
            Err(e) => task.warn(&format!("cannot compare the members: {e}")),
        }
    }
}

/// Checks and compares the data of all members, and triggers a rebuild of those that are corrupt or differ from the
/// majority.
pub async fn verify(local: &LocalMember, upgrades: &Upgrades) -> Result<Comparison, db::Error> {
    let was_upgrading = upgrades.applies_differently().await?;
    let mut comparison = local.system_db.internal().compare(!was_upgrading).await?;
    if was_upgrading || upgrades.applies_differently().await? {
        let reason = "members may differ until the upgrade is complete, because their versions of SQLite differ";
        comparison.verification.internal_mut().excuse(reason);
    }
    if let Some(findings) = comparison.warnings.get(&local.id) {
        tracing::warn!(findings, "SQLite's integrity check has findings that ordinary SQL can cause");
    }
    local.system_db.internal().condemn(&comparison.verification).await;
    Ok(comparison)
}
