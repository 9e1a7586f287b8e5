//! Decides when a schema migration may run: once all members that count have it.

use super::VersionView;
use crate::db::Level;
use crate::membership::tables::members::{MemberRow, RowRole};

impl VersionView {
    /// The members that an upgrade waits for: all except those that are absent or being removed. Joiners count, because
    /// they may become members.
    pub fn counted(&self) -> impl Iterator<Item = &MemberRow> {
        self.rows.iter().filter(|row| row.role != RowRole::Leaving && !self.absent.contains_key(&row.id))
    }

    /// The level that the cluster can be upgraded to: the one that all members have, if it is above the cluster's.
    pub fn due(&self, level: &Level) -> Option<Level> {
        self.due_among(level, self.counted())
    }

    fn due_among<'a>(&self, level: &Level, rows: impl Iterator<Item = &'a MemberRow>) -> Option<Level> {
        // There are no rows during a bootstrap.
        let common = rows.map(MemberRow::level).reduce(|one, other| one.lowest(&other))?.lowest(level);
        (self.cluster.is_behind(&common) && !common.is_behind(&self.cluster)).then_some(common)
    }

    /// The joiners with old versions, if only joiners delay the upgrade.
    pub fn delaying_joiners(&self, level: &Level) -> Vec<&MemberRow> {
        let is_joiner = |row: &MemberRow| row.role == RowRole::Pending && !self.voters.contains(&row.id);
        let without = self.due_among(level, self.counted().filter(|row| !is_joiner(row)));
        if without == self.due(level) {
            return Vec::new();
        }
        let is_behind = |row: &&MemberRow| without.as_ref().is_some_and(|to| row.level().delays(to, &self.cluster));
        self.rows.iter().filter(|row| is_joiner(row)).filter(is_behind).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::super::absent_members::Absence;
    use super::super::version_compatibility::tests::{level_of, view};
    use crate::membership::tables::members::RowRole::{Leaving, Pending, Spare, Voter};

    #[test]
    fn the_cluster_is_upgraded_to_what_all_members_have() {
        let due = |daemon, cluster, members: &[_]| view(cluster, members, &[]).due(&level_of(daemon));
        assert_eq!(due(2, 1, &[(1, Voter, 2), (2, Voter, 1)]), None);
        assert_eq!(due(2, 1, &[(1, Voter, 2), (2, Spare, 1)]), None, "spares count too");
        assert_eq!(due(2, 1, &[(1, Voter, 2), (2, Pending, 1)]), None);
        assert_eq!(due(2, 1, &[(1, Voter, 2), (2, Leaving, 1)]), Some(level_of(2)));
        assert_eq!(
            due(4, 1, &[(1, Voter, 4), (2, Voter, 2), (3, Voter, 3)]),
            Some(level_of(2)),
            "the oldest member decides"
        );
        assert_eq!(due(1, 1, &[(1, Voter, 2), (2, Voter, 2)]), None, "this leader lacks the updates");
        assert_eq!(due(2, 2, &[(1, Voter, 2), (2, Voter, 2)]), None);
        assert_eq!(due(2, 0, &[]), None, "during a bootstrap");
        assert_eq!(due(2, 2, &[(1, Voter, 2), (2, Voter, 1)]), None, "there are no downgrades");
    }

    #[test]
    fn the_upgrade_does_not_wait_for_an_absent_member() {
        let mut view = view(1, &[(1, Voter, 2), (2, Voter, 2), (3, Voter, 1)], &[]);
        assert_eq!(view.due(&level_of(2)), None);
        view.absent.insert(3, Absence::Named);
        assert_eq!(view.due(&level_of(2)), Some(level_of(2)));
    }

    #[test]
    fn joiners_delay_an_upgrade_when_all_members_are_ready() {
        let delaying = |members: &[_]| {
            let view = view(1, members, &[1, 2]);
            view.delaying_joiners(&level_of(2)).iter().map(|row| row.id).collect::<Vec<_>>()
        };
        assert_eq!(delaying(&[(1, Voter, 2), (2, Voter, 2), (3, Pending, 1), (4, Pending, 2)]), [3]);
        assert_eq!(delaying(&[(1, Voter, 2), (2, Voter, 1), (3, Pending, 1)]), [0; 0], "a member is old too");
        assert_eq!(delaying(&[(1, Voter, 2), (2, Pending, 1)]), [0; 0], "it votes already");
    }
}
