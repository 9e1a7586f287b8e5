//! Members that cannot apply a committed write, receive a snapshot or use their files, and write-ahead logs that cannot
//! shrink.

use super::problem::Problem;
use super::survey::Survey;

/// What each member lacks. If the leader is one of them, that stops all writes, and comes first.
pub(super) fn of(survey: &Survey) -> Vec<Problem> {
    let leader = survey.report.status.leader.as_ref();
    let short = || survey.probes.iter().filter(|(_, probe)| probe.shortage.is_some() && probe.corruption.is_none());
    let stops_writes = leader.is_some_and(|leader| short().any(|(name, _)| *name == leader.name));
    let members = short().filter_map(|(name, probe)| {
        Some(Problem::Shortage { member: name.to_string(), reason: probe.shortage.clone()? })
    });
    let snapshots = survey
        .steps
        .iter()
        .filter_map(|step| Some(Problem::Snapshot { member: step.member.clone(), reason: step.error.clone()? }));
    stops_writes.then_some(Problem::NoneApplies).into_iter().chain(members).chain(snapshots).collect()
}

/// The failing file operations, except on members whose shortage has the same cause.
pub(super) fn storage_errors(survey: &Survey) -> impl Iterator<Item = Problem> {
    survey.probes.iter().filter(|(name, _)| !is_short(survey, name.as_str())).flat_map(|(name, probe)| {
        let failures = probe.storage_errors.iter().cloned();
        failures.map(|failure| Problem::Storage { member: name.to_string(), failure })
    })
}

/// Whether a shortage or a corrupt database explains the member's other symptoms.
pub(super) fn is_short(survey: &Survey, member: &str) -> bool {
    survey
        .probes
        .iter()
        .any(|(name, probe)| name.as_str() == member && (probe.shortage.is_some() || probe.corruption.is_some()))
}

pub(super) fn large_wals(survey: &Survey) -> impl Iterator<Item = Problem> {
    let probes = survey.probes.iter();
    probes.filter_map(|(name, probe)| {
        Some(Problem::LargeWal { member: name.to_string(), what: probe.large_wal.clone()? })
    })
}

#[cfg(test)]
mod tests {
    use microcluster_client::{ProbeResult, Timestamp};

    use super::*;
    use crate::diagnosis;

    #[test]
    fn a_shortage_is_reported_once_and_stops_writes_only_on_the_leader() {
        let mut survey = Survey::example("c1", &["ONLINE"; 3]);
        let mut make_short = |name: &str| {
            let probe = survey.probe_mut(name);
            (probe.write, probe.shortage) = (ProbeResult::failed("rejected"), Some("more".to_owned()));
            diagnosis::of(&survey, Timestamp::now())
        };
        let shortage = |name: &str| Problem::Shortage { member: name.to_owned(), reason: "more".to_owned() };
        assert_eq!(make_short("c2"), [shortage("c2")]);
        assert_eq!(make_short("c1"), [Problem::NoneApplies, shortage("c1"), shortage("c2")]);
    }
}
