//! Combines the problems of the members with the verdicts on the cluster, and orders them.

use std::collections::{BTreeMap, BTreeSet};

use microcluster_client::{DaemonStatus, Member, MemberStatus, Name, Role, Timestamp, UpgradeStatus};

use super::declaration::{Explanation, Severity};
use super::other_side::OtherSide;
use super::problem::Problem;
use super::survey::Survey;
use super::{
    backups, connectivity, disks, divergence, evidence, expiry, explanations, lost_quorum, member, probes, rebuilds,
    shortages,
};

/// A cluster of so many members can survive the loss of one.
const MEMBERS_SAFE: usize = 3;

/// What is wrong now: an outage first, and causes before their consequences.
pub fn of(survey: &Survey, now: Timestamp) -> Vec<Problem> {
    with_severity(survey, now, Severity::Error)
}

/// What `status` mentions although it fails no check.
pub fn warnings(survey: &Survey, now: Timestamp) -> Vec<Problem> {
    with_severity(survey, now, Severity::Warning)
}

fn with_severity(survey: &Survey, now: Timestamp, severity: Severity) -> Vec<Problem> {
    let mut problems = connectivity::of_quorum(survey);
    problems.extend(survey.online().flat_map(|name| member::problems(survey, name, now)));
    problems.extend(of_cluster(survey, now));
    problems.extend(evidence::of_survey(survey));
    let explanations = explanations::of_cluster(&problems);
    // Voters that wait before an entry serve no quorum, although they respond. Every member then names that cause.
    if explanations.contains(&Explanation::WaitingReplay) && !lost_quorum::is_majority_missing(survey) {
        problems.retain(|problem| !matches!(problem, Problem::NoQuorum { .. } | Problem::PossibleVoters { .. }));
    }
    problems.retain(|problem| problem.severity() == severity && !problem.is_explained_by(&explanations));
    problems.sort_by_key(Problem::rank);
    problems
}

/// The problems of which the contacted member is the author, without the warnings.
pub fn exported(survey: &Survey, now: Timestamp) -> Vec<Problem> {
    let contact = &survey.report.name;
    let is_leader = survey.leader() == Some(contact) && connectivity::has_quorum(survey);
    let mut problems = of_contact(survey, now);
    if is_leader {
        problems.extend(of_cluster(survey, now));
    }
    let is_own =
        |problem: &Problem| matches!(problem, Problem::Incomplete { member, .. } if member == contact.as_str());
    problems.extend(evidence::of_survey(survey).into_iter().filter(|problem| is_leader || is_own(problem)));
    problems.retain(|problem| problem.severity() == Severity::Error);
    problems
}

/// The errors of the contacted member itself.
pub(crate) fn of_contact(survey: &Survey, now: Timestamp) -> Vec<Problem> {
    let mut problems = connectivity::of_quorum(survey);
    problems.extend(member::problems(survey, &survey.report.name, now));
    problems.retain(|problem| problem.severity() == Severity::Error);
    problems
}

/// The verdicts that need the records of all members, or that are about the cluster's shared state.
fn of_cluster(survey: &Survey, now: Timestamp) -> Vec<Problem> {
    let (members, upgrade) = (&survey.members, pending_upgrade(survey));
    let mut problems = of_writes(survey, upgrade.is_some());
    let other_side = OtherSide::of(survey);
    if connectivity::has_quorum(survey) {
        problems.extend(other_side.problems());
    }
    problems.extend(rebuilds::of_cluster(survey));
    problems.extend(divergence::of_cluster(survey));
    let joiners = survey.probes.iter().filter(|(name, _)| !survey.has_record(name));
    problems.extend(joiners.flat_map(|(_, record)| shortages::failed_snapshots(record)));
    let divergences = survey.reports().flat_map(|report| &report.divergences);
    let diverged: BTreeSet<_> = divergences.filter_map(|event| event.member.clone()).collect();
    problems.extend(diverged.into_iter().map(|member| Problem::LogDiverged { member }));
    for member in members {
        let name = &member.name;
        // The list keeps a stall until the leader's next heartbeat, for example after a full disk was cleared.
        let has_recovered = survey.probes.get(name).is_some_and(|record| record.write.error.is_none())
            && probes::lag(survey, name).is_none();
        let hangs = (member.disk_hangs && !has_recovered).then(|| Problem::DiskHangs { member: name.to_string() });
        problems.extend(hangs.filter(|problem| !problem.is_explained_by(&explanations::of_member(survey, name))));
        problems.extend(connectivity::of_member(survey, &other_side, member, upgrade.is_some()));
        problems.extend(member.clock_ahead_ms.map(|_| Problem::Clock { member: name.to_string() }));
    }
    problems.extend(upgrade.map(|waits| Problem::Upgrade { waits }));
    let voters = members.iter().filter(|member| member.role == Role::Voter).count();
    // The advice has no effect unless enough members can take a vote.
    let can_vote =
        |it: &&Member| it.role != Role::Pending && !it.is_rebuilding && !it.never_votes && it.status.is_online();
    if members.iter().filter(can_vote).count() >= MEMBERS_SAFE && voters < MEMBERS_SAFE {
        problems.push(Problem::FewVoters { voters });
    }
    let absent: Vec<&str> = survey.report.absent_machines.iter().map(Name::as_str).collect();
    problems.extend((!absent.is_empty()).then(|| Problem::AbsentMachines { names: absent.join(", ") }));
    problems.extend(probes::of_joiners(survey));
    problems.extend(probes::of_settings(survey));
    // A member without a quorum knows only old results.
    let jobs = survey.reports().filter(|report| report.quorum).flat_map(|report| &report.jobs);
    let jobs: BTreeMap<_, _> = jobs.filter_map(|(name, job)| Some((name.clone(), job.error.clone()?))).collect();
    problems.extend(jobs.into_iter().map(|(name, reason)| Problem::Job { name, reason }));
    problems.extend(expiry::of_cluster(survey, now));
    problems.extend(backups::of_bucket(survey, now));
    problems
}

