//! Problems with scheduled backups, and with the backups in S3.

use std::collections::BTreeMap;
use std::time::Duration;

use microcluster_client::{BackupIncident, DaemonReport, Name, Timestamp};

use super::problem::Problem;
use super::sample::Sample;
use super::survey::Survey;

/// A gap in the backups cannot be fixed, so it needs attention only for this time. `doc/alerts.yml` has the same.
const GAP_REPORTED_FOR: Duration = Duration::from_secs(3600);
/// The same for lost objects and foreign writers, whose cause the operator has to find.
const INCIDENT_REPORTED_FOR: Duration = Duration::from_secs(24 * 3600);

pub(super) fn of(Survey { report, samples, .. }: &Survey, now: Timestamp) -> Vec<Problem> {
    let (status, mut problems) = (&report.status, Vec::new());
    if let Some(reason) = report.backups.as_ref().and_then(|backups| backups.error.clone()) {
        problems.push(Problem::Backup { member: status.name.to_string(), reason });
    }
    let others = samples.iter().filter(|(name, sample)| **name != status.name && sample.backup_failed > 0.0);
    problems.extend(others.map(|(name, _)| {
        let reason = format!("run `microctl status` on {name} for the cause");
        Problem::Backup { member: name.to_string(), reason }
    }));
    problems.extend(of_bucket(report, samples, now));
    problems
}

/// What is wrong with the backups in S3. All members repeat what the leader says, so one sentence is enough.
fn of_bucket(report: &DaemonReport, samples: &BTreeMap<Name, Sample>, now: Timestamp) -> Vec<Problem> {
    let Some(bucket) = &report.bucket else {
        let failed = samples.iter().find(|(_, sample)| sample.bucket_failed > 0.0);
        let reason = failed.map(|(name, _)| format!("run `microctl status` on {name} for the cause"));
        return reason.map(|reason| Problem::Bucket { reason }).into_iter().collect();
    };
    let gap = bucket.gap.iter().filter(|gap| now.since(gap.until).is_none_or(|age| age < GAP_REPORTED_FOR));
    let gap = gap.map(|gap| Problem::Gap { since: gap.since.to_string(), until: gap.until.to_string() });
    let recent = |incident: &Option<BackupIncident>| {
        let incident =
            incident.as_ref().filter(|found| now.since(found.at).is_none_or(|age| age < INCIDENT_REPORTED_FOR));
        incident.map(|incident| incident.message.clone())
    };
    let mut problems = Vec::from_iter(bucket.error.clone().map(|reason| Problem::Bucket { reason }));
    problems.extend(recent(&bucket.foreign_writer).map(|reason| Problem::ForeignWriter { reason }));
    problems.extend(recent(&bucket.loss).map(|reason| Problem::BucketLoss { reason }));
    problems.extend(bucket.mismatches.iter().map(|reason| Problem::BucketMismatch { reason: reason.clone() }));
    problems.extend(gap);
    problems
}
