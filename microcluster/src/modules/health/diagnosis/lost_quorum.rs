//! Decides whether `status` advises a recovery from quorum loss. A recovery can lose writes or split the cluster, so it
//! needs evidence that the voters which still respond cannot form a quorum.

use std::cmp::Reverse;
use std::fmt;

use microcluster_client::{MemberStatus, Name, Role, UntrustedPeer};

use super::connectivity::{is_reached, list};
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
    /// The same on the first of these running members, whose logs are newer than that of the contacted one.
    EditElsewhere(Vec<Name>),
}

impl RecoveryAdvice {
    /// The advice for a survey with these problems. `None` during an election, while a majority responds, and on a
    /// member that only lacks the quorum which others have.
    pub fn of(survey: &Survey, problems: &[Problem]) -> Option<RecoveryAdvice> {
        if problems.first()?.writes() != Writes::Stop(Outage::Voters) || !is_majority_missing(survey) {
            return None;
        }
        let newer = with_newer_logs(survey);
        if !newer.is_empty() {
            return Some(RecoveryAdvice::EditElsewhere(newer));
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
            RecoveryAdvice::EditElsewhere(names) => write!(
                f,
                "Do not recover on this member, because a newer log is on: {}. If a majority of the voters is \
                 permanently lost, run `microctl cluster edit` on {}; read its help first, because recovery can lose \
                 acknowledged writes.",
                list(names),
                list(names.first())
            ),
        }
    }
}

/// The running members whose logs are known to be newer than that of the contacted member, the newest first.
fn with_newer_logs(survey: &Survey) -> Vec<Name> {
    let own = &survey.report_of(&survey.report.name).unwrap_or(&survey.report).database;
    let trusted = survey.reports().map(|report| {
        // Only for 0.2.0: without its term, only the applied entries are known to count.
        let index =
            report.database.last_log_term.map_or(report.database.applied_index, |_| report.database.last_log_index);
        (report.database.last_log_term.or(own.last_log_term), index, &report.name)
    });
    let untrusted = untrusted_peers(survey).iter().map(|it| (Some(it.last_log_term), it.last_log_index, &it.name));
    let is_newer = |&(term, index, _): &(Option<u64>, u64, &Name)| {
        (term, index) > (own.last_log_term.or(term), own.last_log_index)
    };
    let mut newer: Vec<_> = trusted.chain(untrusted).filter(is_newer).collect();
    newer.sort_by_key(|&(term, index, name)| (Reverse((term, index)), name));
    newer.dedup();
    newer.into_iter().map(|(.., name)| name.clone()).collect()
}

fn untrusted_peers(survey: &Survey) -> &[UntrustedPeer] {
    &survey.report_of(&survey.report.name).unwrap_or(&survey.report).untrusted_peers
}

/// Whether the voters that respond with their data are too few for a quorum.
pub(super) fn is_majority_missing(survey: &Survey) -> bool {
    let report = &survey.report;
    let may_have_leader = survey.report_of(&report.name).is_some_and(|latest| latest.has_unconfirmed_leader)
        || untrusted_peers(survey).iter().any(|peer| peer.has_quorum);
    if survey.members.is_empty() || may_have_leader {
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

/// Whether a member has lost its data, no member is in contact with it, or it can vote in no quorum with this one.
fn is_missing(survey: &Survey, name: &Name) -> bool {
    let Some(member) = survey.member(name) else { return !is_reached(survey, name) };
    let is_absent = matches!(member.status, MemberStatus::Unreachable | MemberStatus::NotFound);
    // One that has not introduced itself may have a quorum without this member.
    let is_estranged =
        member.status == MemberStatus::NotTrusted && untrusted_peers(survey).iter().any(|peer| peer.name == *name);
    member.lacks_data || is_estranged || is_absent && !member.reaches_others && !is_reached(survey, name)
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
    fn the_advice_names_the_running_members_with_newer_logs() {
        // Each log is the term and the index of its last entry.
        let with_logs = |trusted: (Option<u64>, u64), untrusted: (u64, u64)| {
            advice(&["ONLINE", "ONLINE", DOWN, DOWN, DOWN], |survey| {
                let other = &mut survey.probe_mut("c2").report.as_mut().unwrap().database;
                (other.last_log_term, other.last_log_index, other.applied_index) =
                    (trusted.0, trusted.1, trusted.1 - 1);
                let own = survey.probe_mut("c1").report.as_mut().unwrap();
                (own.database.last_log_term, own.database.last_log_index) = (Some(2), 10);
                own.untrusted_peers.push(UntrustedPeer::new("c9".parse().unwrap(), false, untrusted));
            })
        };
        for (trusted, untrusted, newer) in [
            ((Some(2), 10), (2, 10), &[][..]),
            ((Some(1), 99), (1, 99), &[]),
            ((Some(2), 11), (2, 9), &["c2"]),
            ((Some(2), 11), (3, 5), &["c9", "c2"]),
            ((None, 11), (2, 10), &[]),
            ((None, 12), (2, 10), &["c2"]),
        ] {
            let expected =
                if newer.is_empty() { RecoveryAdvice::Edit } else { RecoveryAdvice::EditElsewhere(names(newer)) };
            assert_eq!(with_logs(trusted, untrusted), Some(expected), "{trusted:?}, {untrusted:?}");
        }
    }

    #[test]
    fn a_voter_that_does_not_trust_this_member_is_missing_only_if_it_has_no_quorum_either() {
        let with_hint = |has_quorum: Option<bool>| {
            advice(&["ONLINE", DOWN, "NOT TRUSTED"], |survey| {
                let hint = has_quorum.map(|has_quorum| UntrustedPeer::new("c3".parse().unwrap(), has_quorum, (1, 0)));
                survey.probe_mut("c1").report.as_mut().unwrap().untrusted_peers.extend(hint);
            })
        };
        assert_eq!([None, Some(true), Some(false)].map(with_hint), [None, None, Some(RecoveryAdvice::Edit)]);
    }

    #[test]
    fn a_member_that_hears_a_leader_but_gets_no_responses_cannot_tell() {
        let mut survey = Survey::example("c2", &["ONLINE", DOWN, DOWN]);
        survey.report.quorum = false;
        survey.probe_mut("c1").report.as_mut().unwrap().has_unconfirmed_leader = true;
        let problems = diagnosis::of(&survey, Timestamp::now());
        assert_eq!(problems, [Problem::NoQuorum { unresponsive: String::new() }]);
        assert_eq!(RecoveryAdvice::of(&survey, &problems), None);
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
