//! Decides whether a member's versions let it serve in its cluster. A member with a newer schema or SQLite serves only
//! if the application declares the cluster's version compatible.

use std::collections::{BTreeMap, BTreeSet};

use microcluster_client::Timestamp;
use rusqlite::Connection;

use super::absent_members::{self, Absence};
use super::{Standing, TooOld, WaitsForUpgrade};
use crate::config::Settings;
use crate::db::{Level, NodeId, RestoreEpoch, level};
use crate::membership::tables::members::{self, MemberRow};

/// The members and the cluster at one log entry.
pub(super) struct VersionView {
    pub rows: Vec<MemberRow>,
    pub cluster: Level,
    pub voters: BTreeSet<NodeId>,
    /// The members with older versions that the upgrade does not wait for.
    pub absent: BTreeMap<NodeId, Absence>,
    /// The members whose lists of SQL functions were removed, so that writes do not wait for them.
    pub skipped_declarations: BTreeSet<NodeId>,
    pub restore_epoch: RestoreEpoch,
}

impl VersionView {
    pub fn read(db: &Connection, voters: BTreeSet<NodeId>, now: Timestamp) -> rusqlite::Result<VersionView> {
        let (rows, cluster) = (members::all(db)?, level(db)?);
        let absent = absent_members::find(db, &rows, &cluster, now)?;
        let skipped_declarations = absent_members::skipped_declarations(db, &rows)?;
        Ok(VersionView { rows, cluster, voters, absent, skipped_declarations, restore_epoch: RestoreEpoch::read(db)? })
    }

    pub fn row(&self, id: NodeId) -> Option<&MemberRow> {
        self.rows.iter().find(|row| row.id == id)
    }

    pub fn absent_by(&self, absence: Absence) -> impl Iterator<Item = &MemberRow> {
        self.rows.iter().filter(move |row| self.absent.get(&row.id) == Some(&absence))
    }

    /// The standing of the member `id`, which has `level` and serves in clusters from `serves_since` on.
    pub fn standing(&self, id: NodeId, level: &Level, serves_since: &Level) -> Standing {
        let cluster = &self.cluster;
        if level.is_behind(cluster) {
            let is_left_behind = self.row(id).is_some_and(|row| row.level().is_behind(cluster));
            return Standing::TooOld(TooOld { daemon: level.clone(), cluster: cluster.clone(), is_left_behind });
        }
        let is_restoring = self.restore_epoch.awaits_migrations();
        if level.is_same(cluster) && !is_restoring {
            return Standing::Current;
        }
        let behind = self.counted().filter(|row| row.level().delays(level, cluster));
        let waits = WaitsForUpgrade { members: behind.map(|row| row.identity.name.clone()).collect(), error: None };
        // Without rows, a bootstrap or a join has yet to fill the tables.
        if self.rows.is_empty() || is_restoring || cluster.is_behind(serves_since) {
            Standing::Waits(waits)
        } else {
            Standing::Ahead(waits)
        }
    }

    /// The other voters with exactly this level.
    pub fn voters_at(&self, level: &Level, self_id: NodeId) -> BTreeSet<NodeId> {
        let has_level = |row: &&MemberRow| row.role.is_full() && row.level().is_same(level);
        let votes = |row: &&MemberRow| row.id != self_id && self.voters.contains(&row.id);
        self.rows.iter().filter(has_level).filter(votes).map(|row| row.id).collect()
    }
}

/// The lowest level of a cluster in which this daemon serves. API extensions are no reason to wait.
pub(crate) fn serves_since(settings: &Settings) -> Level {
    let since = &settings.serves_since;
    let module =
        |(name, version): (&String, &Option<u64>)| (name.clone(), since.modules.get(name).copied().or(*version));
    Level {
        internal: Level::FLOOR,
        external: since.schema.unwrap_or(settings.schema_external_version),
        extensions: 0,
        sqlite: since.sqlite.unwrap_or(settings.sqlite).min(settings.sqlite),
        modules: settings.modules.iter().map(module).collect::<BTreeMap<_, _>>().into(),
    }
}

#[cfg(test)]
pub(super) mod tests {
    use microcluster_client::MemberStatus;

    use super::*;
    use crate::membership::tables::members::RowRole;
    use crate::membership::tables::members::RowRole::{Leaving, StandBy, Voter};
    use crate::membership::tables::members::tests::row;
    use crate::membership::tables::versions::shown;

