//! Exports the problems that `status` reports as a metric of the daemon.
//!
//! A diagnosis fetches the members' records, and can take seconds. So a scrape returns the previous diagnosis, and
//! starts the next one. A daemon that nobody scrapes does nothing.
//!
//! A healthy member skips the test write for a scrape. While any member's write is in doubt, all send one, because the
//! verdicts compare their results.
//!
//! | exporter | problems |
//! |---|---|
//! | the affected member | its disk, database, slow writes, application, certificates, issuers and local backups |
//! | each member without a leader | why it has none |
//! | the leader | unreachable members, links, clocks, stalled disks, test writes, settings, upgrades and jobs |
//! | the leader | the cluster certificate, credentials and backups to S3 |

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use http::{HeaderName, HeaderValue};
use microcluster_client::{Client, DaemonStatus, Role, Timestamp};
use parking_lot::Mutex;
use tokio::task::JoinSet;

use super::findings;
use super::problem::{INCOMPLETE, Problem};
use super::survey::{Survey, damage_without_report};
use crate::support::metrics::Metrics;

/// The least time between two diagnoses.
const INTERVAL: Duration = Duration::from_secs(10);
/// An older diagnosis is not exported.
const LIFETIME: Duration = Duration::from_mins(10);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const _: () = {
    assert!(INTERVAL.as_millis() + REQUEST_TIMEOUT.as_millis() < LIFETIME.as_millis());
    assert!(REQUEST_TIMEOUT.as_millis() > super::survey::COLLECTION_TIMEOUT.as_millis());
};

#[derive(Default)]
pub(crate) struct ProblemMetric {
    diagnoses: Mutex<Diagnoses>,
    /// The last diagnosis has found a failed test write or a stalled disk.
    doubts_writes: Arc<AtomicBool>,
}

/// Each diagnosis has the time when it finished, and the kind of each problem.
#[derive(Default)]
struct Diagnoses {
    latest: Option<(Instant, Vec<&'static str>)>,
    running: JoinSet<(Instant, Vec<&'static str>)>,
}

impl ProblemMetric {
    /// Marks the requests for which a member may skip its test write.
    pub const SCRAPE_HEADER: HeaderName = HeaderName::from_static("microcluster-scrape");

    pub fn measure(&self, control_socket: PathBuf, metrics: &Metrics) {
        let help = "This member's problems at the previous scrape, and on the leader also the cluster's, by kind";
        let doubts_writes = Arc::clone(&self.doubts_writes);
        let next =
            async move { diagnose(&Client::unix(control_socket).timeout(REQUEST_TIMEOUT), &doubts_writes).await };
        for (kind, count) in self.counts(next) {
            metrics.gauge("microcluster_problems", help).with("kind", kind).set(f64::from(count));
        }
    }

    /// Counts the problems of the latest diagnosis, and starts the next one if it is due.
    fn counts(&self, next: impl Future<Output = Vec<&'static str>> + Send + 'static) -> BTreeMap<&'static str, u32> {
        let Diagnoses { latest, running } = &mut *self.diagnoses.lock();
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

async fn diagnose(client: &Client, doubts_writes: &AtomicBool) -> Vec<&'static str> {
    let report = match client.daemon_status().await {
        Ok(report) => report,
        Err(error) => {
            let steps = client.progress().await.unwrap_or_default();
            let starting = (error.code() == Some(503)).then_some(Problem::NotStarted { member: String::new() });
            let problem = damage_without_report(client, &steps).await.or(starting);
            return vec![problem.map_or(INCOMPLETE, |problem| problem.kind())];
        }
    };
    let mut undoubted = None;
    if !doubts_writes.load(Ordering::Relaxed) {
        let scraper = client.header(ProblemMetric::SCRAPE_HEADER, HeaderValue::from_static("1"));
        undoubted = Some(survey(&scraper, report.clone()).await).filter(|survey| !casts_doubt_on_writes(survey));
    }
    let survey = match undoubted {
        Some(survey) => survey,
        None => survey(client, report).await,
    };
    doubts_writes.store(casts_doubt_on_writes(&survey), Ordering::Relaxed);
    findings::exported(&survey, Timestamp::now()).iter().map(Problem::kind).collect()
}

/// The leader asks all members, and so does a voter without a quorum. The others ask only themselves, so that the
/// requests grow linearly with the cluster.
async fn survey(client: &Client, report: DaemonStatus) -> Survey {
    let is_leader = report.leader.as_ref().is_some_and(|leader| leader.name == report.name);
    if is_leader || !report.quorum && report.role == Role::Voter {
        Survey::take(client, report).await
    } else {
        Survey::of_contact(client, report).await
    }
}

fn casts_doubt_on_writes(survey: &Survey) -> bool {
    survey.probes.values().any(|record| record.write.error.is_some())
        || survey.members.iter().any(|member| member.disk_hangs)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_failed_write_or_stalled_disk_makes_all_members_write() {
        let healthy = || Survey::example("c1", &["ONLINE", "ONLINE", "UNREACHABLE"]);
        assert!(!casts_doubt_on_writes(&healthy()));
        let mut failed = healthy();
        failed.probe_mut("c2").write = microcluster_client::ProbeResult::failed("no space");
        let mut stalled = healthy();
        stalled.members[1].disk_hangs = true;
        assert!(casts_doubt_on_writes(&failed) && casts_doubt_on_writes(&stalled));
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
