//! Replicas whose rows differ, and the warnings that remain after their repair.

use microcluster_client::{MemberProbe, Name, ReplacedReplica};

use super::problem::Problem;
use super::survey::Survey;

pub(super) fn of_member(name: &Name, record: &MemberProbe) -> Option<Problem> {
    let obstacle = record.rebuild_obstacle.as_deref().unwrap_or("the leader has not agreed yet").to_owned();
    Some(Problem::WrongRows { member: name.to_string(), reason: record.divergence.reason.clone()?, obstacle })
}

/// The members that differed in the last comparison, except those that report it themselves.
pub(super) fn of_cluster(survey: &Survey) -> Option<Problem> {
    let leader = survey.leader().and_then(|leader| survey.probes.get(leader));
    let differing = &leader.or(survey.probes.get(&survey.report.status.name))?.divergence.differing;
    let is_reported = |member: &str| {
        survey.probes.iter().any(|(name, record)| name.as_str() == member && record.divergence.reason.is_some())
    };
    let members = differing.iter().filter(|(member, _)| !is_reported(member));
    let members: Vec<String> = members.map(|(member, tables)| format!("{member}{}", in_tables(tables))).collect();
    (!members.is_empty()).then(|| Problem::ReplicasDiffer { members: members.join(", ") })
}

/// A warning for each diverged replica that a rebuild has replaced.
pub fn repair_warnings(survey: &Survey) -> Vec<String> {
    let mut warnings = Vec::new();
    for (member, record) in &survey.probes {
        for ReplacedReplica { reason, tables, path, .. } in &record.divergence.replaced {
            let kept = path.as_ref().map_or_else(|| "has been deleted".to_owned(), |path| format!("is in {path}"));
            warnings.push(format!(
                "Warning: {member} was rebuilt because its data had diverged{}: {reason}. Its old database {kept}. \
                 After checking the data, run: microctl cluster repair --dismiss",
                in_tables(tables)
            ));
        }
    }
    warnings
}

fn in_tables(tables: &[String]) -> String {
    if tables.is_empty() { String::new() } else { format!(" (in {})", tables.join(", ")) }
}
