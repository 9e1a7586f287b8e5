//! Converts a cluster below the version floor, which is possible only while no member runs an earlier version.
//!
//! The database lets no member of this version lead or write while an earlier version responds. Once one leads, it
//! checks its migrations and raises the internal schema to [`Level::FLOOR`] in one log entry. That entry also records
//! the floor for the members that have responded, because a corrupt member cannot write its own row. It skips stopped
//! members. The application's migrations and a change of SQLite follow as an ordinary upgrade, so they run under the
//! present rules for SQL.

use std::time::Duration;

use super::Upgrades;
use crate::db::{self, AsInternal, Level, Upgrade};
use crate::membership::tables::members::{MemberRow, RowRole};

/// How long the leader waits for stopped members. One that starts later may have to be rebuilt.
const STOPPED_MEMBER_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a member tries to catch up with its leader before it concludes that the cluster is below the floor.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(3);

impl Upgrades {
    /// Whether a member of an earlier version is running, so that this one must change nothing.
    pub(super) async fn meets_earlier_version(&self) -> Result<bool, db::Error> {
        let survey = self.system_db.internal().survey_versions().await;
        let mut earlier: Vec<String> = survey.earlier.into_values().collect();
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
                "the cluster has not completed an upgrade to microcluster 0.2.0, and an earlier version is running on \
                 {names}. For an upgrade with downtime and without a rollback, stop these members and start them with \
                 this version. For a rolling upgrade, install each release up to 0.2.0 on all members first, \
                 including this one. You can also go back to the previous version on this member"
            )
        })
    }

    /// Raises the internal schema to the floor on a leader that has caught up. `waited` is how long it has waited for
    /// the other members.
    pub(super) async fn convert(&self, waited: Duration) -> Result<(), db::Error> {
        let (view, check) = (self.view().await?, self.check_migrations().await?);
        let from = &check.level;
        // A conversion cannot be undone, so a release that could not serve afterwards must not start it.
        let is_wrong_release = check.mismatch.is_some() || self.local.versions.level().is_behind(from);
        if view.rows.is_empty() || from.internal >= Level::FLOOR || is_wrong_release {
            return Ok(());
        }
        let survey = self.system_db.internal().survey_versions().await;
        let is_stopped = |row: &&MemberRow| row.role != RowRole::Leaving && !survey.upgraded.contains(&row.id);
        let stopped: Vec<&MemberRow> = view.rows.iter().filter(is_stopped).collect();
        if !survey.earlier.is_empty() || !stopped.is_empty() && waited < STOPPED_MEMBER_TIMEOUT {
            return Ok(());
        }
        let to = Level { internal: Level::FLOOR, ..from.clone() };
        let upgraded: Vec<String> = survey.upgraded.iter().map(ToString::to_string).collect();
        // From the floor on, the migration record is judged strictly, so it must have the texts that are in use.
        let record = check.record.additions(&self.migration_lists, &to).map_or_else(String::new, |sql| sql + ";\n");
        let finally = format!(
            "{record}UPDATE core_cluster_members SET schema_internal = max(schema_internal, {}) WHERE id IN ({})",
            Level::FLOOR,
            upgraded.join(", ")
        );
        let conversion = Upgrade { finally: &finally, ..self.updates(from.clone(), to.clone()) };
        if self.system_db.internal().upgrade(conversion).await? {
            tracing::info!(%from, %to, "the cluster was converted");
            for row in stopped {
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
