//! Members whose database is corrupt, and what their rebuilds wait for.

use microcluster_client::{MemberProbe, StepProgress};

use super::problem::Problem;
use super::survey::Survey;

/// The members that run with a corrupt database, and those that are being rebuilt without a running transfer.
pub(super) fn of(survey: &Survey) -> Vec<Problem> {
    let mut problems = Vec::new();
    for (name, MemberProbe { damage, corruption, rebuild_obstacle, shortage, .. }) in &survey.probes {
        let member = name.to_string();
        if let Some(reason) = damage.clone() {
            problems.push(Problem::Damaged { member, reason });
        } else if let Some(reason) = corruption.clone() {
            if shortage.is_some() && survey.report.status.leader.as_ref().is_some_and(|leader| leader.name == *name) {
                problems.insert(0, Problem::NoWrites { reason: "the leader's database is corrupt".to_owned() });
            }
            let obstacle = rebuild_obstacle.as_deref().unwrap_or("the leader has not agreed yet").to_owned();
            problems.push(Problem::Corrupt { member, reason, obstacle });
        }
    }
    let rebuilding = survey.members.iter().filter(|report| report.is_rebuilding && report.member.status.is_online());
    let names = rebuilding.map(|report| report.member.name.to_string());
    let idle = names.filter(|name| survey.steps.iter().all(|step| step.member != *name));
    problems.extend(idle.map(|member| Problem::Rebuilding { member }));
    problems
}

/// The problem of a daemon that has no usable database, and so no report.
pub fn of_pending_rebuild(steps: &[StepProgress]) -> Option<Problem> {
    steps.iter().find_map(|step| {
        let (member, reason) = (step.member.clone(), step.damage.clone()?);
        Some(match step.error.clone() {
            Some(obstacle) => Problem::Corrupt { member, reason, obstacle },
            None => Problem::AwaitsRebuild { member, reason },
        })
    })
}

#[cfg(test)]
mod tests {
    use microcluster_client::{ProbeResult, Role, Timestamp};

    use super::*;
    use crate::diagnosis;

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
        (report.member.role, report.is_rebuilding, report.lacks_data) = (Role::Spare, true, true);
        assert_eq!(diagnosis::of(&survey, Timestamp::now()), [Problem::Rebuilding { member: member() }]);
    }
}
