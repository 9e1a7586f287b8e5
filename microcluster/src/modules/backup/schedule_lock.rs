//! Serialises the scheduled backups of the members, because each one copies the whole database.

use std::time::{Duration, Instant};

use http::Method;
use microcluster_client::Name;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::db::Consistency;
use crate::membership::observation::fan_out;
use crate::membership::tables::members::{self, MemberRow};
use crate::node::Node;

/// How long another member may take to respond.
const ASK_TIMEOUT: Duration = Duration::from_secs(1);
/// How long to wait for another member that asks concurrently, and for one that is making a backup.
const PAUSES: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(5));
/// After this time, a member makes its backup alongside another one, which may hang.
const WAIT_MAX: Duration = Duration::from_hours(1);

/// Whether this member makes a backup.
#[derive(Debug, Default)]
pub(super) struct ScheduleLock(Mutex<BackupPhase>);

/// The state of a member's own backup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum BackupPhase {
    #[default]
    Idle,
    /// The member asks whether another member makes a backup.
    Asks,
    Makes,
}

/// The decision that follows from the other members' responses.
#[derive(Debug, PartialEq, Eq)]
enum Next {
    Make,
    /// The other member that asks will give way.
    AskAgain,
    GiveWay,
}

/// This member holds the lock until this is dropped.
pub(super) struct BackupLockGuard<'a>(&'a ScheduleLock);

impl ScheduleLock {
    /// Waits until no other member makes a backup.
    pub async fn take(&self, node: &Node) -> BackupLockGuard<'_> {
        let begun = Instant::now();
        let held = BackupLockGuard(self);
        while begun.elapsed() < WAIT_MAX {
            self.set(BackupPhase::Asks);
            match next(&node.name, &phases(node).await) {
                Next::Make => break,
                Next::AskAgain => tokio::time::sleep(PAUSES.0).await,
                Next::GiveWay => {
                    self.set(BackupPhase::Idle);
                    tokio::time::sleep(PAUSES.1.mul_f64(rand::random_range(0.5..1.0))).await;
                }
            }
        }
        self.set(BackupPhase::Makes);
        held
    }

    pub fn phase(&self) -> BackupPhase {
        *self.0.lock()
    }

    fn set(&self, phase: BackupPhase) {
        *self.0.lock() = phase;
    }
}

impl Drop for BackupLockGuard<'_> {
    fn drop(&mut self) {
        self.0.set(BackupPhase::Idle);
    }
}

/// The phases of the other members that respond.
async fn phases(node: &Node) -> Vec<(Name, BackupPhase)> {
    let rows = node.system_db.read(Consistency::Local, members::all).await.unwrap_or_default();
    let others = rows.iter().filter(|row| row.id != node.id && row.role.is_full());
    let phase_of = async |row: &MemberRow| {
        let client = node.peers.client(row.identity.address).timeout(ASK_TIMEOUT);
        let phase = client.query(Method::GET, "/core/internal/backup", ()).await.ok()?;
        Some((row.identity.name.clone(), phase))
    };
    fan_out::each(others, phase_of).await.into_values().collect()
}

/// Of two members that ask concurrently, at least one sees the other. The first by name goes first.
fn next(member: &Name, others: &[(Name, BackupPhase)]) -> Next {
    let is_first = |(name, phase): &(Name, BackupPhase)| {
        *phase == BackupPhase::Makes || (*phase == BackupPhase::Asks && name < member)
    };
    if others.iter().any(is_first) {
        Next::GiveWay
    } else if others.iter().any(|(_, phase)| *phase == BackupPhase::Asks) {
        Next::AskAgain
    } else {
        Next::Make
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_member_at_a_time_makes_a_backup() {
        let next_of_c2 = |others: &[(&str, BackupPhase)]| {
            let others: Vec<_> = others.iter().map(|(name, phase)| (name.parse().unwrap(), *phase)).collect();
            next(&"c2".parse().unwrap(), &others)
        };
        assert_eq!(next_of_c2(&[]), Next::Make);
        assert_eq!(next_of_c2(&[("c1", BackupPhase::Idle), ("c3", BackupPhase::Idle)]), Next::Make);
        assert_eq!(next_of_c2(&[("c1", BackupPhase::Idle), ("c3", BackupPhase::Makes)]), Next::GiveWay);
        assert_eq!(next_of_c2(&[("c1", BackupPhase::Asks), ("c3", BackupPhase::Idle)]), Next::GiveWay);
        assert_eq!(next_of_c2(&[("c1", BackupPhase::Idle), ("c3", BackupPhase::Asks)]), Next::AskAgain);
    }
}
