//! The backups of the whole cluster, from the reports of all members.

use microcluster::diagnosis::Survey;
use microcluster_client::{BackupStatus, BucketStatus, DaemonStatus, Name};
use serde::Serialize;

#[derive(Serialize)]
pub(super) struct Backups {
    /// Whether a leader has reported. Only it knows whether its uploads succeed.
    has_leader: bool,
    bucket: Option<BucketStatus>,
    members: Vec<MemberBackups>,
    problems: Vec<String>,
}

#[derive(Serialize)]
struct MemberBackups {
    name: Name,
    has_reported: bool,
    /// `None` if the member has no schedule for backup files, or has not reported.
    files: Option<BackupStatus>,
}

impl Backups {
    pub fn of(survey: &Survey, problems: Vec<String>) -> Backups {
        let names = || survey.members.iter().map(|member| &member.name);
        let leader = survey.report.leader.as_ref().and_then(|leader| report_of(survey, &leader.name));
        let leader = leader.filter(|leader| leader.quorum);
        let mut reports = leader.into_iter().chain(names().filter_map(|name| report_of(survey, name)));
        let member = |name: &Name| {
            let report = report_of(survey, name);
            let files = report.and_then(|report| report.backups.clone());
            MemberBackups { name: name.clone(), has_reported: report.is_some(), files }
        };
        Backups {
            has_leader: leader.is_some(),
            bucket: reports.find_map(|report| report.bucket.clone()),
            members: names().map(member).collect(),
            problems,
        }
    }
}

fn report_of<'a>(survey: &'a Survey, name: &Name) -> Option<&'a DaemonStatus> {
    let probed = survey.probes.get(name).and_then(|probe| probe.report.as_deref());
    probed.or((*name == survey.report.name).then_some(&survey.report))
}
