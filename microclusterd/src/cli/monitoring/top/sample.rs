//! Samples a member's metrics and computes rates between samples, for `top` and the console.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use microcluster_client::{Client, Member, MemberStatus, Name};
use serde::Serialize;
use tokio::task::JoinSet;

/// How long a member may take to tell its metrics.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// The routes by which these commands look at a cluster. Their requests are not those of its clients.
const OWN_ROUTES: [&str; 10] = [
    "/core/1.0/cluster",
    "/core/1.0/cluster/{name}",
    "/core/1.0/daemon/probe",
    "/core/1.0/daemon/status",
    "/core/1.0/database/progress",
    "/core/1.0/events",
    "/core/1.0/metrics",
    "/core/1.0/registrations",
    "/core/1.0/whoami",
    "/core/1.0/whoami/routes",
];

/// The metrics of all members that respond.
pub async fn samples(client: &Client, members: &[Member]) -> BTreeMap<Name, Sample> {
    let mut calls = JoinSet::new();
    for member in members.iter().filter(|member| member.status != MemberStatus::Unreachable) {
        let name = member.name.clone();
        let client = client.on_member(name.clone()).timeout(RESPONSE_TIMEOUT);
        calls.spawn(async move { Some((name, Sample::parse(&client.metrics().await.ok()?))) });
    }
    calls.join_all().await.into_iter().flatten().collect()
}

/// What these commands need of the metrics of a member.
#[derive(Debug, Clone)]
pub struct Sample {
    at: Instant,
    /// Whether the member leads and has a quorum.
    pub is_leader: bool,
    pub term: f64,
    pub last_index: f64,
    pub applied_index: f64,
    /// Requests of clients and members since the start, and their time.
    requests: f64,
    request_seconds: f64,
    /// Syncs of the log since the start, and their time.
    syncs: f64,
    sync_seconds: f64,
    processor_seconds: f64,
    pub memory: f64,
}

/// The change of a member in a second.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Rates {
    pub entries: f64,
    pub requests: f64,
    /// The mean time until the response to a request begins; `None` without one.
    pub request_ms: Option<f64>,
    /// The mean time of a sync; `None` without one.
    pub sync_ms: Option<f64>,
    /// The share of one CPU.
    pub processor: f64,
}

impl Sample {
    /// Reads the text format of Prometheus. A metric that is missing is 0.
    pub fn parse(text: &str) -> Sample {
        let sum_of = |name: &str, is_meant: &dyn Fn(&str) -> bool| -> f64 {
            let samples = text.lines().filter_map(|line| line.strip_prefix(name));
            let samples = samples.filter(|rest| rest.starts_with([' ', '{']) && is_meant(rest));
            samples.filter_map(|rest| rest.rsplit_once(' ')?.1.parse::<f64>().ok()).sum()
        };
        let sum = |name| sum_of(name, &|_| true);
        let of_clients = |name| {
            let is_own = |labels: &str| OWN_ROUTES.iter().any(|route| labels.contains(&format!("route=\"{route}\"")));
            sum_of(name, &|labels| !is_own(labels))
        };
        Sample {
            at: Instant::now(),
            is_leader: sum("microcluster_raft_is_leader") > 0.0 && sum("microcluster_raft_has_quorum") > 0.0,
            term: sum("microcluster_raft_term"),
            last_index: sum("microcluster_raft_last_log_index"),
            applied_index: sum("microcluster_raft_applied_index"),
            requests: of_clients("microcluster_http_request_seconds_count"),
            request_seconds: of_clients("microcluster_http_request_seconds_sum"),
            syncs: sum("microcluster_log_sync_seconds_count"),
            sync_seconds: sum("microcluster_log_sync_seconds_sum"),
            processor_seconds: sum("process_cpu_seconds_total"),
            memory: sum("process_resident_memory_bytes"),
        }
    }

    /// The rates since an earlier moment. After a restart of the member they are 0.
    pub fn since(&self, before: &Sample) -> Rates {
        let seconds = self.at.saturating_duration_since(before.at).as_secs_f64().max(1e-3);
        let grown = |now: f64, before: f64| (now - before).max(0.0);
        let mean_ms = |count: f64, time: f64| (count > 0.0).then(|| time * 1e3 / count);
        let (requests, syncs) = (grown(self.requests, before.requests), grown(self.syncs, before.syncs));
        Rates {
            entries: grown(self.applied_index, before.applied_index) / seconds,
            requests: requests / seconds,
            request_ms: mean_ms(requests, grown(self.request_seconds, before.request_seconds)),
            sync_ms: mean_ms(syncs, grown(self.sync_seconds, before.sync_seconds)),
            processor: grown(self.processor_seconds, before.processor_seconds) / seconds,
        }
    }
}

#[cfg(test)]
impl Sample {
    /// The same, with its counters at an earlier moment.
    pub fn scaled(mut self, factor: f64) -> Sample {
        self.at -= Duration::from_secs_f64((1.0 - factor) * 10.0);
        self.requests *= factor;
        self.request_seconds *= factor;
        self.syncs *= factor;
        self.sync_seconds *= factor;
        self.processor_seconds *= factor;
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_are_the_growth_of_the_counters() {
        let text = "# TYPE microcluster_http_request_seconds histogram\n\
            microcluster_http_request_seconds_count{route=\"/a\"} 60\n\
            microcluster_http_request_seconds_count{route=\"/b\"} 40\n\
            microcluster_http_request_seconds_sum{route=\"/a\"} 0.4\n\
            microcluster_http_request_seconds_count{route=\"/core/1.0/metrics\"} 1000\n\
            microcluster_raft_is_leader 1.0\nmicrocluster_raft_has_quorum 1.0\nmicrocluster_log_sync_seconds_sum 0.2\n\
            microcluster_log_sync_seconds_count 100\nmicrocluster_log_sync_seconds_bucket{le=\"1.0\"} 100\n";
        let now = Sample::parse(text);
        assert!(now.is_leader);
        let rates = now.since(&now.clone().scaled(0.5));
        assert_eq!((rates.requests, rates.request_ms, rates.sync_ms), (10.0, Some(4.0), Some(2.0)));
        assert_eq!(now.since(&now).sync_ms, None);
    }
}
