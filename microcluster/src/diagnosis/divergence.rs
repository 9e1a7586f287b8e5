//! Replicas whose rows differ, and the warnings that remain after their repair.

use std::cmp::Reverse;

use microcluster_client::{MemberProbe, Name, ReplacedReplica, Role};

use super::problem::Problem;
use super::survey::Survey;

pub(super) fn of_member(survey: &Survey, name: &Name, record: &MemberProbe) -> Option<Problem> {
    let reason = record.divergence.reason.clone()?;
    let obstacle = match suggested_source(survey) {
        Some(source) => format!(
            "all voters have diverged, and no member has repeated more of the log than {source}. To keep its data, \
             run: microctl cluster repair --from {source}"
        ),
        None => record.rebuild_obstacle.as_deref().unwrap_or("the leader has not agreed yet").to_owned(),
    };
    Some(Problem::WrongRows { member: name.to_string(), reason, obstacle })
}

/// If failed writes have marked all voters: an intact member that has repeated the most of the log, preferably a voter.
fn suggested_source(survey: &Survey) -> Option<&Name> {
    let mut members = Vec::new();
    for member in survey.members.iter().map(|report| &report.member) {
        let (record, is_voter) = (survey.probes.get(&member.name), member.role == Role::Voter);
        let repeated_until = match record {
            Some(record) if record.divergence.reason.is_some() => record.divergence.failed_write_index,
            // It has applied its test write, and so all earlier ones.
            Some(record) if !is_voter && record.write.error.is_none() && record.missing.is_empty() => Some(u64::MAX),
            _ => None,
        };
        match repeated_until.zip(record) {
            Some((index, record)) => {
                members.push((index, record.corruption.is_none(), is_voter, Reverse(&member.name)))
            }
            None if is_voter => return None,
            None => {}
        }
    }
    let (_, is_intact, _, Reverse(name)) = members.into_iter().max()?;
    is_intact.then_some(name)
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

/// A warning for each diverged replica that a rebuild has replaced, and for skipped writes.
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
    for write in survey.probes.get(&survey.report.status.name).iter().flat_map(|record| &record.divergence.skipped) {
        warnings.push(format!("Warning: {write}. After checking the data, run: microctl cluster repair --dismiss"));
    }
    warnings
}

fn in_tables(tables: &[String]) -> String {
    if tables.is_empty() { String::new() } else { format!(" (in {})", tables.join(", ")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_is_suggested_only_if_failed_writes_have_marked_all_voters() {
        let suggestion = |change: fn(&mut Survey)| {
            let mut survey = Survey::example("c1", &["ONLINE"; 3]);
            for (record, index) in survey.probes.values_mut().zip([5, 9, 9]) {
                (record.divergence.reason, record.divergence.failed_write_index) = (Some(String::new()), Some(index));
            }
            change(&mut survey);
            suggested_source(&survey).map(ToString::to_string).unwrap_or_default()
        };
        assert_eq!(suggestion(|_| {}), "c2");
        assert_eq!(suggestion(|survey| survey.probe_mut("c2").corruption = Some(String::new())), "c3");
        assert_eq!(suggestion(|survey| survey.probe_mut("c1").divergence.failed_write_index = None), "");
        assert_eq!(suggestion(|survey| survey.probe_mut("c1").divergence.reason = None), "");
        assert_eq!(suggestion(|survey| drop(survey.probes.pop_last())), "");
        let unmarked_spare = |survey: &mut Survey| {
            survey.members[0].member.role = Role::Spare;
            survey.probe_mut("c1").divergence = Default::default();
        };
        assert_eq!(suggestion(unmarked_spare), "c1");
    }
}
