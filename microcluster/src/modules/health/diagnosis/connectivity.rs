//! Problems with the quorum, and with members that cannot reach each other.

use microcluster_client::{Member, MemberStatus, Name, Role};

use super::other_side::OtherSide;
use super::problem::Problem;
use super::survey::Survey;

/// Whether the contacted member has a quorum. For a moment after its loss, only the list of members shows it.
pub(super) fn has_quorum(survey: &Survey) -> bool {
    let status = &survey.report;
    let leads = |name: &Name| status.leader.as_ref().is_some_and(|leader| leader.name == *name);
    let is_leader_affected = leads(&status.name) || unreachable(survey).any(|report| leads(&report.name));
    status.quorum && !(lacks_majority(survey) && is_leader_affected)
}

/// Why the contacted member has no quorum.
pub(super) fn of_quorum(survey: &Survey) -> Vec<Problem> {
    let (report, mut problems) = (&survey.report, Vec::new());
    let other_side = OtherSide::of(survey);
    if let Some(problem) = other_side.superseded().filter(|_| !has_quorum(survey)) {
        return vec![problem];
    }
    if report.has_unknown_leader {
        return vec![Problem::UnknownLeader { member: report.name.to_string() }];
    }
    let is_not_reached = !report.not_reached_by.is_empty();
    if is_not_reached {
        let (by, address) = (list(&report.not_reached_by), report.address.to_string());
        problems.push(Problem::NotReached { by, address });
    }
    let without_data = || survey.members.iter().filter(|report| report.lacks_data);
    if blocks_majority(survey, without_data()) && !has_quorum(survey) {
        problems.push(Problem::MajorityWithoutData { members: list(without_data().map(|report| &report.name)) });
    } else if let Some(members) = failing_disks(survey).filter(|_| !has_quorum(survey)) {
        problems.push(Problem::NoQuorumOfDisks { members });
    } else if !has_quorum(survey) && (!is_not_reached || unreachable(survey).next().is_some()) {
        let names = unreachable(survey).filter(|report| !report.lacks_data).map(|report| &report.name);
        let (running, down): (Vec<&Name>, Vec<&Name>) = names.partition(|name| is_reached(survey, name));
        let others_write =
            survey.probes.iter().any(|(name, probe)| *name != report.name && probe.write.error.is_none());
        let is_cut_off = others_write && !running.is_empty();
        let down = || unreachable(survey).filter(|report| down.contains(&&report.name));
        let startable = || down().filter(|listed| other_side.is_safe_to_start(listed));
        let is_voter = |it: &&Member| it.role == Role::Voter;
        let voters = list(startable().filter(is_voter).map(|it| &it.name).chain(&report.unlisted_voters));
        let may_vote = |it: &&Member| !matches!(it.role, Role::Voter | Role::Pending) && !it.never_votes;
        let members = list(startable().filter(may_vote).map(|it| &it.name));
        let missed = down().filter(is_voter).filter(|listed| other_side.may_have_missed_recovery(listed));
        let missed = list(missed.map(|it| &it.name));
        if is_cut_off {
            problems.push(Problem::CutOff);
            return problems;
        }
        if survey.report_of(&report.name).is_some_and(|latest| latest.has_unconfirmed_leader) {
            // The missing responses may only show that this member's link is congested.
            problems.push(Problem::NoQuorum { unresponsive: String::new() });
            return problems;
        }
        if !voters.is_empty() || missed.is_empty() {
            problems.push(Problem::NoQuorum { unresponsive: voters });
        }
        // Mounting one volume may restore the quorum, without the loss that a recovery risks.
        let empty = list(without_data().filter(is_voter).map(|it| &it.name));
        problems.extend((!empty.is_empty()).then_some(Problem::MajorityWithoutData { members: empty }));
        problems.extend((!missed.is_empty()).then_some(Problem::VotersLackArchive { members: missed }));
        problems.extend((!members.is_empty()).then_some(Problem::PossibleVoters { members }));
    }
    problems
}

