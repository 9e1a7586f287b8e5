//! Replays the sequences of writes and deletions that `sequences.py` has recorded on Kubernetes, and compares the
//! stored objects. `SEQUENCES` names another recording than the sample.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader};

use flate2::read::GzDecoder;
use futures_util::future::join_all;
use microcluster::db::Consistency;
use microcluster::testing::{Cluster, address_free, eventually};
use microcluster_apiserver::ApiServer;
use serde::Deserialize;
use serde_json::{Map, Value};

use crate::selectors::convert;
use crate::send::Api;
use crate::webhook_server::WebhookServer;

const CONCURRENCY: usize = 50;
/// The fields whose values each server chooses.
const CHOSEN: [&str; 4] = ["clusterIP", "healthCheckNodePort", "nodePort", "uid"];
/// The fields that only have to be present.
const VOLATILE: [&str; 5] =
    ["creationTimestamp", "deletionTimestamp", "lastPhaseTransitionTime", "lastTransitionTime", "resourceVersion"];

#[derive(Deserialize)]
struct Sequence {
    seed: i64,
    rounds: Vec<Vec<Step>>,
    /// What this server has chosen, by the text in the recording.
    #[serde(skip)]
    chosen: BTreeMap<String, String>,
    /// The parts of the paths at which the servers differ on purpose.
    #[serde(skip)]
    exempt: BTreeSet<&'static str>,
    /// The kind of the object, if they did.
    #[serde(skip)]
    excused: Option<String>,
    /// The first step with another difference.
    #[serde(skip)]
    failure: Option<String>,
}

#[derive(Deserialize)]
struct Step {
    method: String,
    url: String,
    form: String,
    body: Value,
    status: u16,
    /// Null if only the status counts.
    response: Value,
}

#[tokio::test(flavor = "multi_thread")]
async fn sequences_leave_the_same_objects_as_in_kubernetes() {
    let recording: Box<dyn BufRead> = match std::env::var("SEQUENCES") {
        Ok(path) => Box::new(BufReader::new(std::fs::File::open(path).expect("a recording"))),
        Err(_) => Box::new(BufReader::new(GzDecoder::new(&include_bytes!("sequences.jsonl.gz")[..]))),
    };
    let mut sequences = recording.lines().map(|line| serde_json::from_str(&line.expect("a line")).expect("a sequence"));
    let (cluster, api) = start().await;
    // The first one sets the server up.
    let mut batch: Vec<Sequence> = sequences.next().into_iter().collect();
    let (mut count, mut excused, mut failures) = (0, BTreeMap::<String, usize>::new(), Vec::new());
    while let Some(rounds) = batch.iter().map(|sequence| sequence.rounds.len()).max() {
        for round in 0..rounds {
            join_all(batch.iter_mut().map(|sequence| sequence.replay(&api, round))).await;
            settle(&cluster).await;
        }
        for Sequence { failure, excused: kind, .. } in batch {
            match (failure, kind) {
                (Some(failure), _) => failures.push(failure),
                (None, Some(kind)) => *excused.entry(kind).or_default() += 1,
                (None, None) => {}
            }
        }
        batch = sequences.by_ref().take(CONCURRENCY).collect();
        count += batch.len();
    }
    println!("{} of {count} differ; only on purpose: {excused:?}", failures.len());
    assert!(count > 0 && failures.is_empty(), "{}", failures.join("\n"));
}

