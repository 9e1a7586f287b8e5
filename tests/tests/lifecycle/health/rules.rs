//! Every kind of problem, put into the records of each member in turn, under each leader, and seen from each member.

use std::collections::BTreeSet;
use std::fs;

use microcluster::diagnosis::{self, Problem, Survey};
use microcluster_client::Timestamp;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

const MEMBERS: [&str; 3] = ["c1", "c2", "c3"];

/// A row of `incidents.json`, in which `$X` is the affected member.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Incident {
    /// All that `status` reports, in order, as `KIND:EXPORTER`. The exporter is `member`, `leader`, `all` or `none`.
    expect: String,
    /// Whether the affected member must be the leader, or must not.
    leads: Option<bool>,
    /// Changes of the affected member's record and of its entry in the list, and the same for the other members.
    record: Value,
    listed: Value,
    other_records: Value,
    others_listed: Value,
}

impl Incident {
    fn all(affected: &str) -> Vec<Incident> {
        serde_json::from_str(&read("tests/lifecycle/health/incidents.json").replace("$X", affected)).unwrap()
    }

    fn expected(&self) -> impl Iterator<Item = (&str, &str)> {
        self.expect.split_whitespace().map(|problem| problem.split_once(':').unwrap())
    }

    /// `None` if the contacted member is down.
    fn survey(&self, affected: &str, leader: &str, contact: &str) -> Option<Survey> {
        let mut survey = Survey::example(leader, &["ONLINE"; 3]);
        for (index, name) in MEMBERS.into_iter().enumerate() {
            patch(survey.probe_mut(name), if name == affected { &self.record } else { &self.other_records });
            let listed = &mut survey.members[index];
            patch(listed, if name == affected { &self.listed } else { &self.others_listed });
            if !listed.status.is_online() {
                survey.probes.remove(&listed.name);
            }
        }
        let (_, record) = survey.probes.iter().find(|(name, _)| name.as_str() == contact)?;
        survey.report = *record.report.clone().unwrap();
        Some(survey)
    }
}

fn read(path: &str) -> String {
    fs::read_to_string(format!("{}/{path}", env!("CARGO_MANIFEST_DIR"))).unwrap()
}

fn patch<T: Serialize + DeserializeOwned>(target: &mut T, changes: &Value) {
    fn merge(target: &mut Value, changes: &Value) {
        match changes {
            Value::Null => {}
            Value::Object(fields) if !fields.is_empty() => {
                fields.iter().for_each(|(name, change)| merge(&mut target[name], change));
            }
            value => *target = value.clone(),
        }
    }
    let mut value = serde_json::to_value(&*target).unwrap();
    merge(&mut value, changes);
    *target = serde_json::from_value(value).unwrap_or_else(|error| panic!("{changes}: {error}"));
}

#[test]
fn every_kind_of_problem_is_found_from_every_member_and_has_one_author() {
    let (now, mut wrong): (Timestamp, _) = ("2030-01-01T00:00:00Z".parse().unwrap(), BTreeSet::new());
    for (affected, leader) in MEMBERS.into_iter().flat_map(|affected| MEMBERS.map(|leader| (affected, leader))) {
        for incident in Incident::all(affected).iter().filter(|it| it.leads != Some(affected != leader)) {
            for contact in MEMBERS {
                let Some(survey) = incident.survey(affected, leader, contact) else { continue };
                let found: Vec<_> = diagnosis::of(&survey, now).iter().map(Problem::kind).collect();
                let exported: BTreeSet<_> = diagnosis::exported(&survey, now).iter().map(Problem::kind).collect();
                let roles = [("all", contact), ("member", affected), ("leader", leader)];
                let share = incident.expected().filter(|(_, exporter)| roles.contains(&(exporter, contact)));
                // A kind in brackets is exported, but `status` includes it in another.
                let shown = incident.expected().map(|(kind, _)| kind).filter(|kind| !kind.starts_with('['));
                if found != shown.collect::<Vec<_>>()
                    || exported != share.map(|it| it.0.trim_matches(['[', ']'])).collect()
                {
                    let case = format!("{} on {affected} under {leader}", incident.expect);
                    wrong.insert(format!("{case}: {contact} finds {found:?} and exports {exported:?}"));
                }
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn the_incidents_cover_every_kind_in_the_handbook() {
    let (page, incidents) = (read("../doc/problems.md"), Incident::all("c1"));
    let documented: BTreeSet<_> =
        page.lines().filter_map(|line| line.strip_prefix("### `")?.strip_suffix('`')).collect();
    let covered = incidents.iter().flat_map(Incident::expected).map(|(kind, _)| kind).collect();
    // A member that awaits its rebuild has no record, and the others see it as `rebuilding` or `majority_without_data`.
    // A warning is neither found nor exported as a problem.
    assert_eq!(Vec::from_iter(&documented - &covered), ["absent_machines", "awaits_rebuild", "task_warning"]);
}
