//! Derives the list of problems from a survey, and orders it.

use std::collections::BTreeMap;

use microcluster_client::{
    Member, MemberReport, MemberStatus, Name, Role, RunningStatement, StatementKind, Timestamp, UpgradeStatus,
};

use super::disks::{disk, has_space};
use super::problem::Problem;
use super::survey::Survey;
use super::{backups, connectivity, expiry, hooks, probes, rebuilds, shortages};

/// A cluster of so many members can survive the loss of one.
const MEMBERS_SAFE: usize = 3;
/// How many log entries this member may have to apply yet.
const BACKLOG_MAX: u64 = 10_000;

/// What is wrong now, the worst first.
pub fn of(survey: &Survey, now: Timestamp) -> Vec<Problem> {
    let Survey { report, members, samples, .. } = survey;
    let (status, has_quorum) = (&report.status, connectivity::has_quorum(survey));
    let mut problems = connectivity::of_quorum(survey);
    problems.extend(rebuilds::of(survey));
    problems.extend(shortages::of(survey));
    // A shortage causes the other symptoms of its member.
    let is_short = |name: &str| shortages::is_short(survey, name);
    problems.extend(report.slow_writes.iter().filter(|write| !is_short(&write.member)).map(slow_write));
    if has_quorum && !problems.contains(&Problem::NoneApplies) && !has_space(members, samples) {
        let full = samples.iter().filter(|(_, sample)| sample.disk_full > 0.0).map(|(name, _)| name.as_str());
        problems.push(Problem::TooManyFullDisks { full: full.collect::<Vec<_>>().join(", ") });
    }
    if has_quorum && report.upgrade.is_some() {
        problems.push(if survey.none_serves { Problem::NoneServes } else { Problem::Waits });
    }
    // An upgrade without old members and without an error is about to be applied.
    let waits = report.upgrade.as_ref().or(report.coming_upgrade.as_ref());
    let waits = waits.filter(|waits| waits.error.is_some() || !waits.members.is_empty());
    let waits = waits.map(upgrade).or_else(|| upgrade_in(members));
    // Without a quorum this member cannot know which of the others are upgraded.
    let waits = waits.filter(|_| has_quorum);
    if report.slow_writes.is_empty() && !problems.iter().any(Problem::stops_writes) {
        problems.extend(probes::of_writes(survey, waits.is_some()));
    }
    problems.extend(shortages::storage_errors(survey));
    let diverged = report.divergences.iter().filter_map(|event| event.member.clone());
    problems.extend(diverged.map(|member| Problem::Diverged { member }));
    for member in members {
        // A write that fails and is repeated looks like one that hangs.
        let is_failing = survey.probes.get(&member.member.name).is_some_and(|probe| !probe.storage_errors.is_empty());
        if member.disk_hangs && !is_failing && !is_short(member.member.name.as_str()) {
            problems.push(Problem::DiskHangs { member: member.member.name.to_string() });
        }
        let name = &member.member.name;
        let is_reported = member.disk_hangs || report.slow_writes.iter().any(|write| write.member == name.as_str());
        let lag = probes::lag(survey, name).filter(|_| !is_reported && !is_failing);
        problems.extend(lag.map(|lag| Problem::Lagging { member: name.to_string(), lag: lag.clone() }));
        problems.extend(connectivity::of_member(survey, member, waits.is_some()));
    }
    let is_reported = problems.iter().any(|problem| matches!(problem, Problem::TooManyFullDisks { .. }));
    let disks =
        samples.iter().filter(|(name, sample)| !is_short(name.as_str()) && (!is_reported || sample.disk_full == 0.0));
    problems.extend(disks.filter_map(|(name, sample)| disk(name, sample)));
    problems.extend(shortages::large_wals(survey));
    problems.extend(waits.map(|waits| Problem::Upgrade { waits }));
    if has_quorum
        && !status.ready
        && report.upgrade.is_none()
        && report.lag.is_none()
        && !is_short(status.name.as_str())
        && !problems.iter().any(|problem| matches!(problem, Problem::Damaged { .. }))
    {
        problems.push(Problem::NotStarted);
    }
    let voters = members.iter().filter(|member| member.member.role == Role::Voter).count();
    let full = members.iter().filter(|member| member.member.role != Role::Pending && !member.is_rebuilding).count();
    if full >= MEMBERS_SAFE && voters < MEMBERS_SAFE {
        problems.push(Problem::FewVoters { voters });
    }
    let entries = status.database.last_log_index.saturating_sub(status.database.applied_index);
    if entries > BACKLOG_MAX && !is_short(status.name.as_str()) && probes::lag(survey, &status.name).is_none() {
        problems.push(Problem::Behind { entries });
    }
    problems.extend(probes::of_joiners(survey));
    problems.extend(probes::of_settings(survey));
    let failed = |all: &BTreeMap<String, String>| all.clone().into_iter();
    problems.extend(failed(&report.failed_checks).map(|(name, reason)| Problem::Check { name, reason }));
    let jobs = report.jobs.iter().filter_map(|(name, job)| Some((name.clone(), job.error.clone()?)));
    problems.extend(jobs.map(|(name, reason)| Problem::Job { name, reason }));
    // Tasks fail as a consequence while writes do.
    if !problems.iter().any(Problem::stops_writes) {
        problems.extend(failing_tasks(survey));
    }
    problems.extend(hooks::of(survey));
    problems.extend(expiry::of(survey, now));
    problems.extend(backups::of(survey, now));
    let issuers = report.failed_issuers.iter();
    problems.extend(issuers.map(|(name, reason)| Problem::Issuer { name: name.to_string(), reason: reason.clone() }));
    let closed = report.closed_servers.iter();
    problems.extend(
        closed.map(|(name, closed)| Problem::ClosedServer { name: name.to_string(), reason: closed.reason.clone() }),
    );
    let clocks = members.iter().filter(|member| member.clock_ahead_ms.is_some());
    problems.extend(clocks.map(|member| Problem::Clock { member: member.member.name.to_string() }));
    problems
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
fn upgrade_in(members: &[MemberReport]) -> Option<String> {
    let members = members.iter().map(|report| &report.member);
    let needs_upgrade = |member: &Member| member.status == MemberStatus::NeedsUpgrade;
    let versions = |one: &Member| (one.schema_internal_version, one.schema_external_version, one.extensions.len());
    let newest = members.clone().map(versions).max();
    // The status of a silent member does not say whether it is old.
    let old = members.clone().filter(|member| needs_upgrade(member) || Some(versions(member)) < newest);
    let names: Vec<_> = old.map(|member| member.name.as_str()).collect();
    members.clone().any(needs_upgrade).then(|| format!("waits for {}", names.join(", ")))
}

/// The background tasks and member jobs that fail on any member.
fn failing_tasks(Survey { report, probes, .. }: &Survey) -> Vec<Problem> {
    let others = probes.iter().filter(|(name, _)| **name != report.status.name);
    let mut problems = Vec::new();
    for (member, tasks) in
        others.map(|(name, probe)| (name, &probe.tasks)).chain([(&report.status.name, &report.tasks)])
    {
        for (name, task) in tasks.iter().filter(|(_, task)| task.is_failing) {
            let (name, reason) = (name.clone(), task.last_error.clone());
            problems.push(Problem::Task { member: member.to_string(), name, reason });
        }
    }
    problems
}

fn slow_write(write: &RunningStatement) -> Problem {
    let mut what = format!("{} s on {}", write.elapsed_ms / 1_000, write.member);
    if !write.client.is_empty() {
        what += &format!(" for {}", write.client);
    }
    if !write.sql.is_empty() {
        what += &format!(" ({:.80})", write.sql);
    }
    match write.kind {
        StatementKind::Apply => Problem::SlowApply { what },
        _ => Problem::SlowWrite { what, id: write.id.clone() },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_upgrade_also_waits_for_an_old_member_that_is_silent() {
        let mut members = Survey::example("c1", &["UPGRADING", "UNREACHABLE", "NEEDS UPGRADE"]).members;
        members[0].member.schema_external_version = 2;
        assert_eq!(upgrade_in(&members).unwrap(), "waits for c2, c3");
        members[1].member.schema_external_version = 2;
        assert_eq!(upgrade_in(&members).unwrap(), "waits for c3");
    }
}
