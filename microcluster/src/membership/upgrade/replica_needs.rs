//! What a route or a task can need of a node's replica, and the two functions that ask and wait for it.

use std::time::{Duration, Instant};

use microcluster_client::Name;

use super::{Standing, Upgrades, WaitsForUpgrade};
use crate::db::{AsInternal, Level};

/// The delay before a starting member tries again to catch up with its leader.
const CONFIRM_PAUSE: Duration = Duration::from_millis(50);
/// How long the member that completes an upgrade waits for the updates before its application starts without them.
const UPDATES_TIMEOUT: Duration = Duration::from_secs(10);
/// How often a wait for the conversion reads the level without a change, because a read can fail.
const FLOOR_CHECK_INTERVAL: Duration = Duration::from_secs(1);
const WITHDRAWAL_INTERVAL: Duration = Duration::from_millis(100);

/// How far a node's replica must be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Replica {
    /// It may have the tables of any release.
    Open,
    /// It has the system tables of the version floor, but the member may wait for an upgrade.
    Converted,
    /// It is `Serving`, or `Converted` with a failing upgrade, whose cause a request can fix.
    Repairable,
    /// It has the schema that the application needs.
    Serving,
    /// It is `Serving`, and the cluster has a quorum.
    Connected,
    /// It is `Connected`, and the cluster has all versions of this member.
    Upgraded,
    /// It is `Connected`, and has caught up with the leader. Only a wait asks the leader.
    CaughtUp,
    /// It is `CaughtUp`, and a wait also lasts while it rejects reads because its data has diverged.
    Readable,
}

impl Upgrades {
    /// The error says what the upgrade of the cluster waits for.
    pub fn check(&self, replica: Replica) -> Result<(), WaitsForUpgrade> {
        let obstacle = || self.standing.borrow().obstacle();
        let serves = || self.standing.borrow().serves();
        let is_converted = || self.system_db.internal().has_version(Level::FLOOR);
        let has_quorum = || self.system_db.status_watch().borrow().has_quorum;
        let is_met = match replica {
            Replica::Open => true,
            Replica::Converted => is_converted(),
            Replica::Repairable => (serves() || obstacle().error.is_some()) && is_converted(),
            Replica::Serving => serves(),
            Replica::Connected | Replica::CaughtUp | Replica::Readable => serves() && has_quorum(),
            Replica::Upgraded => has_quorum() && *self.standing.borrow() == Standing::Current,
        };
        if is_met { Ok(()) } else { Err(obstacle()) }
    }

    /// Never returns if the database closes first. The member's stop cancels the wait.
    pub async fn wait_for(&self, replica: Replica) {
        if matches!(replica, Replica::Converted | Replica::Repairable) {
            // One waiter polls for all, because each attempt reads the database.
            self.converted.get_or_init(|| self.poll_conversion()).await;
        }
        let (mut standing, mut status) = (self.standing.subscribe(), self.system_db.status_watch());
        let mut since = None;
        loop {
            while self.check(replica).is_err() {
                tokio::select! {
                    // This cannot fail, because `self` owns the sender.
                    _ = standing.changed() => {}
                    Ok(()) = status.changed() => {}
                }
            }
            if !matches!(replica, Replica::CaughtUp | Replica::Readable) {
                return;
            }
            let is_patient = since.get_or_insert_with(Instant::now).elapsed() < UPDATES_TIMEOUT;
            // Boxed, because it would make the future of every other wait larger.
            if Box::pin(self.serves_after_catching_up(is_patient)).await {
                break;
            }
            tokio::time::sleep(CONFIRM_PAUSE).await;
        }
        self.system_db.internal().clock_compared().await;
        while replica == Replica::Readable && self.system_db.internal().divergence().is_withdrawn() {
            tokio::time::sleep(WITHDRAWAL_INTERVAL).await;
        }
    }

    async fn poll_conversion(&self) {
        let mut applied = self.system_db.applied_index_watch();
        while self.check(Replica::Converted).is_err() {
            if let Ok(Err(_)) = tokio::time::timeout(FLOOR_CHECK_INTERVAL, applied.changed()).await {
                std::future::pending::<()>().await;
            }
        }
    }

    /// The cluster may have been upgraded while this member was down. A patient member that completes an upgrade also
    /// waits for the updates, so that a script finds them when that member is ready.
    async fn serves_after_catching_up(&self, is_patient: bool) -> bool {
        if !self.system_db.status().is_leader() && self.system_db.linearize().await.is_err() {
            return false;
        }
        let is_last = |members: &[Name]| members.iter().all(|member| *member == self.local.name);
        match self.refresh().await {
            Ok(Standing::Ahead(waits)) if is_patient && waits.error.is_none() && is_last(&waits.members) => false,
            Ok(standing) => standing.serves() && !(is_patient && self.has_to_declare()),
            Err(_) => false,
        }
    }
}

impl Standing {
    /// Why the member does not serve. It is empty if the member only waits for the leader's migrations.
    fn obstacle(&self) -> WaitsForUpgrade {
        match self {
            Standing::Waits(waits) => waits.clone(),
            Standing::Mismatch(reason) => WaitsForUpgrade { members: Vec::new(), error: Some(reason.clone()) },
            Standing::Current | Standing::Ahead(_) | Standing::TooOld(_) => WaitsForUpgrade::default(),
        }
    }
}