    pub fn level_of(external: u64) -> Level {
        Level { internal: 3, external, extensions: 2, ..Level::default() }
    }

    /// A cluster with `cluster` migrations. Each member is given as its id, its role and its own number of migrations.
    pub fn view(cluster: u64, members: &[(NodeId, RowRole, u64)], voters: &[NodeId]) -> VersionView {
        let row = |(id, role, external): &(NodeId, RowRole, u64)| {
            let mut row = row(*id, *role);
            let versions = &mut row.versions;
            (versions.schema_internal, versions.schema_external) = (3, *external);
            versions.extensions = vec!["a".into(), "b".into()];
            row
        };
        let (rows, voters) = (members.iter().map(row).collect(), voters.iter().copied().collect());
        VersionView {
            rows,
            cluster: level_of(cluster),
            voters,
            absent: BTreeMap::new(),
            skipped_declarations: BTreeSet::new(),
            restore_epoch: RestoreEpoch::default(),
        }
    }

    #[test]
    fn a_member_compares_its_versions_with_the_cluster() {
        let members = [(1, Voter, 3), (2, Voter, 1), (3, Leaving, 1)];
        let standing =
            |id, daemon, since, cluster| view(cluster, &members, &[]).standing(id, &level_of(daemon), &level_of(since));
        assert_eq!(standing(2, 1, 1, 1), Standing::Current);
        let waits = WaitsForUpgrade { members: vec!["c2".parse().unwrap()], error: None };
        assert_eq!(standing(1, 3, 2, 1), Standing::Waits(waits.clone()));
        assert_eq!(standing(1, 3, 1, 1), Standing::Ahead(waits));
        let too_old = TooOld { daemon: level_of(1), cluster: level_of(2), is_left_behind: false };
        assert_eq!(standing(1, 1, 1, 2), Standing::TooOld(too_old.clone()));
        assert_eq!(standing(2, 1, 1, 2), Standing::TooOld(TooOld { is_left_behind: true, ..too_old.clone() }));
        let message = too_old.to_string();
        assert!(message.contains("schema 1,") && message.contains("schema 2,"), "{message}");
    }

    #[test]
    fn a_member_without_a_module_delays_only_an_upgrade_of_that_module() {
        let modules = |version| BTreeMap::from([("api".to_owned(), version)]).into();
        let mut view = view(1, &[(1, Voter, 1), (2, Voter, 1)], &[]);
        (view.rows[0].versions.modules, view.rows[1].versions.modules) = (modules(Some(2)), modules(None));
        let (with, without) = (view.rows[0].level(), view.rows[1].level());
        let waits = WaitsForUpgrade { members: vec!["c2".parse().unwrap()], error: None };
        assert_eq!(view.standing(1, &with, &with), Standing::Waits(waits));
        assert_eq!(shown(&without, &with, &view.cluster), MemberStatus::NeedsUpgrade);
        view.cluster.modules = modules(Some(2));
        assert_eq!(view.standing(1, &with, &with), Standing::Current);
        assert_eq!(shown(&without, &with, &view.cluster), MemberStatus::Online);
    }

    #[test]
    fn voters_are_found_by_their_level() {
        let members = [(1, Voter, 2), (2, Voter, 2), (3, Voter, 1), (4, StandBy, 1), (5, Leaving, 1)];
        let view = view(1, &members, &[1, 2, 3, 5]);
        assert_eq!(view.voters_at(&level_of(1), 1), [3].into());
        assert_eq!(view.voters_at(&level_of(1), 3), [].into(), "all other voters are upgraded");
        assert_eq!(view.voters_at(&level_of(2), 1), [2].into());
    }

    #[test]
    fn the_status_shows_which_members_are_new_and_which_are_old() {
        let shown = |row, highest, cluster| shown(&level_of(row), &level_of(highest), &level_of(cluster));
        assert_eq!(shown(1, 1, 1), MemberStatus::Online);
        assert_eq!(shown(2, 2, 1), MemberStatus::Upgrading);
        assert_eq!(shown(1, 2, 1), MemberStatus::NeedsUpgrade);
        assert_eq!(shown(2, 2, 2), MemberStatus::Online);
    }
}
