//! Members that an upgrade skips, because an operator named them or they were unresponsive for longer
//! than the cluster setting allows. A skipped member keeps its row with the old versions until it is
//! upgraded. One that differs only in its SQL functions loses its list of them until it returns.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use microcluster_client::{Name, Timestamp};
use rusqlite::Connection;

use super::declarations::differ;
use super::{Upgrades, VersionView};
use crate::db::{self, AsInternal, Consistency, Level, NodeId, Transaction};
use crate::error::Error;
use crate::membership::tables::members::{self, MemberRow, highest};
use crate::membership::tables::settings;

/// The reason for rebuilding a member whose old version has applied log entries from after the upgrade.
const APPLIED_BY_OLD_RULES: &str =
    "the cluster was upgraded without this member, which has applied later entries with its old version";

/// The value of a member's [`note`] if it was left out because of its declarations.
const ONLY_DECLARATIONS: &str = "declarations";

/// Why an upgrade does not wait for a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Absence {
    /// An operator has named the member.
    Named,
    /// The member's last heartbeat is too long ago.
    Unresponsive,
    /// An earlier upgrade skipped the member.
    LeftBehind,
}

/// The absent members according to the replicated state. The leader also pings them before it relies on this.
pub(super) fn find(
    db: &Connection,
    rows: &[MemberRow],
    cluster: &Level,
    now: Timestamp,
) -> rusqlite::Result<BTreeMap<NodeId, Absence>> {
    let target = highest(rows);
    let behind: Vec<&MemberRow> = rows.iter().filter(|row| row.level().delays(&target, cluster)).collect();
    if behind.is_empty() {
        return Ok(BTreeMap::new());
    }
    let settings = settings::all(db)?.unwrap_or_default();
    let idle_timeout = settings::upgrade_without_after(&settings);
    let absence = |row: &&MemberRow| {
        // The setting applies to one target level, and not to later upgrades.
        let is_named = settings.get(&note(row.id)) == Some(&target.to_string());
        Some((row.id, absence(row, cluster, is_named, idle_timeout, silence(row, rows, &settings, now))?))
    };
    Ok(behind.iter().filter_map(absence).collect())
}

/// How long a member has been absent. `None` until the leader has recorded that, because its stored time may be old.
fn silence(row: &MemberRow, rows: &[MemberRow], stored: &BTreeMap<String, String>, now: Timestamp) -> Option<Duration> {
    let is_absent = !members::responding(rows).contains(&row.id);
    now.since(settings::absent_since(stored, row.id, row.last_heartbeat)).filter(|_| is_absent)
}

fn absence(
    row: &MemberRow,
    cluster: &Level,
    is_named: bool,
    idle_timeout: Option<Duration>,
    silence: Option<Duration>,
) -> Option<Absence> {
    let is_unresponsive = idle_timeout.zip(silence).is_some_and(|(max, silence)| silence >= max);
    if row.level().is_behind(cluster) {
        Some(Absence::LeftBehind)
    } else if is_named {
        Some(Absence::Named)
    } else {
        // A joiner has a timeout of its own.
        (is_unresponsive && !row.role.is_joining()).then_some(Absence::Unresponsive)
    }
}

/// The members whose declarations are skipped.
pub(super) fn skipped_declarations(db: &Connection, rows: &[MemberRow]) -> rusqlite::Result<BTreeSet<NodeId>> {
    let mut unlisted: BTreeSet<_> = rows.iter().filter(|row| row.declarations.is_none()).map(|row| row.id).collect();
    if !unlisted.is_empty() {
        let settings = settings::all(db)?.unwrap_or_default();
        unlisted.retain(|id| settings.get(&note(*id)).is_some_and(|value| value == ONLY_DECLARATIONS));
    }
    Ok(unlisted)
}

/// Lets writes use the names that this member lacks, until it records its declarations again.
fn skip_declarations(tx: &Transaction<'_>, id: NodeId) -> Result<(), db::Error> {
    tx.execute(settings::PUT, (note(id), ONLY_DECLARATIONS))?;
    members::set_declarations(tx, id, None)
}

impl VersionView {
    /// Whether the member delays an upgrade only by its declarations, which differ from another member's. If a change
    /// of the level waits for it too, that change removes the lists of the absent members itself.
    fn only_declarations_wait_for(&self, row: &MemberRow) -> bool {
        let level = row.level();
        (level.is_behind(&self.cluster) || !level.delays(&highest(&self.rows), &self.cluster))
            && self.rows.iter().any(|other| differ(row, other))
    }
}

/// The name of the setting that stores the level to which the cluster may upgrade without this member, or
/// [`ONLY_DECLARATIONS`].
fn note(id: NodeId) -> String {
    format!("upgrade_without_{id}")
}

