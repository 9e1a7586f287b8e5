//! The upgrade report for operators: the next member to upgrade, what blocks the upgrade, and the
//! downtime that clients will see.

use std::collections::BTreeMap;
use std::time::Duration;

use microcluster_client::{MemberStatus, Name, ServerStatus, UpgradeMember, UpgradeReport};

use super::absent_members::Absence;
use super::{Standing, Upgrades, VersionView, declarations};
use crate::db::{self, Level, NodeId};
use crate::membership::local::LocalMember;
use crate::membership::observation::fan_out;
use crate::membership::tables::members::{MemberRow, RowRole, highest};

/// Timeout for asking a member whether it is serving.
const ASK_TIMEOUT: Duration = Duration::from_secs(3);

impl Upgrades {
    /// Reports the state of the upgrade, after catching up with the leader and querying all members.
    pub async fn report(&self) -> Result<UpgradeReport, db::Error> {
        // Beside an earlier version, the cluster may be unable to elect a leader.
        if self.floor_advice(&self.cluster()).is_none() {
            self.system_db.linearize().await?;
        }
        let mut standing = self.refresh().await?;
        // Before the rows are read, because the member can record its functions and become ready in between.
        let has_declared = !self.has_to_declare();
        let (mut view, level) = (self.view().await?, self.local.versions.level());
        let is_recorded = view.row(self.local.id).is_some_and(|row| row.versions == self.local.versions);
        let is_settled = is_recorded && view.due(&level).is_none() && standing.due().is_none();
        // This member knows its versions before its row has them.
        let LocalMember { id, versions, .. } = &*self.local;
        view.rows.iter_mut().filter(|row| row.id == *id).for_each(|row| row.versions = versions.clone());
        view.rows.retain(|row| row.role != RowRole::Leaving);
        let probed = self.liveness.probe_all(&view.rows).await;
        let responding = view.rows.iter().filter(|row| probed.get(&row.id) == Some(&MemberStatus::Online));
        let status =
            async |row: &MemberRow| self.local.client(row.identity.address).timeout(ASK_TIMEOUT).status().await.ok();
        let down = probed.iter().filter(|(_, status)| **status != MemberStatus::Online);
        let assessment = Box::pin(self.membership.assess(down.map(|(peer, _)| (*id, *peer)).collect()));
        let (statuses, assessment) = tokio::join!(fan_out::each(responding, status), assessment);
        let (target, leader) = (highest(&view.rows), self.system_db.status().leader);
        let member = |row| member(&view, row, &target, &statuses, leader == Some(row.id));
        let critical = assessment.as_ref().map(|it| it.critical_voters()).unwrap_or_default();
        let mut members: Vec<UpgradeMember> = view.rows.iter().map(member).collect();
        // A member that has started stays `ready` while restored tables wait for their migrations.
        members.iter_mut().for_each(|member| member.serves &= !view.restore_epoch.awaits_migrations());
        let mut report = report(&view.cluster, &target, members, &critical);
        let left_out = view.rows.iter().zip(&report.members).filter(|(_, member)| member.is_left_out);
        let old = report.members.iter().filter(|member| !member.is_upgraded && !member.is_left_out);
        let last = report.next.as_ref().filter(|_| old.count() == 1);
        report.quorum_risks = Some(match assessment {
            // While several members need a restart, the operator may choose any of them.
            Ok(assessment) if last.is_some_and(|name| assessment.is_dispensable(name)) => Vec::new(),
            Ok(assessment) => assessment.restart_risks(&left_out.map(|(row, _)| row.id).collect()),
            Err(error) => vec![format!("the voters cannot be checked: {error}")],
        });
        report.declaration_differences = declarations::differences(&view.rows);
        report.is_complete &= report.declaration_differences.is_empty();
        report.reported_by = Some(self.local.name.clone());
        let has_started = has_declared && statuses.get(&self.local.id).is_some_and(|status| status.ready);
        let is_settled = is_settled && self.announcer.check_recorded().await.is_ok();
        report.is_settled =
            is_settled && (has_started || matches!(standing, Standing::Waits(_) | Standing::Mismatch(_)));
        report.error = standing.due().and_then(|waits| waits.error.take()).or_else(|| self.failure());
        if let Some(advice) = self.floor_advice(&view.cluster) {
            // The steps of a rolling upgrade do not apply.
            (report.error, report.next, report.pauses) = (Some(advice), None, Vec::new());
        }
        Ok(report)
    }
}

