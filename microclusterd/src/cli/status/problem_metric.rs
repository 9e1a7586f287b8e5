//! Exports the problems that `status` reports as a metric of the daemon.
//!
//! A diagnosis reads the metrics of the members, and can take seconds. So a scrape returns the previous diagnosis, and
//! starts the next one. A daemon that nobody scrapes does nothing.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use microcluster::{App, Metrics, State};
use microcluster_client::{Client, Role, Timestamp};
use tokio::task::JoinSet;

use super::evidence::Survey;
use super::problems::{self, Problem};

/// The least time between two diagnoses.
const INTERVAL: Duration = Duration::from_secs(10);
/// An older diagnosis is not exported.
const LIFETIME: Duration = Duration::from_secs(600);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, Default)]
pub(crate) struct ProblemMetric(Arc<Mutex<Diagnoses>>);

#[derive(Default)]
struct Diagnoses {
    latest: Option<(Instant, Vec<Problem>)>,
    running: JoinSet<(Instant, Vec<Problem>)>,
}

impl ProblemMetric {
    pub fn measure(&self, state: &State, metrics: &Metrics) {
        let Diagnoses { latest, running } = &mut *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(finished) = running.try_join_next() {
            *latest = finished.ok();
        }
        if running.is_empty() && latest.as_ref().is_none_or(|(at, _)| at.elapsed() >= INTERVAL) {
            let client = App::new(state.state_dir()).local_client().timeout(REQUEST_TIMEOUT);
            running.spawn(async move {
                let problems = diagnose(&client).await;
                (Instant::now(), problems)
            });
        }
        let mut counts = BTreeMap::<String, u32>::new();
        for problem in latest.iter().filter(|(at, _)| at.elapsed() < LIFETIME).flat_map(|(_, problems)| problems) {
            *counts.entry(problem.kind()).or_default() += 1;
        }
        let help = "Problems that `microctl status` reported at the previous scrape, by kind";
        for (kind, count) in counts {
            metrics.gauge("microcluster_problems", help).with("kind", kind).set(f64::from(count));
        }
    }
}

/// The leader asks all members, and so does a voter without a quorum. The others ask only themselves, so that the
/// requests grow linearly with the cluster.
async fn diagnose(client: &Client) -> Vec<Problem> {
    let Ok(report) = client.daemon_report().await else {
        let steps = client.progress().await.unwrap_or_default();
        return vec![problems::of_pending_rebuild(&steps).unwrap_or(Problem::NotStarted)];
    };
    let status = &report.status;
    let is_leader = status.leader.as_ref().is_some_and(|leader| leader.name == status.name);
    let survey = if is_leader || !status.quorum && status.role == Role::Voter {
        Survey::among(client, report, client.cluster_report().await.unwrap_or_default()).await
    } else {
        Survey::of_contact(client, report).await
    };
    problems::of(&survey, Timestamp::now())
}

impl Problem {
    /// The name of the variant in snake case, so that no problem can lack a kind.
    fn kind(&self) -> String {
        let mut kind = String::new();
        for letter in format!("{self:?}").chars().take_while(char::is_ascii_alphanumeric) {
            kind.extend((letter.is_ascii_uppercase() && !kind.is_empty()).then_some('_'));
            kind.push(letter.to_ascii_lowercase());
        }
        kind
    }
}