impl Upgrades {
    /// Lets the current upgrade skip these members for as long as they are unresponsive.
    pub async fn skip_members(&self, names: &[Name]) -> Result<(), Error> {
        self.system_db.linearize().await?;

        let view = self.view().await?;
        let target = highest(&view.rows);
        let (mut named, mut differing) = (Vec::new(), Vec::new());
        for name in names.iter().cloned() {
            let Some(row) = view.rows.iter().find(|row| row.identity.name == name) else {
                return Err(Error::not_found(format!(
                    "there is no member {name}; `microctl cluster upgrade` lists the members"
                )));
            };
            if view.only_declarations_wait_for(row) {
                differing.push(row.id);
            } else if row.level().delays(&target, &view.cluster) {
                named.push(row.id);
            } else if !view.skipped_declarations.contains(&row.id) {
                return Err(Error::conflict(format!(
                    "no upgrade waits for {name}, because no member has a newer version or other SQL functions; \
                     upgrade another member first"
                )));
            }
            if row.id == self.local.id || self.local.responds(row).await {
                return Err(Error::conflict(format!(
                    "{name} is responding, so the upgrade waits for it; install the new version there, or stop its \
                     daemon"
                )));
            }
        }
        if !named.is_empty() || !differing.is_empty() {
            let skip = self.system_db.local_transaction(move |tx| {
                for id in &named {
                    tx.execute(settings::PUT, (note(*id), target.to_string()))?;
                }
                differing.iter().try_for_each(|id| skip_declarations(tx, *id))
            });
            skip.await?;
            tracing::warn!(members = ?names, "the upgrade proceeds without some members, as an operator requested");
        }
        Ok(())
    }

    /// Skips the members that differ only in their declarations, once the cluster setting allows that.
    pub(super) async fn skip_unresponsive_declarations(&self, view: &VersionView) -> Result<(), db::Error> {
        let settings = self.system_db.read(Consistency::Local, settings::all).await?.unwrap_or_default();
        let Some(idle_timeout) = settings::upgrade_without_after(&settings) else { return Ok(()) };
        for row in view.rows.iter().filter(|row| !row.role.is_joining() && view.only_declarations_wait_for(row)) {
            let id = row.id;
            if silence(row, &view.rows, &settings, self.local.now()).is_some_and(|silence| silence >= idle_timeout)
                && self.is_unresponsive(row).await
            {
                self.system_db.local_transaction(move |tx| skip_declarations(tx, id)).await?;
                tracing::warn!(member = %row.identity.name, "the upgrade proceeded without a member");
            }
        }
        Ok(())
    }

    /// Stops skipping the members that an operator has named if they respond again, and returns whether any do. Each
    /// upgraded member does this, because the leader may be such a member.
    pub(super) async fn count_returned(&self, view: &VersionView) -> Result<bool, db::Error> {
        let mut is_any_back = false;
        for row in view.absent_by(Absence::Named) {
            if self.local.responds(row).await {
                self.system_db.execute(settings::DELETE, [note(row.id)]).await?;
                is_any_back = true;
            }
        }
        Ok(is_any_back)
    }

    /// Whether the members that this leader is about to skip are still unresponsive.
    pub(super) async fn are_still_absent(&self, view: &VersionView) -> Result<bool, db::Error> {
        for row in view.absent_by(Absence::Unresponsive) {
            if !self.is_unresponsive(row).await {
                return Ok(false);
            }
        }
        Ok(!self.count_returned(view).await?)
    }

    /// Whether this leader's own heartbeats have failed to reach the member, and it still does not respond. The stored
    /// heartbeats are not enough, because all of them are old after a shutdown of the whole cluster.
    async fn is_unresponsive(&self, row: &MemberRow) -> bool {
        self.liveness.unreachable().contains(&row.id) && !self.local.responds(row).await
    }

    /// Triggers a rebuild if this replica has applied entries past an internal schema migration that
    /// skipped this member, because such a migration can change what statements do. Call it at startup,
    /// before the leader sends more entries.
    pub async fn distrust_entries_of_old_version(&self) -> Result<(), db::Error> {
        let view = self.view().await?;
        if view.row(self.local.id).is_some_and(|row| row.versions.schema_internal < view.cluster.internal) {
            self.system_db.internal().mark_for_rebuild(APPLIED_BY_OLD_RULES.to_owned()).await;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::version_compatibility::tests::{level_of, view};
    use super::*;
    use crate::membership::tables::members::RowRole;

    #[test]
    fn an_old_stored_time_is_no_silence_until_a_later_round_lacks_the_member() {
        let at = |seconds| Timestamp::from_unix_seconds(seconds).unwrap();
        let mut rows = view(1, &[(1, RowRole::Voter, 1), (2, RowRole::Voter, 1)], &[]).rows;
        rows.iter_mut().for_each(|row| row.last_heartbeat = at(100));
        assert_eq!(silence(&rows[1], &rows, &BTreeMap::new(), at(9_000)), None);
        (rows[0].last_heartbeat, rows[1].last_heartbeat) = (at(8_995), at(8_990));
        assert_eq!(silence(&rows[1], &rows, &BTreeMap::new(), at(9_000)), Some(Duration::from_secs(10)));
    }

    #[test]
    fn a_member_is_absent_by_name_by_silence_or_since_an_earlier_upgrade() {
        let row = view(1, &[(1, RowRole::Voter, 1)], &[]).rows.remove(0);
        let absence = |cluster, is_named, seconds: Option<u64>| {
            absence(&row, &level_of(cluster), is_named, seconds.map(Duration::from_secs), Some(Duration::from_mins(1)))
        };
        assert_eq!(absence(1, false, None), None, "without the setting, the upgrade waits for ever");
        assert_eq!(absence(1, false, Some(61)), None);
        assert_eq!(absence(1, false, Some(60)), Some(Absence::Unresponsive));
        assert_eq!(absence(1, true, None), Some(Absence::Named));
        assert_eq!(absence(2, false, None), Some(Absence::LeftBehind));
    }
}