/// Why a member is not reached by all others. Suggests its removal only if the leader has just failed to reach it, and
/// no other member reaches it.
pub(super) fn of_member(
    survey: &Survey,
    other_side: &OtherSide<'_>,
    report: &Member,
    is_upgrading: bool,
) -> Option<Problem> {
    let (contact, name) = (&survey.report.name, &report.name);
    let mut failing: Vec<&Name> = pings(survey, name).filter(|(_, is_up)| !is_up).map(|(from, _)| from).collect();
    let is_unreachable = report.status == MemberStatus::Unreachable;
    if is_unreachable && !failing.contains(&contact) {
        failing.insert(0, contact);
    }
    let is_leader_failing = survey.report.leader.as_ref().is_some_and(|leader| failing.contains(&&leader.name));
    let member = name.to_string();
    if let Some(is_running) = other_side.is_running(name).filter(|_| !report.status.is_online()) {
        // While that side runs, its own problem has the advice.
        let is_settled = !is_running && has_quorum(survey) && !other_side.has_quorum();
        return is_settled.then_some(Problem::StoppedStray { member });
    }
    match report.status {
        // The list of members is outdated.
        _ if survey.report.has_unknown_leader => None,
        MemberStatus::NotTrusted if !has_quorum(survey) => Some(Problem::NotTrustedInOutage { member }),
        MemberStatus::NotTrusted => Some(Problem::NotTrusted { member }),
        MemberStatus::NotFound => Some(Problem::OtherDaemon { member }),
        _ if failing.is_empty() || name == contact && !survey.report.not_reached_by.is_empty() => None,
        _ if !is_unreachable || is_reached(survey, name) => Some(Problem::Link { from: list(failing), to: member }),
        // Without a quorum, that is reported instead. With one, its rebuild is starting.
        _ if report.lacks_data => has_quorum(survey).then_some(Problem::Rebuilding { member }),
        _ if report.role == Role::Pending && other_side.has_missed_recovery(report) => {
            has_quorum(survey).then_some(Problem::JoinerAfterRecovery { member })
        }
        // An old daemon connects once, to learn that it was left behind.
        _ if report.reaches_others && !report.is_left_behind => Some(Problem::OneWay { member }),
        _ if other_side.may_have_missed_recovery(report) => {
            has_quorum(survey).then_some(Problem::UnresponsiveAfterRecovery { member })
        }
        // The member may be restarting, and `cluster upgrade --without` needs no removal.
        _ if is_upgrading => Some(Problem::UnresponsiveInUpgrade { member }),
        // It may be running, and then only the new version gives its vote back.
        _ if !has_quorum(survey) && report.is_left_behind && report.role == Role::Voter => {
            other_side.is_safe_to_start(report).then_some(Problem::LeftBehind { member })
        }
        _ if !has_quorum(survey) => None,
        _ if is_leader_failing && report.is_left_behind => Some(Problem::LeftBehind { member }),
        _ if is_leader_failing => Some(Problem::Unresponsive { member }),
        _ => Some(Problem::UnresponsiveHere { member }),
    }
}

/// Names, separated by commas.
pub(super) fn list<'a>(names: impl IntoIterator<Item = &'a Name>) -> String {
    names.into_iter().map(Name::as_str).collect::<Vec<_>>().join(", ")
}

fn unreachable(survey: &Survey) -> impl Iterator<Item = &Member> {
    survey.members.iter().filter(|report| report.status == MemberStatus::Unreachable)
}

/// The voters with storage errors, if a majority responds but is none without them.
fn failing_disks(survey: &Survey) -> Option<String> {
    let is_failing = |report: &&Member| {
        let record = survey.probes.get(&report.name).filter(|_| report.role == Role::Voter);
        record.is_some_and(|record| {
            !record.storage_errors.is_empty() || record.disk.is_some_and(|disk| disk.is_full_for_log)
        })
    };
    let failing = || survey.members.iter().filter(is_failing);
    (!lacks_majority(survey) && blocks_majority(survey, failing().chain(unreachable(survey))))
        .then(|| list(failing().map(|report| &report.name)))
}

fn lacks_majority(survey: &Survey) -> bool {
    blocks_majority(survey, unreachable(survey))
}

/// Whether the other voters are no majority without these members.
fn blocks_majority<'a>(survey: &Survey, members: impl Iterator<Item = &'a Member>) -> bool {
    let votes = |report: &&Member| report.role == Role::Voter;
    let missing = members.filter(votes).count();
    missing > 0 && 2 * missing >= survey.members.iter().filter(votes).count()
}

/// The members that have pinged `to`, and whether it responded.
fn pings<'a>(survey: &'a Survey, to: &'a Name) -> impl Iterator<Item = (&'a Name, bool)> {
    survey.probes.iter().filter_map(move |(from, probe)| Some((from, probe.links.get(to)?.error.is_none())))
}

