//! Request count and latency metrics for each route.

use std::collections::BTreeMap;
use std::time::Instant;

use http::{Method, StatusCode};
use parking_lot::Mutex;

use crate::support::metrics::{Counter, Histogram, Metrics};

/// Unknown methods share one name, because clients can invent any number.
static METHODS: [Method; 7] =
    [Method::GET, Method::POST, Method::PUT, Method::PATCH, Method::DELETE, Method::HEAD, Method::OPTIONS];

/// The request count and the latency histogram for each position in [`METHODS`] and each status code.
type Known = BTreeMap<(Option<usize>, u16), (Counter, Histogram)>;

/// The requests of one path of the route table.
pub(crate) struct Meter {
    metrics: Metrics,
    /// The path template with its parameter names, which keeps the number of label values small.
    route: String,
    /// The metrics of the methods and codes so far.
    known: Mutex<Known>,
}

impl Meter {
    pub fn new(metrics: &Metrics, route: &str) -> Meter {
        Meter { metrics: metrics.clone(), route: route.to_owned(), known: Mutex::default() }
    }

    /// Records a response whose headers are ready.
    pub fn note(&self, method: &Method, status: StatusCode, begun: Instant) {
        let position = METHODS.iter().position(|known| known == method);
        let code = status.as_u16();
        let mut known = self.known.lock();
        let (count, times) = known.entry((position, code)).or_insert_with(|| {
            let method = position.map_or("other", |position| METHODS[position].as_str());
            let count =
                self.metrics.counter("microcluster_http_requests_total", "Requests by route, method and status");
            let times = self.metrics.histogram(
                "microcluster_http_request_seconds",
                "Request latency in seconds, until the response headers are ready",
            );
            let count = count.with("route", &self.route).with("method", method).with("code", code);
            (count, times.with("route", &self.route).with("method", method))
        });
        count.inc();
        times.observe_since(begun);
    }
}
