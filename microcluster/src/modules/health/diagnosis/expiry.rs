//! Certificates that expire soon or cannot be used, credentials that expire soon, and renewals that fail.

use std::time::Duration;

use microcluster_client::{DaemonStatus, MemberProbe, Name, Timestamp};

use super::connectivity::list;
use super::problem::Problem;
use super::survey::Survey;
use crate::state_files::CLUSTER_PAIR;

/// The problems with all certificates of a member except the cluster's.
pub(super) fn of_member(survey: &Survey, member: &Name, record: &MemberProbe, now: Timestamp) -> Vec<Problem> {
    let mut problems = Vec::new();
    let expiring = survey.report_of(member).into_iter().flat_map(|report| due(report, now));
    for (name, cause, left) in expiring.filter(|(name, ..)| *name != CLUSTER_PAIR) {
        problems.push(Problem::Certificate { name: format!("{name} of {member}{cause}"), left });
    }
    for (name, reason) in record.unusable_certificates.iter().filter(|(name, _)| *name != CLUSTER_PAIR) {
        problems.push(unusable(member, record, name, reason));
    }
    problems.extend(record.renewal_error.clone().map(|reason| Problem::Renewal { member: member.to_string(), reason }));
    problems
}

/// The problems with the cluster certificate, as any member presents it, and with the credentials of users.
pub(super) fn of_cluster(survey: &Survey, now: Timestamp) -> Vec<Problem> {
    let name = || CLUSTER_PAIR.to_owned();
    let expiring = survey.reports().flat_map(|report| due(report, now)).find(|(name, ..)| *name == CLUSTER_PAIR);
    let mut problems =
        Vec::from_iter(expiring.map(|(_, cause, left)| Problem::Certificate { name: name() + cause.as_str(), left }));
    problems.extend(survey.probes.iter().find_map(|(member, record)| {
        Some(unusable(member, record, CLUSTER_PAIR, record.unusable_certificates.get(CLUSTER_PAIR)?))
    }));
    if survey.has_expiring_credentials() {
        let users = if survey.ending.is_empty() { "a user".to_owned() } else { list(&survey.ending) };
        problems.push(Problem::Access { users });
    }
    problems
}

fn unusable(member: &Name, record: &MemberProbe, certificate: &str, reason: &str) -> Problem {
    let name = if certificate == CLUSTER_PAIR { certificate.to_owned() } else { format!("{certificate} of {member}") };
    let reason = reason.to_owned();
    if record.premature_certificates.iter().any(|premature| premature == certificate) {
        return Problem::PrematureCertificate { name, reason, member: member.to_string() };
    }
    Problem::UnusableCertificate { name, reason }
}

/// The certificates that need a replacement, with a remark if a CA is the cause, and the time that is left.
fn due(report: &DaemonStatus, now: Timestamp) -> impl Iterator<Item = (&str, String, Option<String>)> {
    let all = report.certificates.iter();
    let due = all.filter(move |expiry| expiry.is_due(report.certificates_valid_from.get(&expiry.name).copied(), now));
    due.map(move |expiry| {
        let cause = report.certificates_limited_by.get(&expiry.name).map(|ca| format!(" (through its CA, {ca})"));
        (expiry.name.as_str(), cause.unwrap_or_default(), expiry.expires_at.since(now).map(in_words))
    })
}

/// A duration in the largest unit of which it has at least two.
fn in_words(left: Duration) -> String {
    let counts =
        [(86_400, "days"), (3_600, "hours"), (60, "minutes")].map(|(size, unit)| (left.as_secs() / size, unit));
    let count = counts.into_iter().find(|(count, _)| *count >= 2);
    count.map_or_else(|| "less than 2 minutes".to_owned(), |(count, unit)| format!("{count} {unit}"))
}

#[cfg(test)]
mod tests {
    use microcluster_client::CertificateExpiry;

    use super::*;

    #[test]
    fn a_certificate_of_another_member_is_due_in_the_last_quarter_of_its_lifetime() {
        let hour = |number: i64| Timestamp::from_unix_seconds(1_900_000_000 + number * 3_600).unwrap();
        let left = |from: Option<i64>, until| {
            let mut survey = Survey::example("c1", &["ONLINE", "ONLINE"]);
            let report = survey.probe_mut("c2").report.as_mut().unwrap();
            report.certificates.push(CertificateExpiry::new("server".into(), hour(until)));
            report.certificates_valid_from.extend(from.map(|from| ("server".to_owned(), hour(from))));
            crate::modules::health::diagnosis::of(&survey, hour(0)).pop().map(|problem| problem.to_string())
        };
        assert_eq!(left(Some(0), 168), None);
        assert!(left(Some(-140), 28).unwrap().contains("server of c2 expires in 28 hours"));
        assert!(left(None, 168).unwrap().contains("expires in 7 days"), "an unknown start");
        assert!(left(Some(-168), -1).unwrap().contains("has expired"));
    }
}