/// What stops all writes although there is a quorum, or else the test writes that have failed for an unknown reason.
fn of_writes(survey: &Survey, is_upgrading: bool) -> Vec<Problem> {
    let mut outages = Vec::from_iter(shortages::of_cluster(survey));
    if connectivity::has_quorum(survey) {
        outages.extend(disks::of_cluster(survey).filter(|_| !outages.contains(&Problem::NoneApplies)));
        if survey.report.upgrade.is_some() && survey.reports().all(|report| report.upgrade.is_some()) {
            outages.push(Problem::NoneServes);
        }
    }
    let is_explained = !outages.is_empty()
        || !connectivity::of_quorum(survey).is_empty()
        || survey.probes.iter().any(|(name, record)| record.damage.is_some() || !survey.slow_writes(name).is_empty());
    if is_explained { outages } else { probes::of_writes(survey, is_upgrading) }
}

/// What an upgrade waits for. Without a quorum, the contacted member cannot know which of the others are upgraded.
fn pending_upgrade(survey: &Survey) -> Option<String> {
    fn pending(report: &DaemonStatus) -> Option<&UpgradeStatus> {
        report.upgrade.as_ref().or(report.coming_upgrade.as_ref())
    }
    let failing = survey.reports().filter_map(pending).find(|waits| waits.error.is_some());
    // An upgrade without old members and without an error is about to be applied.
    let waits = failing.or(pending(&survey.report).filter(|waits| !waits.members.is_empty()));
    waits.map(upgrade).or_else(|| upgrade_in(&survey.members)).filter(|_| connectivity::has_quorum(survey))
}

/// What an upgrade waits for, in words.
pub fn upgrade(upgrade: &UpgradeStatus) -> String {
    match (&upgrade.error, &upgrade.members[..]) {
        (Some(error), _) => format!("fails: {error}"),
        (None, []) => "is about to be applied".to_owned(),
        (None, members) => format!("waits for {}", members.iter().map(Name::as_str).collect::<Vec<_>>().join(", ")),
    }
}

/// What an upgrade waits for. A member with the old version knows that only from the list of members.
fn upgrade_in(members: &[Member]) -> Option<String> {
    let members = members.iter();
    let needs_upgrade = |member: &Member| member.status == MemberStatus::NeedsUpgrade;
    let versions = |one: &Member| (one.schema_internal_version, one.schema_external_version, one.extensions.len());
    let newest = members.clone().map(versions).max();
    // The status of a silent member does not say whether it is old.
    let old = members.clone().filter(|member| needs_upgrade(member) || Some(versions(member)) < newest);
    let names: Vec<_> = old.map(|member| member.name.as_str()).collect();
    members.clone().any(needs_upgrade).then(|| format!("waits for {}", names.join(", ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_warning_is_neither_a_problem_nor_exported_and_yields_to_its_cause() {
        let (mut survey, now) = (Survey::example("c1", &["ONLINE"; 3]), Timestamp::now());
        let task = survey.probe_mut("c1").tasks.entry("vacuum".to_owned()).or_default();
        (task.has_warning, task.last_error) = (true, "busy".to_owned());
        let warning = Problem::TaskWarning { member: "c1".into(), name: "vacuum".into(), reason: "busy".into() };
        assert_eq!(warnings(&survey, now), [warning]);
        assert_eq!([of(&survey, now), exported(&survey, now)].concat(), []);

        survey.probe_mut("c1").storage_errors.push("vacuum its database".to_owned());
        assert_eq!(warnings(&survey, now), [], "a fault of the member");
        survey.probe_mut("c1").storage_errors.clear();
        survey.report.quorum = false;
        assert_eq!(warnings(&survey, now), [], "an outage");
    }

    #[test]
    fn an_upgrade_also_waits_for_an_old_member_that_is_silent() {
        let mut members = Survey::example("c1", &["UPGRADING", "UNREACHABLE", "NEEDS UPGRADE"]).members;
        members[0].schema_external_version = 2;
        assert_eq!(upgrade_in(&members).unwrap(), "waits for c2, c3");
        members[1].schema_external_version = 2;
        assert_eq!(upgrade_in(&members).unwrap(), "waits for c3");
    }
}
