//! Converts a cluster below the version floor, which is possible only while no member runs an earlier version.
//!
//! The database lets no member of this version lead or write while an earlier version responds. Once one leads, each
//! member records its versions as in any upgrade, and the leader raises the internal schema to [`Level::FLOOR`] in one
//! log entry. That entry skips stopped members. The application's migrations and a change of SQLite follow as an
//! ordinary upgrade, so they run under the present rules for SQL.

use std::time::Duration;

use super::Upgrades;
use crate::cluster::tables::members::{self, MemberRow, RowRole};
use crate::db::{self, AsInternal, Level, Upgrade};

/// How long the leader waits for stopped members. One that starts later may have to be rebuilt.
const STOPPED_MEMBER_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a member tries to catch up with its leader before it concludes that the cluster is below the floor.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(3);

impl Upgrades {
    /// Whether a member of an earlier version is running, so that this one must change nothing.
    pub(super) async fn meets_earlier_version(&self) -> Result<bool, db::Error> {
        let mut earlier = self.system_db.internal().earlier_members().await;
        let meets_any = !earlier.is_empty();
        if meets_any && !self.is_cluster_below_floor().await? {
            earlier.clear();
        }
        let is_new = std::mem::replace(&mut *self.earlier_members.lock(), earlier.clone()) != earlier;
        if let Some(advice) = self.floor_advice(&self.cluster()).filter(|_| is_new) {
            tracing::error!("this member cannot serve: {advice}");
        }
        Ok(meets_any)
    }

    /// What the operator has to do, if members of an earlier version block the conversion.
    pub(super) fn floor_advice(&self, cluster: &Level) -> Option<String> {
        let names = self.earlier_members.lock().join(", ");
        (cluster.internal < Level::FLOOR && !names.is_empty()).then(|| {
            format!(
                "the cluster has not completed an upgrade to microcluster 0.1.13, and an earlier version is running on \
                 {names}. For a rolling upgrade, install 0.1.13 first on all members, including this one (from 0.1.4 \
                 or earlier, 0.1.6 before that). For an upgrade with downtime and without a rollback, stop all members \
                 and start them with this version. You can also go back to the previous version on this member"
            )
        })
    }

    /// Raises the internal schema to the floor once all running members have recorded it. `waited` is how long the
    /// leader has waited for the others.
    pub(super) async fn convert(&self, waited: Duration) -> Result<(), db::Error> {
        let view = self.view().await?;
        if view.rows.is_empty() || view.cluster.internal >= Level::FLOOR {
            return Ok(());
        }
        let is_behind = |row: &&MemberRow| row.role != RowRole::Leaving && row.level().internal < Level::FLOOR;
        let behind: Vec<&MemberRow> = view.rows.iter().filter(is_behind).collect();
        for row in &behind {
            if waited < STOPPED_MEMBER_TIMEOUT || row.id == self.local.id || self.local.responds(row).await {
                return Ok(());
            }
        }
        let floor = Level { internal: Level::FLOOR, ..Level::default() };
        let unless = members::any_behind(&floor, behind.iter().map(|row| row.id));
        let (from, to) = (&view.cluster, Level { internal: Level::FLOOR, ..view.cluster.clone() });
        if self
            .system_db
            .internal()
            .upgrade(Upgrade { unless: &unless, ..self.updates(from.clone(), to.clone()) })
            .await?
        {
            tracing::info!(%from, %to, "the cluster was converted");
            for row in behind {
                tracing::warn!(member = %row.identity.name, "the conversion proceeded without a member");
            }
        }
        Ok(())
    }

    /// False if only this replica may be below the floor, because it is catching up with its leader.
    async fn is_cluster_below_floor(&self) -> Result<bool, db::Error> {
        let has_caught_up =
            matches!(tokio::time::timeout(CATCH_UP_TIMEOUT, self.system_db.linearize()).await, Ok(Ok(())));
        let view = self.view().await?;
        let is_catching_up = view.rows.is_empty() || !has_caught_up && self.system_db.status().has_quorum;
        Ok(!is_catching_up && view.cluster.internal < Level::FLOOR)
    }
}
