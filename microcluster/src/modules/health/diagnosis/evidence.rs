//! Missing evidence, which is a problem because it may hide any other.

use std::collections::BTreeMap;

use microcluster_client::{MemberProbe, Name};

use super::problem::Problem;
use super::survey::Survey;

/// The parts that a record lacks, whether the member says so or not.
pub(super) fn of_record(name: &Name, record: &MemberProbe) -> Vec<Problem> {
    let required = [
        ("write", record.write.round_trip_us.is_some() || record.write.error.is_some()),
        ("settings", !record.settings.is_empty()),
        ("report", record.report.is_some()),
        ("disk", record.disk.is_some()),
        ("steps", record.steps.is_some()),
        ("expiring_credentials", record.expiring_credentials.is_some()),
    ];
    let absent = required.into_iter().filter(|(field, is_present)| !is_present && !record.missing.contains_key(*field));
    let declared = record.missing.iter().map(|(field, reason)| (field.as_str(), reason.as_str()));
    let mut fields: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (field, reason) in declared.chain(absent.map(|(field, _)| (field, "it was omitted"))) {
        fields.entry(reason).or_default().push(field);
    }
    let problem = |(reason, fields): (&str, Vec<&str>)| {
        incomplete(name, &format!("part of its health ({})", fields.join(", ")), Some(reason))
    };
    fields.into_iter().map(problem).collect()
}

/// The list of members and the records that have not arrived.
pub(super) fn of_survey(survey: &Survey) -> Vec<Problem> {
    let mut problems = Vec::new();
    if survey.members.is_empty() {
        problems.push(incomplete(&survey.report.name, "the list of members", survey.members_error.as_deref()));
    }
    for name in survey.online().filter(|name| !survey.has_record(name) && !survey.not_serving.contains(name)) {
        let reason = survey.probes.get(name).and_then(|record| record.write.error.as_deref());
        problems.push(incomplete(name, "its health", reason));
    }
    problems
}

fn incomplete(member: &Name, what: &str, reason: Option<&str>) -> Problem {
    let reason = reason.unwrap_or("there was no response").to_owned();
    Problem::Incomplete { member: member.to_string(), what: what.to_owned(), reason }
}
