//! Request metrics, under the names that Kubernetes dashboards expect.

use std::collections::HashMap;
use std::time::Instant;

use microcluster::axum::http::{Method, StatusCode};
use microcluster::{Counter, Histogram, Metrics};
use parking_lot::Mutex;

use crate::wire::request::{Path, ResourcePath};

/// The most series that are found without the metrics themselves.
const KNOWN_MAX: usize = 1000;

/// The metric labels of a request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct RequestLabels {
    verb: &'static str,
    group: String,
    version: String,
    resource: String,
    subresource: String,
    scope: &'static str,
}

/// Counts the requests, and how long their responses took.
#[derive(Debug, Default)]
pub(crate) struct Requests(Mutex<HashMap<(RequestLabels, u16), (Counter, Histogram)>>);

impl RequestLabels {
    /// The request for a path. A path that names no kind of the server has no resource, because clients can invent any
    /// number of them.
    pub fn new(
        method: &Method,
        path: &Path,
        is_watch: bool,
        is_known: impl Fn(&ResourcePath) -> bool,
    ) -> RequestLabels {
        let resource = if let Path::Resource(path) = path { Some(path) } else { None };
        let is_collection = resource.is_some_and(|path| path.name.is_none());
        let verb = match (method.as_str(), is_collection) {
            _ if is_watch => "WATCH",
            ("GET", true) => "LIST",
            ("DELETE", true) => "DELETECOLLECTION",
            ("GET" | "HEAD", _) => "GET",
            ("POST", _) => "POST",
            ("PUT", _) => "PUT",
            ("PATCH", _) => "PATCH",
            ("DELETE", _) => "DELETE",
            _ => "other",
        };
        let Some(path) = resource.filter(|path| is_known(path)) else {
            return RequestLabels { verb, ..RequestLabels::default() };
        };
        let scope = match path {
            ResourcePath { name: Some(_), .. } => "resource",
            ResourcePath { namespace: Some(_), .. } => "namespace",
            _ => "cluster",
        };
        let ResourcePath { group, version, plural, subresource, .. } = path.clone();
        RequestLabels { verb, group, version, resource: plural, subresource: subresource.unwrap_or_default(), scope }
    }
}

impl Requests {
    /// Notes a response whose headers are ready.
    pub fn note(&self, metrics: &Metrics, subject: RequestLabels, status: StatusCode, begun: Instant) {
        let key = (subject, status.as_u16());
        let mut known = self.0.lock();
        if known.len() >= KNOWN_MAX && !known.contains_key(&key) {
            known.clear();
        }
        let (count, times) = known.entry(key).or_insert_with_key(|(subject, code)| series(metrics, subject, *code));
        count.inc();
        times.observe_since(begun);
    }
}

fn series(metrics: &Metrics, subject: &RequestLabels, code: u16) -> (Counter, Histogram) {
    let RequestLabels { verb, group, version, resource, subresource, scope } = subject;
    let labels: [(&str, &str); 6] = [
        ("verb", verb),
        ("group", group),
        ("version", version),
        ("resource", resource),
        ("subresource", subresource),
        ("scope", scope),
    ];
    let count = metrics.counter("apiserver_request_total", "Requests to the API server").with("code", code);
    let times = metrics.histogram("apiserver_request_duration_seconds", "Time until the response started");
    labels.into_iter().fold((count, times), |(count, times), (label, value): (&str, &str)| {
        (count.with(label, value), times.with(label, value))
    })
}

/// Shows how many requests are in progress, without watches.
pub(crate) fn show_inflight(metrics: &Metrics, reads: usize, writes: usize) {
    for (kind, count) in [("readOnly", reads), ("mutating", writes)] {
        let gauge = metrics.gauge("apiserver_current_inflight_requests", "Requests in flight");
        gauge.with("request_kind", kind).set(count as f64);
    }
}
