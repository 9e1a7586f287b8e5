//! The leader periodically compares all replicas, and has those rebuilt that differ from the majority.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, MissedTickBehavior};

use crate::cluster::local::LocalMember;
use crate::cluster::operations::upgrade::Upgrades;
use crate::db::methods::*;
use crate::db::{self, Verdict, Verification};
use crate::tasks::Tasks;

/// The longest time from a start to the first comparison, so that a daemon that restarts every day compares too.
const VERIFY_FIRST: Duration = Duration::from_secs(600);

/// Compares the members once per `interval` while this member leads, until the tasks are stopped.
pub(crate) async fn keep_verified(local: Arc<LocalMember>, upgrades: Arc<Upgrades>, interval: Duration, tasks: Tasks) {
    let mut times = tokio::time::interval_at(Instant::now() + interval.min(VERIFY_FIRST), interval);
    times.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            () = tasks.stopping() => return,
            _ = times.tick() => {}
        }
        if !local.system_db.status().is_leader() {
            continue;
        }
        match db::periodic(verify(&local, &upgrades)).await {
            Ok(found) if found.members.iter().all(|(_, _, verdict)| *verdict == Verdict::Same) => {
                tracing::info!(index = found.index, "all members hold the same data");
            }
            Ok(found) => {
                tracing::warn!(index = found.index, members = ?found.members, "members differ or could not be compared")
            }
            Err(e) => tracing::warn!(error = %e, "cannot compare the members"),
        }
    }
}

/// Compares the data of all members, and has those rebuilt that differ from the majority.
pub async fn verify(local: &LocalMember, upgrades: &Upgrades) -> Result<Verification, db::Error> {
    let mut verification = local.system_db.verify().await?;
    if upgrades.applies_differently().await? {
        verification
            .excuse("members may differ until the upgrade is complete, because their versions of SQLite differ");
    }
    local.system_db.condemn(&verification).await;
    Ok(verification)
}
