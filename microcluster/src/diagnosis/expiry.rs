//! Certificates and credentials that expire soon, and renewals that fail.

use std::time::Duration;

use microcluster_client::{CertificateExpiry, Name, Timestamp};

use super::problem::Problem;
use super::survey::Survey;

pub(super) fn of(Survey { report, samples, probes, ending, .. }: &Survey, now: Timestamp) -> Vec<Problem> {
    let own = report.status.certificates.iter();
    let own = own.map(|expiry| (expiry.clone(), report.certificates_valid_from.get(&expiry.name).copied()));
    let others = samples.iter().filter(|(name, _)| **name != report.status.name).filter_map(|(name, sample)| {
        let (name, expires_at) = (format!("server of {name}"), timestamp(sample.server_certificate_ends)?);
        Some((CertificateExpiry { name, expires_at }, timestamp(sample.server_certificate_starts)))
    });
    let due = own.chain(others).filter(|(expiry, valid_from)| expiry.is_due(*valid_from, now));
    let mut problems: Vec<Problem> = due
        .map(|(expiry, _)| Problem::Certificate { left: expiry.expires_at.since(now).map(in_words), name: expiry.name })
        .collect();
    problems.extend(probes.iter().filter_map(|(name, probe)| {
        Some(Problem::Renewal { member: name.to_string(), reason: probe.renewal_error.clone()? })
    }));
    if samples.values().any(|sample| sample.credentials_ending > 0.0) {
        let names: Vec<&str> = ending.iter().map(Name::as_str).collect();
        let users = if names.is_empty() { "a user".to_owned() } else { names.join(", ") };
        problems.push(Problem::Access { users });
    }
    problems
}

/// The time in a metric, which is 0 if the member does not have it.
#[allow(clippy::cast_possible_truncation)]
fn timestamp(seconds: f64) -> Option<Timestamp> {
    Timestamp::from_unix_seconds(seconds as i64).filter(|_| seconds > 0.0)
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
    use super::*;
    use crate::diagnosis::sample::Sample;

    #[test]
    fn a_certificate_of_another_member_is_due_in_the_last_quarter_of_its_lifetime() {
        let hour = |number: i64| 1_900_000_000 + number * 3_600;
        let left = |from: Option<i64>, until| {
            let metric = |which: &str, at| {
                format!("microcluster_certificate_{which}_timestamp_seconds{{certificate=\"server\"}} {}\n", hour(at))
            };
            let metrics = metric("expiry", until) + &from.map(|from| metric("start", from)).unwrap_or_default();
            let mut survey = Survey::example("c1", &["ONLINE", "ONLINE"]);
            survey.samples.insert("c2".parse().unwrap(), Sample::parse(&metrics));
            of(&survey, Timestamp::from_unix_seconds(hour(0)).unwrap()).pop().map(|problem| problem.to_string())
        };
        assert_eq!(left(Some(0), 168), None);
        assert!(left(Some(-140), 28).unwrap().contains("server of c2 expires in 28 hours"));
        assert!(left(None, 168).unwrap().contains("expires in 7 days"), "a member before 0.1.4");
        assert!(left(Some(-168), -1).unwrap().contains("has expired"));
    }
}
