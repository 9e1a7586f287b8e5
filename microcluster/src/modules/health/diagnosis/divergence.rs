//! Replicas whose rows differ, and the warnings that remain after their repair.

use std::cmp::Reverse;

use microcluster_client::{MemberProbe, Name, ReplacedReplica, Role};

use super::connectivity::list;
use super::other_side::OtherSide;
use super::problem::Problem;
use super::survey::Survey;

pub(super) fn of_member(survey: &Survey, name: &Name, record: &MemberProbe) -> Option<Problem> {
    let reason = record.divergence.reason.clone()?;
    let reported = || record.rebuild_obstacle.as_deref().unwrap_or("the leader has not agreed yet").to_owned();
    let obstacle = missing_source(survey).unwrap_or_else(reported);
    Some(Problem::WrongRows { member: name.to_string(), reason, obstacle })
}

/// The way out if no running voter has correct rows. A member that may still have them comes before a repair.
fn missing_source(survey: &Survey) -> Option<String> {
    let waits_before = |(name, record): (_, &MemberProbe)| Some((name, record.divergence.waits_before_index?));
    let voters = survey.members.iter().filter(|member| member.role == Role::Voter);
    let (running, absent): (Vec<&Name>, Vec<&Name>) =
        voters.map(|member| &member.name).partition(|name| survey.probes.contains_key(*name));
    let mut reports = running.iter().map(|name| &survey.probes[*name].divergence);
    if running.is_empty() || reports.any(|report| report.reason.is_none() && report.waits_before_index.is_none()) {
        return None;
    }
    if let Some((name, index)) = survey.probes.iter().find_map(waits_before) {
        return Some(format!("{name} may have the correct data, and must first apply log entry {index}"));
    }
    if !absent.is_empty() {
        let other_side = OtherSide::of(survey);
        let is_safe = |name: &&Name| survey.member(name).is_some_and(|listed| other_side.is_safe_to_start(listed));
        let safe = list(absent.into_iter().filter(is_safe));
        return (!safe.is_empty())
            .then(|| format!("no running voter has the correct data. Start the daemons on: {safe}"));
    }
    let bucket = if survey.report.bucket.is_some() { " The log in S3 may still have them." } else { "" };
    let names = survey.members.iter().map(|report| &report.name);
    let down = list(names.filter(|name| !survey.probes.contains_key(*name)));
    let choice = match (suggested_source(survey), &running[..]) {
        _ if !down.is_empty() => format!("A repair needs all members, so it has to wait for: {down}"),
        (Some(source), _) => format!(
            "No member has repeated more of the log than {source}. To keep its data, run: microctl cluster repair \
             --from {source}"
        ),
        (None, [only]) if survey.members.len() == 1 => {
            format!("To keep the data as it is, run: microctl cluster repair --from {only}")
        }
        (None, _) => "Decide whose data to keep, and run: microctl cluster repair --from NAME".to_owned(),
    };
    Some(format!("all voters have diverged, so acknowledged rows may be missing.{bucket} {choice}"))
}

/// If failed writes have marked all voters: an intact member that has repeated the most of the log, preferably a voter.
fn suggested_source(survey: &Survey) -> Option<&Name> {
    let mut members = Vec::new();
    for member in &survey.members {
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
    let differing = &leader.or(survey.probes.get(&survey.report.name))?.divergence.differing;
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
    for write in survey.probes.get(&survey.report.name).iter().flat_map(|record| &record.divergence.skipped) {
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
    use crate::repair::permits::Obstacle;

    #[test]
    fn the_advice_for_marked_voters_names_the_loss_unless_an_absent_voter_may_avoid_it() {
        let advice = |statuses: [&str; 3], index: Option<u64>| {
            let mut survey = Survey::example("c1", &statuses);
            for record in survey.probes.values_mut() {
                record.divergence.reason = Some(String::new());
                record.divergence.failed_write_index = index;
            }
            missing_source(&survey).unwrap()
        };
        for (index, source) in [(Some(5), "--from c1"), (None, "--from NAME")] {
            let advice = advice(["ONLINE"; 3], index);
            assert!(advice.contains("acknowledged rows may be missing") && advice.ends_with(source), "{advice}");
        }
        assert!(advice(["ONLINE", "ONLINE", "UNREACHABLE"], Some(5)).ends_with("Start the daemons on: c3"));
    }

    #[test]
    fn a_repair_is_advised_only_after_the_start_of_all_members() {
        let mut survey = Survey::example("c1", &["ONLINE", "ONLINE", "UNREACHABLE"]);
        survey.members[2].role = Role::Spare;
        survey.probe_mut("c1").divergence.differing.insert("c2".to_owned(), Vec::new());
        let problems = crate::modules::health::diagnosis::of(&survey, microcluster_client::Timestamp::now());
        assert!(
            matches!(problems[..], [Problem::Unresponsive { .. }, Problem::ReplicasDiffer { .. }, ..]),
            "{problems:?}"
        );
        survey.probes.values_mut().for_each(|record| record.divergence.reason = Some(String::new()));
        assert!(missing_source(&survey).unwrap().ends_with("it has to wait for: c3"));
    }

    #[test]
    fn no_repair_is_advised_while_a_correct_voter_has_yet_to_lead() {
        let mut survey = Survey::example("c1", &["ONLINE"; 3]);
        let record = survey.probe_mut("c1");
        record.divergence.reason = Some(String::new());
        record.rebuild_obstacle = Some(Obstacle::DivergedSource.to_string());
        let (name, record) = survey.probes.first_key_value().unwrap();
        let Some(Problem::WrongRows { obstacle, .. }) = of_member(&survey, name, record) else { panic!("no problem") };
        assert!(!obstacle.contains("cluster repair"), "{obstacle}");
    }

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
            survey.members[0].role = Role::Spare;
            survey.probe_mut("c1").divergence = Default::default();
        };
        assert_eq!(suggestion(unmarked_spare), "c1");
    }
}
