//! Exports the problems that `status` reports as a metric of the daemon.
//!
//! A diagnosis reads the metrics of the members, and can take seconds. So a scrape returns the previous diagnosis, and
//! starts the next one. A daemon that nobody scrapes does nothing.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use microcluster_client::{Client, Role, Timestamp};
use parking_lot::Mutex;
use tokio::task::JoinSet;

use super::problem::Problem;
use super::survey::Survey;
use super::{findings, rebuilds};
use crate::metrics::Metrics;

/// The least time between two diagnoses.
const INTERVAL: Duration = Duration::from_secs(10);
/// An older diagnosis is not exported.
const LIFETIME: Duration = Duration::from_secs(600);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The kind that says that other problems may be missing.
const INCOMPLETE: &str = "incomplete_diagnosis";

#[derive(Default)]
pub(crate) struct ProblemMetric(Mutex<Diagnoses>);

/// Each diagnosis has the time when it finished, and the kind of each problem.
#[derive(Default)]
struct Diagnoses {
    latest: Option<(Instant, Vec<&'static str>)>,
    running: JoinSet<(Instant, Vec<&'static str>)>,
}

impl ProblemMetric {
    pub fn measure(&self, control_socket: PathBuf, metrics: &Metrics) {
        let help = "Problems that `microctl status` reported at the previous scrape, by kind";
        for (kind, count) in
            self.counts(async move { diagnose(&Client::unix(control_socket).timeout(REQUEST_TIMEOUT)).await })
        {
            metrics.gauge("microcluster_problems", help).with("kind", kind).set(f64::from(count));
        }
    }

    /// Counts the problems of the latest diagnosis, and starts the next one if it is due.
    fn counts(&self, next: impl Future<Output = Vec<&'static str>> + Send + 'static) -> BTreeMap<&'static str, u32> {
        let Diagnoses { latest, running } = &mut *self.0.lock();
        if let Some(finished) = running.try_join_next() {
            *latest = Some(finished.unwrap_or_else(|_panic| (Instant::now(), vec![INCOMPLETE])));
        }
        if running.is_empty() && latest.as_ref().is_none_or(|(at, _)| at.elapsed() >= INTERVAL) {
            running.spawn(async move {
                let kinds = next.await;
                (Instant::now(), kinds)
            });
        }
        let mut counts = BTreeMap::new();
        for kind in latest.iter().filter(|(at, _)| at.elapsed() < LIFETIME).flat_map(|(_, kinds)| kinds) {
            *counts.entry(*kind).or_default() += 1;
        }
        counts
    }
}

/// The leader asks all members, and so does a voter without a quorum. The others ask only themselves, so that the
/// requests grow linearly with the cluster.
async fn diagnose(client: &Client) -> Vec<&'static str> {
    let Ok(report) = client.daemon_report().await else {
        let steps = client.progress().await.unwrap_or_default();
        return vec![rebuilds::of_pending_rebuild(&steps).unwrap_or(Problem::NotStarted).kind()];
    };
    let status = &report.status;
    let is_leader = status.leader.as_ref().is_some_and(|leader| leader.name == status.name);
    let survey = if is_leader || !status.quorum && status.role == Role::Voter {
        Survey::among(client, report, client.cluster_report().await.unwrap_or_default()).await
    } else {
        Survey::of_contact(client, report).await
    };
    kinds(&survey)
}

fn kinds(survey: &Survey) -> Vec<&'static str> {
    let incomplete = (survey.members.is_empty() || survey.steps_error.is_some()).then_some(INCOMPLETE);
    findings::of(survey, Timestamp::now()).iter().map(Problem::kind).chain(incomplete).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_evidence_is_a_problem() {
        let mut survey = Survey::example("c1", &["ONLINE"]);
        assert_eq!(kinds(&survey), [""; 0]);
        survey.steps_error = Some("timed out".to_owned());
        assert_eq!(kinds(&survey), [INCOMPLETE]);
        assert!(kinds(&Survey::example("c1", &[])).contains(&INCOMPLETE));
    }

    #[tokio::test]
    async fn a_diagnosis_that_panics_is_a_problem() {
        let (metric, (running, unwound)) = (ProblemMetric::default(), tokio::sync::oneshot::channel::<()>());
        metric.counts(async move {
            let _running = running;
            panic!("on purpose")
        });
        unwound.await.ok();
        assert_eq!(metric.counts(async { Vec::new() }), BTreeMap::from([(INCOMPLETE, 1)]));
    }
}