fn member(
    view: &VersionView,
    row: &MemberRow,
    target: &Level,
    statuses: &BTreeMap<NodeId, ServerStatus>,
    leads: bool,
) -> UpgradeMember {
    let status = statuses.get(&row.id);
    let mut member = UpgradeMember::new(row.identity.name.clone());
    member.version = status.map(|status| status.version.clone());
    (member.answers, member.serves) = (status.is_some(), status.is_some_and(|status| status.ready));
    (member.votes, member.leads) = (view.voters.contains(&row.id), leads);
    // Declarations do not show which release is newer. So a difference in them counts only against a member that is
    // down.
    let is_skipped = !member.answers && view.skipped_declarations.contains(&row.id);
    let mut responsive = view.rows.iter().filter(|other| statuses.contains_key(&other.id)).peekable();
    let stands_out = responsive.peek().is_some() && responsive.all(|other| declarations::differ(row, other));
    member.is_upgraded = !row.level().delays(target, &view.cluster) && !is_skipped && !stands_out;
    member.is_left_out = match view.absent.get(&row.id) {
        Some(Absence::LeftBehind) => true,
        Some(Absence::Named | Absence::Unresponsive) => !member.answers,
        None => is_skipped && !row.level().delays(target, &view.cluster),
    };
    member
}

/// The quorum depends on each of the `critical` voters.
fn report(cluster: &Level, target: &Level, members: Vec<UpgradeMember>, critical: &[Name]) -> UpgradeReport {
    let old = || members.iter().filter(|member| !member.is_upgraded && !member.is_left_out);
    // An unfit voter goes first, because the quorum does not depend on it. The leader goes last, so that leadership
    // changes only once.
    let order = |member: &&UpgradeMember| (critical.contains(&member.name), member.leads, member.votes);
    let next = old().filter(|member| member.answers).min_by_key(order);
    let mut report = UpgradeReport::default();
    (report.cluster, report.target) = (cluster.to_string(), target.to_string());
    report.is_complete = !cluster.is_behind(target);
    report.next = next.map(|member| member.name.clone());
    report.blocked_by = old().filter(|member| !member.answers).map(|member| member.name.clone()).collect();
    if !report.is_complete {
        report.pauses = pauses(cluster.sqlite != target.sqlite, next, &members, critical);
    }
    report.members = members;
    report
}

/// The interruptions that clients will see during the remaining steps.
fn pauses(
    changes_sqlite: bool,
    next: Option<&UpgradeMember>,
    members: &[UpgradeMember],
    critical: &[Name],
) -> Vec<String> {
    let mut pauses = Vec::new();
    if let Some(next) = next.filter(|next| critical.contains(&next.name)) {
        pauses.push(format!("While {} restarts, the cluster has no quorum.", next.name));
    }
    let upgraded = || members.iter().filter(|member| member.is_upgraded && member.answers);
    if upgraded().next().is_some() && !upgraded().any(|member| member.serves) {
        let until =
            if changes_sqlite { "the members have compared their rows" } else { "the schema migrations are applied" };
        pauses.push(format!("Upgraded members wait. After the last old member stops, no member serves until {until}."));
    }
    if changes_sqlite {
        pauses.push("The SQLite version changes. At the end, writes wait while all indexes are rebuilt.".to_owned());
    }
    pauses
}

#[cfg(test)]
mod tests {
    use super::super::version_compatibility::tests::level_of;
    use super::*;

    /// Members by letters: **u**pgraded, **a**nswers, **s**erves, **v**otes, **l**eads, left **o**ut, **c**ritical.
    fn report_of(members: &[&str]) -> UpgradeReport {
        let member = |(number, letters): (u32, &&str)| {
            let mut member = UpgradeMember::new(format!("c{number}").parse().unwrap());
            [member.is_upgraded, member.answers, member.serves, member.votes, member.leads, member.is_left_out] =
                ['u', 'a', 's', 'v', 'l', 'o'].map(|letter| letters.contains(letter));
            member
        };
        let critical = (1..).zip(members).filter(|(_, letters)| letters.contains('c'));
        let critical: Vec<Name> = critical.map(|numbered| member(numbered).name).collect();
        report(&level_of(1), &level_of(2), (1..).zip(members).map(member).collect(), &critical)
    }

    #[test]
    fn members_without_a_vote_are_next_and_the_leader_is_last() {
        let next = |members: &[&str]| report_of(members).next.map(|name| name.to_string());
        assert_eq!(next(&["asvl", "asv", "uasv", "as"]).unwrap(), "c4");
        assert_eq!(next(&["asvl", "asv", "uasv", "uas"]).unwrap(), "c2");
        assert_eq!(next(&["asvl", "uasv", "uasv", ""]).unwrap(), "c1");
        assert_eq!(next(&["uasvl", "uasv", "v"]), None);
        assert_eq!(next(&["asvlc", "asvc", "av"]).unwrap(), "c3");
    }

    #[test]
    fn a_silent_member_blocks_until_it_is_left_out() {
        assert_eq!(report_of(&["uasvl", "uasv", "v"]).blocked_by, ["c3".parse::<Name>().unwrap()]);
        assert!(report_of(&["uasvl", "uasv", "vo"]).blocked_by.is_empty());
    }

    #[test]
    fn pauses_are_announced() {
        assert!(report_of(&["asvl", "asv", "uasv"]).pauses.is_empty());
        assert_eq!(report_of(&["asvlc", "v", "uasvc"]).pauses, ["While c1 restarts, the cluster has no quorum."]);
        assert!(report_of(&["asvl", "asv", "uav"]).pauses[0].starts_with("Upgraded members wait."));
    }
}