#[tokio::test(flavor = "multi_thread")]
async fn fixed_sequences_leave_the_same_objects_as_in_kubernetes() {
    let ((_cluster, api), webhook) = (start().await, WebhookServer::start(convert).await);
    let recording = include_str!("fixed_sequences.jsonl");
    let recording = recording.replace(r#""CLIENT_CONFIG""#, &webhook.client_config("/").to_string());
    let mut failures = Vec::new();
    for line in recording.lines() {
        let mut sequence: Sequence = serde_json::from_str(line).expect("a sequence");
        sequence.replay(&api, 0).await;
        failures.extend(sequence.failure);
    }
    assert!(!recording.is_empty() && failures.is_empty(), "{}", failures.join("\n"));
}

/// Starts a server that deletes as Kubernetes does.
pub async fn start() -> (Cluster, Api) {
    let address = address_free();
    let server = ApiServer::new().kubernetes_kinds().graceful_deletion().listen(address.to_string());
    let cluster = Cluster::start(1, move |builder| builder.module(server.clone())).await;
    let api = Api::new(cluster.member(0), address);
    (cluster, api)
}

/// Waits until the garbage collector has nothing to do.
pub async fn settle(cluster: &Cluster) {
    let database = cluster.member(0).state().database().expect("a database");
    eventually("the collector is idle", async || {
        let sql = "SELECT uid FROM apiserver_collectable LIMIT 1";
        let due = database.query_row(Consistency::Linearizable, sql, (), |row| row.get::<_, String>(0)).await;
        due.expect("a query").map_or(Ok(()), Err)
    })
    .await;
}

impl Sequence {
    async fn replay(&mut self, api: &Api, round: usize) {
        let steps = self.rounds.get_mut(round).filter(|_| self.failure.is_none()).map(std::mem::take);
        for (index, step) in steps.into_iter().flatten().enumerate() {
            let body = if step.body.is_null() { String::new() } else { self.translate(&step.body.to_string()) };
            let (status, _, body) = api.exchange(&step.method, &step.url, [&step.form, "application/json"], body).await;
            let (actual, mut differences): (Value, _) = (serde_json::from_slice(&body).expect("JSON"), Vec::new());
            // The servers find some mistakes at different stages.
            let is_invalid = [400, 422, 500].contains(&step.status) && [400, 422].contains(&status);
            if status != step.status && !is_invalid {
                let [wanted, found] = [&step.response, &actual["message"]].map(|text| text.as_str().unwrap_or(""));
                differences.push(format!("status: {status} {found:?}, not {} {wanted:?}", step.status));
            } else if status < 300 && self.seed >= 0 && !step.response.is_null() {
                self.exempt.extend(exemptions(&step));
                self.learn(&step.response, &actual);
                let kind = actual["kind"].as_str().unwrap_or_default().to_owned();
                self.compare(&comparable(step.response), &comparable(actual), kind == "Widget", "", &mut differences);
                if !differences.is_empty() {
                    self.excused.get_or_insert(kind);
                }
            }
            differences.retain(|difference| !self.exempt.iter().any(|part| difference.contains(part)));
            if !differences.is_empty() {
                let Step { method, url, form, .. } = step;
                let (seed, list) = (self.seed, differences.join("\n  "));
                self.failure = Some(format!("seed {seed}, step {round}.{index}: {method} {url} {form}\n  {list}"));
                return;
            }
        }
    }

    fn learn(&mut self, recorded: &Value, actual: &Value) {
        for (recorded, actual) in recorded.as_array().into_iter().flatten().zip(actual.as_array().into_iter().flatten())
        {
            self.learn(recorded, actual);
        }
        for (name, recorded) in recorded.as_object().into_iter().flatten().filter(|(name, _)| *name != "managedFields")
        {
            let Some(actual) = actual.get(name) else { continue };
            if name == "resourceVersion" {
                // Also within the annotation of client-side apply.
                for quote in ["\"", "\\\""] {
                    let text = |version: &Value| format!("{name}\":{version}").replace('"', quote);
                    self.chosen.insert(text(recorded), text(actual));
                }
            } else if CHOSEN.contains(&name.as_str()) && recorded != "None" {
                let text = |value: &Value| value.as_str().map_or_else(|| format!(":{value}"), Into::into);
                self.chosen.entry(text(recorded)).or_insert_with(|| text(actual));
            }
            self.learn(recorded, actual);
        }
    }

    /// Replaces the values that Kubernetes has chosen. The marks keep a replacement from being replaced again.
    fn translate(&self, recorded: &str) -> String {
        let marked = |text: &str| format!("{}\0{}", &text[..1], &text[1..]);
        let text = self.chosen.iter().fold(recorded.to_owned(), |text, (from, to)| text.replace(from, &marked(to)));
        text.replace('\0', "")
    }

    /// Only a custom object `has_nulls`. In others, Go writes `null` for some missing values.
    fn compare(&self, recorded: &Value, actual: &Value, has_nulls: bool, path: &str, found: &mut Vec<String>) {
        match (recorded, actual) {
            _ if recorded == actual => {}
            (Value::Object(recorded), Value::Object(actual)) => {
                let translate =
                    |name: &String| if name.contains("k:{\"uid") { self.translate(name) } else { name.clone() };
                let recorded: BTreeMap<_, _> = recorded.iter().map(|(name, value)| (translate(name), value)).collect();
                for name in recorded.keys().chain(actual.keys()).collect::<BTreeSet<_>>() {
                    let values = [recorded.get(name).copied(), actual.get(name)];
                    match values.map(|value| value.filter(|value| has_nulls || !value.is_null())) {
                        [Some(recorded), None] => found.push(format!("{path}/{name}: lacks {recorded}")),
                        [None, Some(actual)] => found.push(format!("{path}/{name}: adds {actual}")),
                        [Some(recorded), Some(actual)] if !VOLATILE.contains(&name.as_str()) => {
                            self.compare(recorded, actual, has_nulls, &format!("{path}/{name}"), found);
                        }
                        _ => {}
                    }
                }
            }
            (Value::Array(recorded), Value::Array(actual)) if recorded.len() == actual.len() => {
                for (index, (recorded, actual)) in recorded.iter().zip(actual).enumerate() {
                    self.compare(recorded, actual, has_nulls, &format!("{path}/{index}"), found);
                }
            }
            _ if self.translate(&format!(":{recorded}")) == format!(":{actual}") => {}
            _ => found.push(format!("{path}: {actual}, not {recorded}")),
        }
    }
}

/// The deliberate differences from this step on. The handbook's page on compatibility lists them.
fn exemptions(step: &Step) -> &'static [&'static str] {
    let object = &step.response;
    match object["kind"].as_str().unwrap_or_default() {
        // Kubernetes 1.37 has this, but the recorded 1.34 does not.
        "HorizontalPodAutoscaler" => &["/generation: adds"],
        // Kubernetes counts 3.0 in place of 3 as a change.
        "Widget" if step.body["spec"].to_string().contains(".0") => &["/generation:"],
        // It forgets all managers if a secret has no name.
        "ServiceAccount" if object["metadata"]["managedFields"].is_null() => &["/managedFields/"],
        _ => &[],
    }
}

/// Lists each owned field by its manager and path.
fn flatten(path: String, fields: &Value, owned: &mut Map<String, Value>) {
    match fields.as_object().filter(|fields| !fields.is_empty()) {
        Some(fields) => fields.iter().for_each(|(name, below)| flatten(format!("{path}/{name}"), below, owned)),
        None => drop(owned.insert(path, true.into())),
    }
}

/// Drops what depends on timing or on the wording of a controller.
fn comparable(mut object: Value) -> Value {
    if let Some(items) = object.get_mut("items").and_then(Value::as_array_mut) {
        return std::mem::take(items).into_iter().map(comparable).collect();
    }
    let (entries, mut owned) = (object["metadata"]["managedFields"].take(), Map::new());
    for entry in entries.as_array().into_iter().flatten().filter(|entry| entry["manager"] != "kube-controller-manager")
    {
        let name = ["manager", "operation", "subresource"].map(|field| entry[field].as_str().unwrap_or_default());
        flatten(name.join(" "), &entry["fieldsV1"], &mut owned);
    }
    object["metadata"]["managedFields"] = owned.into();
    if object["kind"] == "Namespace" {
        object["status"]["conditions"].take();
    }
    object
}
