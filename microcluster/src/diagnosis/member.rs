//! The problems that a member has by itself. The same rules apply whichever member is contacted.

use microcluster_client::{DaemonReport, MemberProbe, Name, RunningStatement, StatementKind, Timestamp};

use super::problem::Problem;
use super::survey::Survey;
use super::{disks, divergence, evidence, expiry, probes, rebuilds, shortages};

/// How many log entries a member may have to apply yet.
const BACKLOG_MAX: u64 = 10_000;

pub(super) fn problems(survey: &Survey, name: &Name, now: Timestamp) -> Vec<Problem> {
    let Some(record) = survey.probes.get(name) else { return Vec::new() };
    let member = || name.to_string();
    let mut problems = Vec::from_iter(
        rebuilds::of_member(name, record)
            .or_else(|| shortages::of_member(name, record))
            .or_else(|| disks::of_member(name, record.disk?)),
    );
    problems.extend(record.disk.and_then(|disk| disks::of_inodes(name, disk)));
    problems.extend(divergence::of_member(survey, name, record));
    if survey.has_record(name) {
        problems.extend(shortages::failed_snapshots(record));
        // Corrupt tables explain what is missing.
        if record.corruption.is_none() {
            problems.extend(evidence::of_record(name, record));
        }
    }
    if !shortages::is_impaired(survey, name) {
        problems.extend(symptoms(survey, name, record));
    } else if record.shortage.is_none() {
        // Such a write holds the lock of the whole cluster.
        let writes = survey.slow_writes(name).into_iter().filter(|write| write.kind != StatementKind::Apply);
        problems.extend(writes.map(slow_write));
    }
    problems.extend(record.large_wal.clone().map(|what| Problem::LargeWal { member: member(), what }));
    problems.extend(record.blocked_hook.clone().map(|what| Problem::BlockedHook { member: member(), what }));
    for (subject, reason) in &record.failed_hooks {
        problems.push(Problem::Hook { member: subject.to_string(), reason: format!("on {name}: {reason}") });
    }
    problems.extend(expiry::of_member(survey, name, record, now));
    if let Some(report) = survey.report_of(name) {
        if report.status.quorum && report.upgrade.is_some() {
            problems.push(Problem::Waits { member: subject(survey, name) });
        }
        problems.extend(of_services(report));
    }
    problems
}

/// The problems that a full disk, a shortage or a corrupt database would also cause.
fn symptoms(survey: &Survey, name: &Name, record: &MemberProbe) -> Vec<Problem> {
    let member = || name.to_string();
    let mut problems: Vec<Problem> = survey.slow_writes(name).into_iter().map(slow_write).collect();
    problems
        .extend(record.storage_errors.iter().cloned().map(|failure| Problem::Storage { member: member(), failure }));
    let lag = probes::lag(survey, name);
    if problems.is_empty() && !survey.member(name).is_some_and(|listed| listed.disk_hangs) {
        problems.extend(lag.cloned().map(|lag| Problem::Lagging { member: member(), lag }));
    }
    let Some(report @ DaemonReport { status, .. }) = survey.report_of(name) else { return problems };
    if status.quorum
        && !status.ready
        && record.divergence.reason.is_none()
        && report.upgrade.is_none()
        && report.lag.is_none()
    {
        problems.push(Problem::NotStarted { member: subject(survey, name) });
    }
    let entries = status.database.last_log_index.saturating_sub(status.database.applied_index);
    if entries > BACKLOG_MAX && lag.is_none() {
        problems.push(Problem::Behind { member: subject(survey, name), entries });
    }
    // Tasks fail as a consequence of a lost quorum.
    for (task, failure) in record.tasks.iter().filter(|(_, task)| task.is_failing && status.quorum) {
        problems.push(Problem::Task { member: member(), name: task.clone(), reason: failure.last_error.clone() });
    }
    problems
}

/// The failing checks, backups, sign-ins and additional servers.
fn of_services(report: &DaemonReport) -> Vec<Problem> {
    let (member, mut problems) = (|| report.status.name.to_string(), Vec::new());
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
    if *name == survey.report.status.name { "This member".to_owned() } else { name.to_string() }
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