/// Whether any member has just reached this one.
pub(super) fn is_reached(survey: &Survey, name: &Name) -> bool {
    pings(survey, name).any(|(_, is_up)| is_up)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use microcluster_client::{ProbeResult, Timestamp};

    use super::*;
    use crate::modules::health::diagnosis;

    fn set_link(survey: &mut Survey, from: &str, to: &str, is_up: bool) {
        let result = if is_up { ProbeResult::default() } else { ProbeResult::failed("down") };
        survey.probe_mut(from).links.insert(to.parse().unwrap(), result);
    }

    fn link(from: &str, to: &str) -> Problem {
        Problem::Link { from: from.to_owned(), to: to.to_owned() }
    }

    #[test]
    fn removal_is_advised_only_if_the_leader_does_not_reach_the_member() {
        let mut survey = Survey::example("c2", &["ONLINE", "ONLINE", "UNREACHABLE"]);
        let found = |survey: &Survey| diagnosis::of(survey, Timestamp::now());
        assert_eq!(found(&survey), [Problem::Unresponsive { member: "c3".into() }]);
        set_link(&mut survey, "c2", "c3", true);
        assert_eq!(found(&survey), [link("c1", "c3")]);
        // A leader whose probe has failed reports no links.
        survey.probe_mut("c2").links.clear();
        assert_eq!(found(&survey), [Problem::UnresponsiveHere { member: "c3".into() }]);
    }

    #[test]
    fn an_outage_names_the_voter_that_needs_the_new_version() {
        let mut survey = Survey::example("c1", &["ONLINE", "UNREACHABLE", "UNREACHABLE"]);
        (survey.report.quorum, survey.members[2].is_left_behind) = (false, true);
        assert!(diagnosis::of(&survey, Timestamp::now()).contains(&Problem::LeftBehind { member: "c3".into() }));
    }

    #[test]
    fn an_outage_names_every_voter_without_data() {
        let mut survey = Survey::example("c1", &["ONLINE", "UNREACHABLE", "UNREACHABLE"]);
        survey.members[1].lacks_data = true;
        assert_eq!(
            diagnosis::of(&survey, Timestamp::now()),
            [Problem::NoQuorum { unresponsive: "c3".into() }, Problem::MajorityWithoutData { members: "c2".into() }]
        );
        survey.members[2].lacks_data = true;
        assert_eq!(
            diagnosis::of(&survey, Timestamp::now()),
            [Problem::MajorityWithoutData { members: "c2, c3".into() }]
        );
    }

    #[test]
    fn storage_errors_explain_a_lost_quorum_only_if_a_majority_responds() {
        let cause = |statuses: [&str; 3], failing: &[&str]| {
            let mut survey = Survey::example("c1", &statuses);
            survey.report.quorum = false;
            failing.iter().for_each(|name| survey.probe_mut(name).storage_errors.push("write its Raft log".into()));
            of_quorum(&survey).remove(0)
        };
        let disks = |members: &str| Problem::NoQuorumOfDisks { members: members.into() };
        assert_eq!(cause(["ONLINE"; 3], &["c1", "c3"]), disks("c1, c3"));
        assert_eq!(cause(["ONLINE", "ONLINE", "UNREACHABLE"], &["c2"]), disks("c2"));
        assert_matches!(cause(["ONLINE"; 3], &["c3"]), Problem::NoQuorum { .. });
        assert_matches!(cause(["ONLINE", "UNREACHABLE", "UNREACHABLE"], &["c1"]), Problem::NoQuorum { .. });
    }

    #[test]
    fn a_broken_link_between_two_other_members_is_reported() {
        let mut survey = Survey::example("c1", &["ONLINE"; 3]);
        assert_eq!(diagnosis::of(&survey, Timestamp::now()), []);
        set_link(&mut survey, "c2", "c3", false);
        assert_eq!(diagnosis::of(&survey, Timestamp::now()), [link("c2", "c3")]);
    }

    #[test]
    fn a_member_that_only_lacks_its_link_to_the_leader_does_not_advise_to_start_it() {
        let mut survey = Survey::example("c3", &["ONLINE", "ONLINE", "UNREACHABLE"]);
        survey.report.quorum = false;
        survey.probe_mut("c1").write = ProbeResult::failed("no leader");
        set_link(&mut survey, "c2", "c3", true);
        assert_eq!(diagnosis::of(&survey, Timestamp::now()), [Problem::CutOff, link("c1", "c3")]);
    }
}
