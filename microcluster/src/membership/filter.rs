//! CEL filters for the lists of members and registered machines.
//!
//! Most applications do not need the CEL engine, so it is behind the `filters` feature. A module cannot
//! provide it, because the filters belong to Core API routes.

use std::time::{Duration, Instant};

use microcluster_client::Member;
use serde::Serialize;

use crate::error::Error;
use crate::membership::local::LocalMember;
use crate::membership::observation::liveness::Liveness;

/// The time since the last heartbeat of a member that has never responded. It is capped because CEL's durations are
/// limited.
const NEVER: Duration = Duration::from_hours(100 * 365 * 24);

/// A member as filters see it.
#[derive(Serialize)]
struct FilteredMember {
    #[serde(flatten)]
    report: Member,
    time_since_heartbeat: String,
}

/// The members for which a filter is true.
pub async fn members_where(local: &LocalMember, liveness: &Liveness, filter: String) -> Result<Vec<Member>, Error> {
    let begun = Instant::now();
    let reports = liveness.members().await?;
    let (responded, now) = (begun.elapsed(), local.now());
    let member = |report: Member| {
        let since = match report.status {
            // These members have responded to this request, whatever the time of the stored heartbeat.
            status if status.is_online() => responded,
            _ => now.since(report.last_heartbeat).unwrap_or_default().min(NEVER),
        };
        FilteredMember { report, time_since_heartbeat: format!("{}ms", since.as_millis()) }
    };
    let selected = matching(Subject::Member, filter, reports.into_iter().map(member).collect()).await?;
    Ok(selected.into_iter().map(|member| member.report).collect())
}

/// The object that a filter tests, by its variable name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Subject {
    Member,
    Machine,
}

/// The elements for which a filter is true.
#[cfg(not(feature = "filters"))]
pub(crate) async fn matching<T: Serialize + Send + 'static>(
    _subject: Subject,
    _filter: String,
    _elements: Vec<T>,
) -> Result<Vec<T>, Error> {
    Err(Error::new(
        http::StatusCode::NOT_IMPLEMENTED,
        "this daemon was built without filters; select by labels, as `microctl cluster list -l KEY=VALUE` does, or \
         build the daemon with the feature `filters` of the crate microcluster",
    ))
}

#[cfg(feature = "filters")]
pub(crate) use engine::matching;

#[cfg(feature = "filters")]
mod engine {
    use microcluster_rules::{Budget, Environment, EvaluationError, Rule, Type};

    use super::{Error, Serialize, Subject};
    use crate::tasks::blocking;

    /// Longest filter, in bytes.
    const LENGTH_MAX: usize = 4096;
    /// The total cost budget of all evaluations of one filter: some tens of milliseconds.
    const BUDGET: u64 = 1_000_000;

    impl Subject {
        fn name(self) -> &'static str {
            match self {
                Subject::Member => "member",
                Subject::Machine => "machine",
            }
        }

