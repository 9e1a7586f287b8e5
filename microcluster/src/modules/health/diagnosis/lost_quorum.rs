//! Decides whether `status` advises a recovery from quorum loss. A recovery can lose writes or split the cluster, so it
//! needs evidence that the voters which still respond cannot form a quorum.

use std::fmt;

use microcluster_client::{MemberStatus, Name, Role};

use super::connectivity::is_reached;
use super::declaration::{Outage, Writes};
use super::problem::Problem;
use super::survey::Survey;

/// How a cluster can continue if its missing voters never return. Its text is the advice.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RecoveryAdvice {
    /// The contacted member is one of two voters, so it has all acknowledged writes.
    RemovePartner(Name),
    /// The offline recovery.
    Edit,
}

impl RecoveryAdvice {
    /// The advice for a survey with these problems. `None` during an election, while a majority responds, and on a
    /// member that only lacks the quorum which others have.
    pub fn of(survey: &Survey, problems: &[Problem]) -> Option<RecoveryAdvice> {
        if problems.first()?.writes() != Writes::Stop(Outage::Voters) || !is_majority_missing(survey) {
            return None;
        }
        let (report, members) = (&survey.report, &survey.members);
        let is_pair = members.len() == 2
            && members.iter().all(|member| member.role == Role::Voter)
            && report.unlisted_voters.is_empty()
            && report.joint_voters.is_empty();
        let partner = members.iter().find(|member| is_pair && member.name != report.name);
        Some(partner.map_or(RecoveryAdvice::Edit, |partner| RecoveryAdvice::RemovePartner(partner.name.clone())))
    }
}

impl fmt::Display for RecoveryAdvice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RecoveryAdvice::RemovePartner(name) => write!(
                f,
                "If {name} is permanently lost, continue alone with `microctl cluster remove {name} --force`. Never \
                 run that on both machines: across a network partition, it causes split brain."
            ),
            RecoveryAdvice::Edit => f.write_str(
                "If a majority of the voters is permanently lost, recover with `microctl cluster edit`; read its help \
                 first, because recovery can lose acknowledged writes.",
            ),
        }
    }
}

/// Whether the voters that respond with their data are too few for a quorum.
pub(super) fn is_majority_missing(survey: &Survey) -> bool {
    let report = &survey.report;
    if survey.members.is_empty() {
        return false;
    }
    let listed = survey.members.iter().filter(|member| member.role == Role::Voter).map(|member| &member.name);
    let all: Vec<Name> = listed.chain(&report.unlisted_voters).cloned().collect();
    let is_blocked = |voters: &Vec<Name>| {
        let missing = voters.iter().filter(|name| is_missing(survey, name)).count();
        missing > 0 && 2 * missing >= voters.len()
    };
    if report.joint_voters.is_empty() { is_blocked(&all) } else { report.joint_voters.iter().any(is_blocked) }
}

/// Whether a member has lost its data, or no member is in contact with it.
fn is_missing(survey: &Survey, name: &Name) -> bool {
    let Some(member) = survey.member(name) else { return !is_reached(survey, name) };
    let is_absent = matches!(member.status, MemberStatus::Unreachable | MemberStatus::NotFound);
    member.lacks_data || is_absent && !member.reaches_others && !is_reached(survey, name)
}

#[cfg(test)]
mod tests {
    use microcluster_client::{ProbeResult, Timestamp};

    use super::*;
    use crate::modules::health::diagnosis;

    const DOWN: &str = "UNREACHABLE";

    fn advice(statuses: &[&str], change: impl FnOnce(&mut Survey)) -> Option<RecoveryAdvice> {
        let mut survey = Survey::example("c1", statuses);
        survey.report.quorum = false;
        survey.probes.values_mut().for_each(|record| record.write = ProbeResult::failed("no leader"));
        change(&mut survey);
        RecoveryAdvice::of(&survey, &diagnosis::of(&survey, Timestamp::now()))
    }

    fn names(names: &[&str]) -> Vec<Name> {
        names.iter().map(|name| name.parse().unwrap()).collect()
    }

    #[test]
    fn a_recovery_is_advised_only_if_a_majority_is_missing() {
        assert_eq!(advice(&["ONLINE"; 3], |_| {}), None, "all voters respond");
        assert_eq!(advice(&["ONLINE", "ONLINE", DOWN], |_| {}), None, "an election");
        assert_eq!(advice(&["ONLINE", DOWN, DOWN], |survey| survey.members[1].reaches_others = true), None);
        assert_eq!(advice(&["ONLINE", DOWN, DOWN], |_| {}), Some(RecoveryAdvice::Edit));
    }

    #[test]
    fn voters_that_only_the_log_names_count() {
        let unlisted = |survey: &mut Survey| survey.report.unlisted_voters = names(&["c2"]);
        assert_eq!(advice(&["ONLINE"], unlisted), Some(RecoveryAdvice::Edit));
        let joint = |survey: &mut Survey| {
            survey.report.joint_voters = vec![names(&["c1", "c2", "c3"]), names(&["c1", "c3"])];
        };
        assert_eq!(advice(&["ONLINE", "ONLINE", DOWN], joint), Some(RecoveryAdvice::Edit));
    }

    #[test]
    fn only_a_voter_with_one_other_member_removes_it() {
        assert_eq!(advice(&["ONLINE", DOWN], |_| {}), Some(RecoveryAdvice::RemovePartner("c2".parse().unwrap())));
        let edit = Some(RecoveryAdvice::Edit);
        assert_eq!(advice(&["ONLINE", DOWN], |survey| survey.members[0].role = Role::StandBy), edit);
        assert_eq!(advice(&["ONLINE", DOWN, "ONLINE"], |survey| survey.members[2].role = Role::Spare), edit);
    }
}
