//! Members whose database is corrupt, and what their rebuilds wait for.

use microcluster_client::{MemberProbe, Name};

use super::problem::Problem;
use super::survey::Survey;

pub(super) fn of_member(name: &Name, record: &MemberProbe) -> Option<Problem> {
    Some(match record.damage.clone() {
        Some(reason) => Problem::Damaged { member: name.to_string(), reason },
        None => Problem::corrupt(name.to_string(), record.corruption.clone()?, record.rebuild_obstacle.clone()),
    })
}

/// The members that are being rebuilt without a running transfer.
pub(super) fn of_cluster(survey: &Survey) -> impl Iterator<Item = Problem> {
    let rebuilding = survey.members.iter().filter(|report| report.is_rebuilding && report.status.is_online());
    let names = rebuilding.map(|report| report.name.to_string());
    names.filter(|name| survey.steps().all(|step| step.member != *name)).map(|member| Problem::Rebuilding { member })
}

#[cfg(test)]
mod tests {
    use microcluster_client::{ProbeResult, Role, Timestamp};

    use super::*;
    use crate::modules::health::diagnosis;

    #[test]
    fn only_the_cause_is_reported() {
        let (member, text) = (|| "c3".to_owned(), || "text".to_owned());
        let mut survey = Survey::example("c1", &["ONLINE"; 3]);
        let probe = survey.probe_mut("c3");
        (probe.write, probe.lag, probe.storage_errors) = (ProbeResult::failed("late"), Some(text()), vec![text()]);
        survey.members[2].disk_hangs = true;
        assert_eq!(diagnosis::of(&survey, Timestamp::now()), [Problem::Storage { member: member(), failure: text() }]);

        let probe = survey.probe_mut("c3");
        (probe.shortage, probe.corruption, probe.rebuild_obstacle) = (Some(text()), Some(text()), Some(text()));
        let corrupt = Problem::Corrupt { member: member(), reason: text(), obstacle: text() };
        assert_eq!(diagnosis::of(&survey, Timestamp::now()), [corrupt]);

        let mut survey = Survey::example("c1", &["ONLINE", "ONLINE", "UNREACHABLE"]);
        let report = &mut survey.members[2];
        (report.role, report.is_rebuilding, report.lacks_data) = (Role::Spare, true, true);
        assert_eq!(diagnosis::of(&survey, Timestamp::now()), [Problem::Rebuilding { member: member() }]);
    }
}
