//! Members that wait before a log entry that their binary cannot apply.

use microcluster_client::{MemberProbe, Name, Role};

use super::connectivity::list;
use super::other_side::OtherSide;
use super::problem::Problem;
use super::survey::Survey;

pub(super) fn of_member(name: &Name, record: &MemberProbe) -> Option<Problem> {
    record.divergence.waits_before_index?;
    Some(Problem::WaitsForRelease { member: name.to_string(), reason: record.shortage.clone()? })
}

/// The outage, if a voter waits and no voter without a mark can write.
pub(super) fn of_cluster(survey: &Survey) -> Option<Problem> {
    let (mut waiting, mut absent) = (Vec::new(), Vec::new());
    let other_side = OtherSide::of(survey);
    for member in survey.members.iter().filter(|member| member.role == Role::Voter) {
        let Some(record) = survey.probes.get(&member.name) else {
            absent.extend(other_side.is_safe_to_start(member).then_some(&member.name));
            continue;
        };
        match record.divergence.waits_before_index.zip(record.shortage.as_ref()) {
            Some((index, reason)) => waiting.push((index, reason, &member.name)),
            None if record.divergence.reason.is_none() && record.write.error.is_none() => return None,
            None => {}
        }
    }
    let (_, reason, _) = waiting.iter().max()?;
    Some(Problem::AllWaitForRelease {
        members: list(waiting.iter().map(|(.., name)| *name)),
        reason: (*reason).clone(),
        absent: list(absent),
    })
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use microcluster_client::{ProbeResult, Timestamp};

    use super::*;
    use crate::modules::health::diagnosis;

    fn advice(statuses: [&str; 3], waiting: &[&str], marked: &[&str]) -> Vec<String> {
        let mut survey = Survey::example("c1", &statuses);
        for name in waiting {
            let record = survey.probe_mut(name);
            record.write = ProbeResult::failed("rejected");
            record.shortage = Some("it fails".to_owned());
            record.divergence.waits_before_index = Some(7);
        }
        marked.iter().for_each(|name| survey.probe_mut(name).divergence.reason = Some("it differed".to_owned()));
        diagnosis::of(&survey, Timestamp::now()).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn absent_voters_come_first_then_the_release_and_last_the_skip() {
        let [outage] = &advice(["ONLINE", "ONLINE", "UNREACHABLE"], &["c1", "c2"], &[])[..] else { panic!() };
        let steps = ["able to apply it: c3.", "the release that wrote the entry on: c1, c2.", "edit --skip-entry"];
        let positions = steps.map(|step| outage.find(step).expect(outage));
        assert!(positions.is_sorted(), "{outage}");
    }

    #[test]
    fn a_member_without_a_quorum_names_the_release_first_while_the_voters_respond() {
        let mut survey = Survey::example("c2", &["ONLINE"; 3]);
        survey.report.quorum = false;
        survey.probes.values_mut().for_each(|record| record.write = ProbeResult::failed("no quorum"));
        for name in ["c2", "c3"] {
            let record = survey.probe_mut(name);
            (record.shortage, record.divergence.waits_before_index) = (Some("it fails".to_owned()), Some(7));
        }
        let problems = diagnosis::of(&survey, Timestamp::now());
        assert_matches!(problems[..], [Problem::AllWaitForRelease { .. }], "{problems:?}");
    }

    #[test]
    fn marked_members_neither_end_the_outage_nor_are_advised_for_a_repair() {
        let problems = advice(["ONLINE"; 3], &["c3"], &["c1", "c2"]);
        assert!(problems[0].starts_with("c3 cannot apply a committed write, and must not drop it"), "{problems:?}");
        assert!(problems.len() == 3 && !problems.concat().contains("repair"), "{problems:?}");
    }

    #[test]
    fn a_waiting_member_is_no_outage_while_a_correct_voter_writes() {
        let [problem] = &advice(["ONLINE"; 3], &["c3"], &[])[..] else { panic!() };
        assert!(problem.contains("It is rebuilt once a voter"), "{problem}");
    }
}
