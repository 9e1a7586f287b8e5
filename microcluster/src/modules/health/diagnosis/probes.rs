//! Problems that the members' probes reveal: failed test writes, and settings that differ.

use std::collections::BTreeMap;

use microcluster_client::{Member, MemberStatus, Name, Role, StepProgress};

use super::connectivity::list;
use super::problem::Problem;
use super::survey::Survey;

/// Why a member does not keep up with the log.
pub(super) fn lag<'a>(survey: &'a Survey, member: &Name) -> Option<&'a String> {
    let probed = survey.probes.get(member).and_then(|probe| probe.lag.as_ref());
    probed.or_else(|| survey.report_of(member)?.lag.as_ref())
}

/// The failed test writes, by reason. Leaves out members whose disk, shortage, lag or upgrade is reported as the cause.
pub(super) fn of_writes(survey: &Survey, is_upgrading: bool) -> Vec<Problem> {
    let is_any_writing = survey.probes.values().any(|probe| probe.write.error.is_none());
    let is_explained = |member: &Member| {
        let is_impaired = super::shortages::is_impaired(survey, &member.name);
        let is_unknown = survey.unreported.contains(&member.name);
        let is_joining = member.is_rebuilding || transfers(survey).any(|step| step.member == member.name.as_str());
        let is_slow = member.disk_hangs || lag(survey, &member.name).is_some() && is_any_writing;
        is_joining || is_slow || is_impaired || is_unknown || is_upgrading && member.status == MemberStatus::Upgrading
    };
    let mut failed: BTreeMap<&String, Vec<&Name>> = BTreeMap::new();
    let mut changing = Vec::new();
    for member in survey.members.iter().filter(|report| !is_explained(report)) {
        let Some(reason) = survey.probes.get(&member.name).and_then(|probe| probe.write.error.as_ref()) else {
            continue;
        };
        // The member list is newer than the report, so it may have another joiner.
        let joining = || (member.role == Role::Pending).then(|| "joining".to_owned());
        match survey.report.operations.get(&member.name).cloned().or_else(joining) {
            Some(procedure) => changing.push(Problem::MembershipChange { member: member.name.to_string(), procedure }),
            None => failed.entry(reason).or_default().push(&member.name),
        }
    }
    match failed.keys().next() {
        Some(reason) if !is_any_writing => vec![Problem::NoWrites { reason: (*reason).clone() }],
        _ => failed
            .into_iter()
            .map(|(reason, names)| Problem::Unconfirmed { members: list(names), reason: reason.clone() })
            .chain(changing)
            .collect(),
    }
}

/// The members that are joining or being rebuilt, and whose transfer is running.
pub(super) fn of_joiners(survey: &Survey) -> impl Iterator<Item = Problem> {
    transfers(survey).filter(|step| step.error.is_none()).map(|step| Problem::Joining { member: step.member.clone() })
}

fn transfers(survey: &Survey) -> impl Iterator<Item = &StepProgress> {
    let joiners = survey.members.iter().filter(|report| report.role == Role::Pending || report.is_rebuilding);
    joiners.filter_map(|joiner| survey.steps().find(|step| step.member == joiner.name.as_str()))
}

/// The settings that must be equal and are not.
pub(super) fn of_settings(survey: &Survey) -> Vec<Problem> {
    let mut settings: BTreeMap<&String, BTreeMap<&String, Vec<&Name>>> = BTreeMap::new();
    for (member, probe) in &survey.probes {
        for (name, value) in &probe.settings {
            settings.entry(name).or_default().entry(value).or_default().push(member);
        }
    }
    let differing = settings.into_iter().filter(|(_, values)| values.len() > 1);
    let problems = differing.map(|(name, values)| {
        let values: Vec<_> = values.into_iter().map(|(value, names)| format!("{value} on {}", list(names))).collect();
        Problem::Setting { name: name.clone(), values: values.join("; ") }
    });
    problems.collect()
}

#[cfg(test)]
mod tests {
    use microcluster_client::{ProbeResult, Timestamp};

    use super::*;
    use crate::modules::health::diagnosis;

    #[test]
    fn a_cluster_is_healthy_only_if_every_member_has_confirmed_a_write() {
        let mut survey = Survey::example("c1", &["ONLINE"; 3]);
        let reason = "late".to_owned();
        for name in ["c2", "c3"] {
            survey.probe_mut(name).write = ProbeResult::failed(&reason);
        }
        let unconfirmed = Problem::Unconfirmed { members: "c2, c3".into(), reason: reason.clone() };
        assert_eq!(diagnosis::of(&survey, Timestamp::now()), [unconfirmed]);
        survey.probe_mut("c1").write = ProbeResult::failed(&reason);
        assert_eq!(diagnosis::of(&survey, Timestamp::now()), [Problem::NoWrites { reason }]);
        assert_ne!(diagnosis::of(&Survey::example("c1", &[]), Timestamp::now()), [], "no evidence at all");
    }

    #[test]
    fn settings_are_compared_among_the_members_that_declare_them() {
        let mut survey = Survey::example("c1", &["ONLINE"; 4]);
        for name in ["c1", "c2"] {
            survey.probe_mut(name).settings.insert("--kinds".into(), "none".into());
        }
        assert_eq!(of_settings(&survey), []);
        survey.probe_mut("c3").settings.insert("--kinds".into(), "kubernetes".into());
        let values = "kubernetes on c3; none on c1, c2".to_owned();
        assert_eq!(of_settings(&survey), [Problem::Setting { name: "--kinds".into(), values }]);
    }

    #[test]
    fn a_transfer_or_its_error_explains_the_failed_write_of_a_joiner() {
        let (mut survey, member) = (Survey::example("c1", &["ONLINE"; 2]), || "c2".to_owned());
        survey.members[1].role = Role::Pending;
        survey.probe_mut("c2").write = ProbeResult::failed("starting");
        let mut step = StepProgress::default();
        step.member = member();
        survey.probe_mut("c2").steps = Some(vec![step.clone()]);
        assert_eq!(diagnosis::of(&survey, Timestamp::now()), [Problem::Joining { member: member() }]);
        step.error = Some("no space".into());
        survey.probe_mut("c2").steps = Some(vec![step]);
        let failed = Problem::Snapshot { member: member(), reason: "no space".into() };
        assert_eq!(diagnosis::of(&survey, Timestamp::now()), [failed]);
    }
}
