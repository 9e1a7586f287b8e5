//! `microctl status`: reports cluster health and how to fix any problems.

mod details;
pub(super) mod problems;

use std::collections::BTreeMap;
use std::process::exit;
use std::time::Duration;

use clap::Args;
use microcluster_client::{Client, DaemonReport, Error, MemberReport, Name, Role, ServerStatus, Timestamp, UserRecord};

use self::problems::{Lookups, Problem};
use super::failure::advice;
use super::output::{Format, Look, print};
use super::program::named;
use super::sample::{Sample, samples};

pub(super) use details::upgrade;

/// Most problems of an answer, which has ten lines at most.
const PROBLEMS_MAX: usize = 7;
/// How long the list of users may take, which is only needed for their names.
const USERS_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a member may take to ask the others whether they serve.
const UPGRADE_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Args)]
pub struct Arguments {
    /// Exit with code 1 unless the cluster is healthy; without this flag, exit code 0 only means that the daemon
    /// responds
    #[arg(long)]
    check: bool,
    /// Show this member's full status instead of the summary
    #[arg(long)]
    details: bool,
    #[arg(short, long, value_enum, value_name = "FORMAT", hide_possible_values = true)]
    #[arg(help = "Output format: table, compact, csv (no header), json or yaml; implies --details")]
    format: Option<Format>,
}

impl Arguments {
    pub async fn run(self, client: &Client) -> anyhow::Result<()> {
        let format = self.format.or(self.details.then_some(Format::Table));
        let (text, is_fine) = match client.daemon_report().await {
            Ok(report) => {
                let members = client.cluster_report().await.unwrap_or_default();
                let samples = samples(client, &members).await;
                let lookups =
                    Lookups { ending: ending(client, &samples).await, none_serves: none_serves(client, &report).await };
                let problems = problems::of(&report, &members, &samples, &lookups, Timestamp::now());
                let text = match format {
                    Some(format) => {
                        format.render(Look::of_stdout(), &report, |report| details::member(report, Timestamp::now()))?
                    }
                    None => named(&verdict(&report, &members, &problems)),
                };
                (text, problems.is_empty())
            }
            Err(error) => {
                // A daemon without a cluster has only its public status.
                let status = client.status().await?;
                if status.address.is_some() {
                    return Err(error.into());
                }
                let text = match format {
                    Some(format) => {
                        format.render(Look::of_stdout(), &status, |status| details::without_cluster(status, &error))?
                    }
                    None => named(&without_cluster(&status, &error)),
                };
                (text, false)
            }
        };
        print(&text)?;
        if self.check && !is_fine {
            // The result has said what is wrong.
            exit(1);
        }
        Ok(())
    }
}

/// The users whose access ends soon. None if the caller may not know the users.
async fn ending(client: &Client, samples: &BTreeMap<Name, Sample>) -> Vec<Name> {
    if !samples.values().any(|sample| sample.credentials_ending > 0.0) {
        return Vec::new();
    }
    let users = client.timeout(USERS_TIMEOUT).users().await.unwrap_or_default();
    let now = Timestamp::now();
    // Credentials that have ended are not in the list.
    let ends = |user: &UserRecord| user.credentials.is_empty() || !user.ending(now).is_empty();
    users.into_iter().filter(ends).map(|user| user.name).collect()
}

/// Whether this member waits for an upgrade, and so do all others that answer.
pub(super) async fn none_serves(client: &Client, report: &DaemonReport) -> bool {
    if report.upgrade.is_none() || !report.status.quorum {
        return false;
    }
    let upgrade = client.timeout(UPGRADE_TIMEOUT).upgrade_report().await;
    upgrade.is_ok_and(|upgrade| upgrade.members.iter().all(|member| !member.serves))
}

/// The state of the cluster in one sentence.
pub(super) fn headline(problems: &[Problem]) -> &'static str {
    // The worst is the first.
    match problems.first() {
        None => "The cluster is healthy.",
        Some(Problem::NoQuorum { .. }) => "The cluster has no quorum and cannot accept writes:",
        Some(Problem::NotReached { .. }) => "This member has no quorum and cannot accept writes:",
        Some(Problem::NoRoom { .. }) => "The cluster is out of disk space and cannot accept writes:",
        Some(Problem::NoneServes) => "No member can serve requests until the upgrade completes:",
        Some(Problem::SlowWrite { .. } | Problem::SlowApply { .. }) => "A slow write is delaying other writes:",
        Some(_) => "The cluster is available but needs attention:",
    }
}

