//! The problems that a member has by itself. The same rules apply whichever member is contacted.

use microcluster_client::{DaemonStatus, MemberProbe, Name, RunningStatement, StatementKind, Timestamp};

use super::problem::Problem;
use super::survey::Survey;
use super::{disks, divergence, evidence, expiry, explanations, probes, rebuilds, shortages};

/// How many log entries a member may have to apply yet.
const BACKLOG_MAX: u64 = 10_000;

pub(super) fn problems(survey: &Survey, name: &Name, now: Timestamp) -> Vec<Problem> {
    let Some(record) = survey.probes.get(name) else { return Vec::new() };
    let member = || name.to_string();
    let mut problems = Vec::from_iter(rebuilds::of_member(name, record));
    problems.extend(shortages::of_member(name, record));
    problems.extend(record.disk.and_then(|disk| disks::of_member(name, disk)));
    problems.extend(record.disk.and_then(|disk| disks::of_inodes(name, disk)));
    problems.extend(divergence::of_member(survey, name, record));
    if survey.has_record(name) {
        problems.extend(shortages::failed_snapshots(record));
        // Corrupt tables explain what is missing.
        if record.corruption.is_none() {
            problems.extend(evidence::of_record(name, record));
        }
    }
    problems.extend(symptoms(survey, name, record));
    problems.extend(record.large_wal.clone().map(|what| Problem::LargeWal { member: member(), what }));
    problems.extend(record.blocked_hook.clone().map(|what| Problem::BlockedHook { member: member(), what }));
    for reason in record.rejected_settings.clone() {
        problems.push(Problem::RejectedSetting { member: member(), reason });
    }
    for (subject, reason) in &record.failed_hooks {
        problems.push(Problem::Hook { member: subject.to_string(), reason: format!("on {name}: {reason}") });
    }
    problems.extend(expiry::of_member(survey, name, record, now));
    if let Some(report) = survey.report_of(name) {
        if report.upgrade.is_some() {
            problems.push(Problem::Waits { member: subject(survey, name) });
        }
        problems.extend(of_services(report));
    }
    let explanations = explanations::of_member(survey, name);
    problems.retain(|problem| !problem.is_explained_by(&explanations));
    problems
}

/// The problems that a full disk, a shortage or a corrupt database would also cause.
fn symptoms(survey: &Survey, name: &Name, record: &MemberProbe) -> Vec<Problem> {
    let member = || name.to_string();
    let mut problems: Vec<Problem> = survey.slow_writes(name).into_iter().map(slow_write).collect();
    problems
        .extend(record.storage_errors.iter().cloned().map(|failure| Problem::Storage { member: member(), failure }));
    problems.extend(probes::lag(survey, name).cloned().map(|lag| Problem::Lagging { member: member(), lag }));
    let Some(report) = survey.report_of(name) else { return problems };
    // Only the lag in the same report is the reason for its `ready`.
    if !report.ready && report.lag.is_none() {
        problems.push(Problem::NotStarted { member: subject(survey, name) });
    }
    let entries = report.database.last_log_index.saturating_sub(report.database.applied_index);
    if entries > BACKLOG_MAX {
        problems.push(Problem::Behind { member: subject(survey, name), entries });
    }
    for (name, task) in &record.tasks {
        let (name, reason) = (name.clone(), task.last_error.clone());
        if task.is_failing {
            problems.push(Problem::Task { member: member(), name, reason });
        } else if task.has_warning {
            problems.push(Problem::TaskWarning { member: member(), name, reason });
        }
    }
    problems
}

/// The failing checks, backups, sign-ins and additional servers.
fn of_services(report: &DaemonStatus) -> Vec<Problem> {
    let (member, mut problems) = (|| report.name.to_string(), Vec::new());
    for (name, reason) in report.failed_checks.clone() {
        problems.push(Problem::Check { member: member(), name, reason });
    }
    if let Some(reason) = report.backups.as_ref().and_then(|backups| backups.error.clone()) {
        problems.push(Problem::Backup { member: member(), reason });
    }
    for (name, reason) in report.failed_issuers.clone() {
        problems.push(Problem::Issuer { member: member(), name: name.to_string(), reason });
    }
    for (name, closed) in report.closed_servers.clone() {
        problems.push(Problem::ClosedServer { member: member(), name: name.to_string(), reason: closed.reason });
    }
    problems
}

/// The member as the subject of a sentence.
fn subject(survey: &Survey, name: &Name) -> String {
    if *name == survey.report.name { "This member".to_owned() } else { name.to_string() }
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