        /// The fields, in the order in which an error lists them.
        fn fields(self) -> Vec<(&'static str, Type)> {
            let text = Type::string;
            let labels = ("labels", Type::map(text()));
            match self {
                Subject::Member => vec![
                    ("name", text()),
                    ("address", text()),
                    ("role", text()),
                    ("status", text()),
                    labels,
                    ("never_votes", Type::bool()),
                    ("never_leads", Type::bool()),
                    ("time_since_heartbeat", Type::duration()),
                    ("last_heartbeat", Type::timestamp()),
                    ("clock_ahead_ms", Type::int()),
                    ("certificate", text()),
                    ("schema_internal_version", Type::int()),
                    ("schema_external_version", Type::int()),
                    ("extensions", Type::list(text())),
                    ("failure_domain", Type::int()),
                ],
                Subject::Machine => vec![
                    ("name", text()),
                    ("address", text()),
                    ("fingerprint", text()),
                    ("ticket", text()),
                    ("version", text()),
                    ("since", Type::timestamp()),
                    labels,
                    ("state", text()),
                    ("joins_as", text()),
                    ("was_removed", Type::bool()),
                ],
            }
        }
    }

    /// The elements for which a filter is true. A filter that reads a label or a field which an element lacks does not
    /// match that element.
    pub(crate) async fn matching<T: Serialize + Send + 'static>(
        subject: Subject,
        filter: String,
        elements: Vec<T>,
    ) -> Result<Vec<T>, Error> {
        // Use a blocking thread, because an expensive filter takes noticeable CPU time.
        blocking("filter", move || filtered(subject, &filter, elements)).await?
    }

    fn filtered<T: Serialize>(subject: Subject, filter: &str, elements: Vec<T>) -> Result<Vec<T>, Error> {
        let wrong = |reason: String| Error::bad_request(format!("invalid filter: {reason}"));
        if filter.len() > LENGTH_MAX {
            return Err(wrong(format!("it has {} bytes; at most {LENGTH_MAX} are allowed", filter.len())));
        }
        let fields = subject.fields();
        let names: Vec<_> = fields.iter().map(|(name, _)| *name).collect();
        let environment = Environment::new().with(subject.name(), Type::object(fields));
        let rule = Rule::compile_as(filter, &environment, &Type::bool());
        let rule = rule.map_err(|e| wrong(format!("{e}; {} has the fields {}", subject.name(), names.join(", "))))?;
        let mut budget = Budget::new(BUDGET);
        let mut matching = Vec::new();
        for element in elements {
            let value = serde_json::to_value(&element).map_err(|e| wrong(e.to_string()))?;
            match rule.evaluate(&[(subject.name(), &value)], &mut budget) {
                Ok(serde_json::Value::Bool(true)) => matching.push(element),
                Ok(_) | Err(EvaluationError::NoSuchKey(_)) => {}
                Err(e) => return Err(wrong(e.to_string())),
            }
        }
        Ok(matching)
    }

    #[cfg(test)]
    #[allow(clippy::unwrap_used)]
    mod tests {
        use microcluster_client::{Member, RegistrationRecord};
        use serde_json::{Value, json};

        use super::*;

        fn names(filter: &str) -> Result<Vec<String>, String> {
            let members = vec![
                json!({"name": "c1", "status": "ONLINE", "labels": {"rack": "a1"}, "time_since_heartbeat": "0.2s"}),
                json!({"name": "c2", "status": "UNREACHABLE", "labels": {}, "time_since_heartbeat": "90s"}),
            ];
            let found = filtered(Subject::Member, filter, members).map_err(|e| e.to_string())?;
            Ok(found.iter().map(|member| member["name"].as_str().unwrap().to_owned()).collect())
        }

        #[test]
        fn a_missing_label_does_not_match() {
            for (filter, expected) in [
                ("member.status == 'ONLINE' && member.labels['rack'] == 'a1'", &["c1"][..]),
                ("member.labels['rack'] != 'b'", &["c1"]),
                ("!('rack' in member.labels)", &["c2"]),
                ("!has(member.labels.rack)", &["c2"]),
                ("member.time_since_heartbeat < duration('6s')", &["c1"]),
                ("has(member.clock_ahead_ms)", &[]),
                ("true", &["c1", "c2"]),
            ] {
                assert_eq!(names(filter).unwrap(), expected, "{filter}");
            }
        }

        #[test]
        fn a_wrong_filter_is_rejected_with_the_fields() {
            let rejected = names("member.rack == 'a1'").unwrap_err();
            assert!(rejected.contains("'rack'") && rejected.contains("labels, never_votes"), "{rejected}");
            assert!(names("member.name").unwrap_err().contains("not bool"));
            assert!(names(&" ".repeat(LENGTH_MAX + 1)).unwrap_err().contains("4096"));
            assert!(names(&format!("{}true{}", "(".repeat(1000), ")".repeat(1000))).is_err());
            let many = "[1, 2, 3, 4, 5, 6, 7, 8, 9, 10]";
            let costly = (0..8).fold("true".to_owned(), |inner, depth| format!("{many}.all(x{depth}, {inner})"));
            assert!(names(&costly).unwrap_err().contains("costs more"));
        }

        /// A field of the API that is missing here could not be used in a filter.
        #[test]
        fn filters_know_all_fields_of_the_api() {
            let member: Member = serde_json::from_value(json!({
                "name": "c1", "address": "10.0.0.1:1", "certificate": "", "clock_ahead_ms": 1, "labels": {"a": "b"},
                "never_votes": true, "never_leads": true,
            }))
            .unwrap();
            let address = "10.0.0.1:1".parse().unwrap();
            let fingerprint = microcluster_client::Fingerprint::of_der(b"x");
            let name: microcluster_client::Name = "a".parse().unwrap();
            let mut machine = RegistrationRecord::new(fingerprint, name.clone(), address, name.clone());
            machine.joins_as = Some(name);
            for (subject, value) in [
                (Subject::Member, serde_json::to_value(member).unwrap()),
                (Subject::Machine, serde_json::to_value(machine).unwrap()),
            ] {
                let Value::Object(fields) = value else { panic!("{value}") };
                let known = subject.fields();
                // The field `secret` is always empty.
                for field in fields.keys().filter(|field| *field != "secret") {
                    assert!(known.iter().any(|(name, _)| name == field), "{subject:?}: {field}");
                }
            }
        }
    }
}