/// The answer for a member, in ten lines at most.
fn verdict(report: &DaemonReport, members: &[MemberReport], problems: &[Problem]) -> String {
    let status = &report.status;
    let mut lines = vec![headline(problems).to_owned()];
    // A reason may have several lines.
    lines.extend(problems.iter().take(PROBLEMS_MAX).map(|problem| format!("- {problem}").replace('\n', " ")));
    if problems.len() > PROBLEMS_MAX {
        lines.push(format!("- … and {} more: microctl status --details", problems.len() - PROBLEMS_MAX));
    }
    let is_online = |member: &&MemberReport| member.member.status.is_online();
    let voters = members.iter().filter(|member| member.member.role == Role::Voter).count();
    // The daemon still names the last leader after the quorum is lost.
    let has_quorum = !matches!(problems.first(), Some(Problem::NoQuorum { .. }));
    let leader = status.leader.as_ref().filter(|_| has_quorum);
    let leader = leader.map_or_else(|| "no leader".to_owned(), |leader| format!("the leader is {}", leader.name));
    let count = match status.members {
        1 => "1 member".to_owned(),
        members => format!("{members} members"),
    };
    let seen = match members.len() {
        0 => String::new(),
        _ => format!(", {} online, {voters} voting", members.iter().filter(is_online).count()),
    };
    let cluster = report.cluster_name.map(|name| format!(" of the cluster {name}")).unwrap_or_default();
    lines.push(format!("{} is a {}{cluster}; {count}{seen}; {leader}.", status.name, status.role));
    lines.join("\n") + "\n"
}

fn without_cluster(status: &ServerStatus, error: &Error) -> String {
    format!("{} is not in a cluster: {error}{}\n", status.name, advice(error))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    /// What c1 answers as the leader with a quorum, while the three voters have these statuses.
    fn answer(statuses: [&str; 3]) -> String {
        let report: DaemonReport = serde_json::from_value(serde_json::json!({
            "name": "c1", "address": "10.0.0.1:9000", "version": "1.0.0", "ready": true, "role": "voter",
            "leader": {"name": "c1", "address": "10.0.0.1:9000"}, "quorum": true, "members": 3,
            "database": {"state": "leader", "term": 1, "last_log_index": 1, "applied_index": 1},
        }))
        .unwrap();
        let member = |(number, status): (u32, &str)| {
            serde_json::json!({"name": format!("c{number}"), "address": "10.0.0.1:9000", "certificate": "",
                "role": "voter", "status": status, "schema_internal_version": 1, "schema_external_version": 1,
                "last_heartbeat": "2026-01-31T12:00:00Z"})
        };
        let members: Vec<MemberReport> = serde_json::from_value((1..).zip(statuses).map(member).collect()).unwrap();
        verdict(
            &report,
            &members,
            &problems::of(&report, &members, &BTreeMap::new(), &Lookups::default(), Timestamp::now()),
        )
    }

    #[test]
    fn members_are_online_during_an_upgrade() {
        assert!(answer(["UPGRADING", "NEEDS UPGRADE", "UNREACHABLE"]).contains("3 members, 2 online"));
    }

    #[test]
    fn a_leader_that_reaches_no_majority_advises_no_removal() {
        let answer = answer(["ONLINE", "UNREACHABLE", "UNREACHABLE"]);
        assert!(answer.starts_with("The cluster has no quorum") && !answer.contains("remove"), "{answer}");
        assert!(answer.ends_with("; no leader.\n"), "{answer}");
    }

    #[test]
    fn an_answer_has_ten_lines_at_most() {
        let report: DaemonReport = serde_json::from_value(serde_json::json!({
            "name": "k1", "address": "10.0.0.1:9000", "version": "1.0.0", "ready": true, "role": "voter",
            "leader": null, "quorum": true, "members": 3,
            "database": {"state": "follower", "term": 1, "last_log_index": 1, "applied_index": 1},
        }))
        .unwrap();
        let fails = |number: usize| Problem::Job { name: format!("job{number}"), reason: "first\nsecond".to_owned() };
        for (count, lines) in [(0, 2), (7, 9), (8, 10), (50, 10)] {
            let answer = verdict(&report, &[], &(0..count).map(fails).collect::<Vec<_>>());
            assert_eq!(answer.lines().count(), lines, "{answer}");
        }
    }
}
