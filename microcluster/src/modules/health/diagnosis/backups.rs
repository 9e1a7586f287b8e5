//! Problems with the backups in S3.

use std::collections::BTreeSet;
use std::time::Duration;

use microcluster_client::{BackupIncident, Timestamp};

use super::problem::Problem;
use super::survey::Survey;

/// A gap in the backups cannot be fixed, so it needs attention only for this time. `doc/alerts.yml` has the same.
const GAP_REPORTED_FOR: Duration = Duration::from_hours(1);
/// The same for lost objects and foreign writers, whose cause the operator has to find.
const INCIDENT_REPORTED_FOR: Duration = Duration::from_hours(24);

/// The leader uploads, so only its status counts. The copies of the other members may be old.
pub(super) fn of_bucket(survey: &Survey, now: Timestamp) -> Vec<Problem> {
    let Some(leader) = survey.leader().and_then(|leader| survey.report_of(leader)) else { return Vec::new() };
    let mut copies = survey.reports().filter(|report| report.quorum).filter_map(|report| report.bucket.as_ref());
    let Some(bucket) = &leader.bucket else {
        let reason = format!("the leader {} has no --backup-to; start all members with it", leader.name);
        return Vec::from_iter(copies.next().map(|_| Problem::Bucket { reason }));
    };
    // A member may notice its own difference before the leader does.
    let mismatches: BTreeSet<&String> = copies.flat_map(|copy| &copy.mismatches).collect();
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
    problems.extend(mismatches.into_iter().map(|reason| Problem::BucketMismatch { reason: reason.clone() }));
    problems.extend(gap);
    problems
}
