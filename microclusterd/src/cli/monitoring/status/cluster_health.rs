//! Says whether the cluster is healthy, needs attention or cannot accept writes.

use microcluster::diagnosis::{Outage, Problem, RecoveryAdvice, Survey, Writes};
use microcluster_client::{Member, Role};

use crate::cli::connection::quorum_advice::LOCAL_READS;

/// Maximum number of problems in a response, which has ten lines at most.
const PROBLEMS_MAX: usize = 7;

/// The state of the cluster in one sentence.
pub(crate) fn headline(problems: &[Problem]) -> &'static str {
    // The worst is the first.
    let Some(worst) = problems.first() else { return "The cluster is healthy." };
    match worst.writes() {
        _ if matches!(worst, Problem::TwoClusters { .. }) => "The cluster is split in two:",
        Writes::Stop(Outage::Disks) => "The cluster has no quorum and cannot accept writes:",
        Writes::Stop(Outage::OnlyDatabase) => "The cluster's only database is unusable:",
        // The voters that this member cannot reach may have a quorum.
        Writes::Stop(Outage::Voters | Outage::Isolation) => "This member has no quorum and cannot accept writes:",
        Writes::Stop(Outage::DiskSpace) => "The cluster is out of disk space and cannot accept writes:",
        Writes::Stop(Outage::Apply) => "The cluster cannot apply a committed write, and accepts no others:",
        Writes::Stop(Outage::Other) => "The cluster is not accepting writes:",
        Writes::Stop(Outage::Upgrade) => "No member can serve requests until the upgrade completes:",
        Writes::Wait => "A slow write is delaying other writes:",
        Writes::Continue => "The cluster is available but needs attention:",
    }
}

fn is_lost_quorum(problem: &Problem) -> bool {
    matches!(problem.writes(), Writes::Stop(Outage::Voters | Outage::Disks))
}

/// What works without a quorum.
pub(super) fn ways_out(survey: &Survey, problems: &[Problem]) -> Vec<String> {
    let writes = problems.first().map(Problem::writes);
    let lacks_quorum = matches!(writes, Some(Writes::Stop(Outage::Voters | Outage::Disks | Outage::Isolation)));
    let recovery = RecoveryAdvice::of(survey, problems).map(|advice| advice.to_string());
    lacks_quorum.then(|| LOCAL_READS.to_owned()).into_iter().chain(recovery).collect()
}

/// The response for a member, in ten lines at most.
pub(crate) fn verdict(survey: &Survey, problems: &[Problem]) -> String {
    let Survey { report, members, .. } = survey;
    let mut lines = vec![headline(problems).to_owned()];
    let ways_out = ways_out(survey, problems);
    let shown = PROBLEMS_MAX - ways_out.len();
    // A reason may have several lines.
    lines.extend(problems.iter().take(shown).map(|problem| format!("- {problem}").replace('\n', " ")));
    if problems.len() > shown {
        lines.push(format!("- … and {} more: microctl status --details", problems.len() - shown));
    }
    lines.extend(ways_out);
    let is_online = |member: &&Member| member.status.is_online();
    let voters = members.iter().filter(|member| member.role == Role::Voter).count();
    // The daemon still names the last leader after the quorum is lost.
    let has_quorum = !problems.first().is_some_and(is_lost_quorum);
    let leader = report.leader.as_ref().filter(|_| has_quorum);
    let leader = leader.map_or_else(|| "no leader".to_owned(), |leader| format!("the leader is {}", leader.name));
    let count = match report.members {
        1 => "1 member".to_owned(),
        members => format!("{members} members"),
    };
    let seen = match members.len() {
        0 => String::new(),
        _ => format!(", {} online, {voters} voting", members.iter().filter(is_online).count()),
    };
    let cluster = report.cluster_name.map(|name| format!(" of the cluster {name}")).unwrap_or_default();
    lines.push(format!("{} is a {}{cluster}; {count}{seen}; {leader}.", report.name, report.role));
    lines.join("\n") + "\n"
}

#[cfg(test)]
mod tests {
    use microcluster::diagnosis;
    use microcluster_client::Timestamp;

    use super::*;

    /// What c1 reports as the leader with a quorum, while the three voters have these statuses.
    fn response(statuses: [&str; 3]) -> String {
        let survey = Survey::example("c1", &statuses);
        verdict(&survey, &diagnosis::of(&survey, Timestamp::now()))
    }

    #[test]
    fn members_are_online_during_an_upgrade() {
        assert!(response(["UPGRADING", "NEEDS UPGRADE", "UNREACHABLE"]).contains("3 members, 2 online"));
    }

    #[test]
    fn a_leader_that_reaches_no_majority_advises_no_removal() {
        let response = response(["ONLINE", "UNREACHABLE", "UNREACHABLE"]);
        assert!(response.starts_with("This member has no quorum") && !response.contains("remove"), "{response}");
        assert!(response.ends_with("; no leader.\n"), "{response}");
    }

    #[test]
    fn the_survivor_of_two_is_told_to_remove_the_other() {
        let survey = Survey::example("c1", &["ONLINE", "UNREACHABLE"]);
        let response = verdict(&survey, &diagnosis::of(&survey, Timestamp::now()));
        assert!(response.contains("cluster remove c2 --force") && !response.contains("cluster edit"), "{response}");
    }

    #[test]
    fn a_response_has_ten_lines_at_most() {
        let survey = Survey::example("c1", &["ONLINE"]);
        let fails = |number: usize| Problem::Job { name: format!("job{number}"), reason: "first\nsecond".to_owned() };
        for (count, lines) in [(0, 2), (7, 9), (8, 10), (50, 10)] {
            let response = verdict(&survey, &(0..count).map(fails).collect::<Vec<_>>());
            assert_eq!(response.lines().count(), lines, "{response}");
        }
    }
}
