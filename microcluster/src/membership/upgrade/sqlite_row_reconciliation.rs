//! Makes the rows of all members equal before the cluster changes its SQLite version. Two versions may store different
//! rows for the same statement, so until then a member whose rows differ is not rebuilt.
//!
//! Once all members have the new version, the rows of the member that was upgraded last become
//! authoritative, because it served longest with the old version. Members whose rows differ are
//! rebuilt, and then the cluster switches its version.

use std::collections::BTreeSet;

use super::{Upgrades, VersionView};
use crate::db::{self, AsInternal, Level, NodeId, Verdict};
use crate::membership::tables::members::MemberRow;

/// Applied with the change of the version, because the order and the expressions of an index depend on SQLite too.
const REINDEX: &str = "REINDEX";

/// Why this member is rebuilt if it was down while the cluster changed its SQLite.
pub(super) const LEFT_OUT: &str =
    "the cluster changed its version of SQLite while this member was down: its rows may differ";

impl Upgrades {
    /// Whether the SQLite of any member differs from the cluster's.
    pub(crate) async fn applies_differently(&self) -> Result<bool, db::Error> {
        let view = self.view().await?;
        // A member that was left behind does not run with its older SQLite.
        Ok(view.rows.iter().any(|row| row.versions.sqlite > view.cluster.sqlite))
    }

    /// Makes the rows of all members match those of the member that was upgraded last, before the cluster changes its
    /// SQLite version. Returns the SQL to run with that change, or `None` while some members' rows differ.
    pub(super) async fn reconcile_rows(&self, view: &VersionView) -> Result<Option<String>, db::Error> {
        let Some(last) = upgraded_last(&view.rows) else { return Ok(Some(REINDEX.to_owned())) };
        let digests = self.system_db.internal().digests().await?;
        let verification = digests.judge(Some(digests.substitute(last.id)));
        if verification.internal().verdict(last.id) != Some(&Verdict::Same) {
            self.set_error(Some(format!(
                "the cluster needs the rows of {0}, which was upgraded last and does not respond; start {0}, or \
                 run `microctl cluster remove {0} --force` if it is permanently lost",
                last.identity.name
            )));
            return Ok(None);
        }
        if verification.internal().verdict(self.local.id) != Some(&Verdict::Same) {
            // Members are rebuilt from the leader's rows.
            tracing::info!(to = %last.identity.name, "transferring leadership to the member whose rows will be kept");
            self.system_db.internal().transfer_leadership_to(&BTreeSet::from([last.id])).await?;
            return Ok(None);
        }
        let wrong = verification.internal().wrong().collect();
        self.system_db.internal().condemn(verification.index, wrong).await;
        if verification.internal().wrong().next().is_some() {
            return Ok(None);
        }
        let is_same = |row: &&MemberRow| verification.internal().verdict(row.id) == Some(&Verdict::Same);
        let same: Vec<String> = view.rows.iter().filter(is_same).map(|row| row.id.to_string()).collect();
        Ok(Some(format!(
            "{REINDEX};\nUPDATE core_cluster_members SET sqlite_since = 0 WHERE id IN ({})",
            same.join(", ")
        )))
    }

    /// Whether this member has the cluster's SQLite, but its rows were not compared when the cluster changed its
    /// version.
    pub(super) async fn is_left_out(&self) -> Result<bool, db::Error> {
        let VersionView { rows, cluster, .. } = self.view().await?;
        Ok(self.local.versions.sqlite == cluster.sqlite && is_left_out(&rows, self.local.id))
    }
}

/// Whether a member that now has the cluster's SQLite version has used a different one. Its row says so before and
/// after the member records its version.
pub(super) fn has_unchecked_rows(view: &VersionView, id: NodeId, level: &Level) -> bool {
    let had_other = view.rows.len() > 1 && view.row(id).is_some_and(|row| row.versions.sqlite != level.sqlite);
    level.sqlite == view.cluster.sqlite && (had_other || is_left_out(&view.rows, id))
}

/// Whether a member has applied entries with a SQLite version other than the cluster's, and its rows were not compared
/// since.
fn is_left_out(rows: &[MemberRow], id: NodeId) -> bool {
    rows.len() > 1 && rows.iter().any(|row| row.id == id && row.sqlite_since > 0)
}

/// The member that has applied entries with the cluster's SQLite for longest; `None` if no member has used another one.
fn upgraded_last(rows: &[MemberRow]) -> Option<&MemberRow> {
    rows.iter().filter(|row| row.role.is_full() && row.sqlite_since > 0).max_by_key(|row| row.sqlite_since)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::tables::members::RowRole;
    use crate::membership::tables::members::tests::row;

    fn rows(since: &[(NodeId, RowRole, u64)]) -> Vec<MemberRow> {
        since.iter().map(|(id, role, since)| MemberRow { sqlite_since: *since, ..row(*id, *role) }).collect()
    }

    #[test]
    fn the_member_that_was_upgraded_last_is_found() {
        use RowRole::{Leaving, Spare, Voter};
        let found = |members: &[_]| upgraded_last(&rows(members)).map(|row| row.id);
        assert_eq!(found(&[(1, Voter, 20), (2, Spare, 31), (3, Voter, 25), (4, Leaving, 99)]), Some(2));
        assert_eq!(found(&[(1, Voter, 0), (2, Voter, 0)]), None, "a cluster that started with this version");
    }

    #[test]
    fn a_member_that_was_down_during_the_change_is_left_out() {
        use RowRole::Voter;
        let members = rows(&[(1, Voter, 0), (2, Voter, 7)]);
        assert!(is_left_out(&members, 2) && !is_left_out(&members, 1));
        assert!(!is_left_out(&members[1..], 2), "a single member has no other rows to copy");
    }
}
