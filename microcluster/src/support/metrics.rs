//! Prometheus metrics: gauges, counters and histograms, with a bounded number of series.

mod family;
pub(crate) mod process;

use std::any::Any;
use std::collections::BTreeMap;
use std::fmt;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};

use microcluster_db::internal::support::latencies::{RawHistogram, SECONDS};
use parking_lot::Mutex;
use prometheus_client::encoding::prometheus_text;
use prometheus_client::metrics::{counter, gauge};
use prometheus_client::registry::Registry;

use self::family::{AnyFamily, Family, Series};

type RawGauge = gauge::Gauge<f64, AtomicU64>;
type RawCounter = counter::Counter<f64, AtomicU64>;

/// The media type of [`Metrics::text`].
pub(crate) const TEXT: &str = prometheus_text::CONTENT_TYPE;
/// Most names of metrics.
const FAMILIES_MAX: usize = 1_000;

/// A registry of application metrics, which `/core/1.0/metrics` exports alongside the daemon's own. Returned by
/// [`State::metrics`](crate::State::metrics). Cheap to clone.
///
/// ```
/// use std::time::Instant;
///
/// use microcluster::{Result, State};
///
/// async fn host_reserve(state: State) -> Result<()> {
///     let begun = Instant::now();
///     // …
///     let reservations = state.metrics().counter("inventory_reservations_total", "Reservations by outcome");
///     reservations.with("outcome", "new").inc();
///     state.metrics().histogram("inventory_reservation_seconds", "Time for a reservation").observe_since(begun);
///     Ok(())
/// }
/// ```
///
/// - **Names** consist of letters, digits and `_`. Start with the name of the application or module, and end with the
///   unit, such as `_seconds` or `_bytes`, or with `_total` for a counter. The first call with a name registers the
///   metric, and later calls return it.
/// - **Values computed at scrape time**, such as row counts, belong in [`Builder::measure`](crate::Builder::measure).
/// - **Cardinality.** A metric has up to 1,000 label combinations. Any further combinations share one series whose
///   labels have the value `other`.
/// - **Mistakes**, such as an invalid name or a counter with the name of a gauge, are logged as errors. The metric can
///   still be updated, but is not exported.
#[doc(alias = "prometheus")]
#[derive(Clone, Debug, Default)]
pub struct Metrics(Arc<Mutex<BTreeMap<String, Arc<dyn AnyFamily>>>>);

// What the lock guards is valid at every moment.
impl UnwindSafe for Metrics {}
impl RefUnwindSafe for Metrics {}

/// A value that goes up and down.
#[derive(Clone, Debug)]
pub struct Gauge(Series<RawGauge>);

/// A value that only increases, starting from 0 when the daemon starts.
#[derive(Clone, Debug)]
pub struct Counter(Series<RawCounter>);

/// Counts observations in buckets, for quantiles such as the median latency.
#[derive(Clone, Debug)]
pub struct Histogram(Series<RawHistogram>);

impl Metrics {
    /// Returns the gauge with this name.
    pub fn gauge(&self, name: &str, help: &str) -> Gauge {
        Gauge(Series::of(self.family(name, || Family::new(help, RawGauge::default))))
    }

    /// Returns the counter with this name. The suffix `_total` is added if it is missing.
    pub fn counter(&self, name: &str, help: &str) -> Counter {
        // The encoder adds the ending.
        let name = name.strip_suffix("_total").unwrap_or(name);
        Counter(Series::of(self.family(name, || Family::new(help, RawCounter::default))))
    }

    /// Returns a histogram of durations in seconds, with buckets from 0.1 ms to 10 s.
    pub fn histogram(&self, name: &str, help: &str) -> Histogram {
        self.histogram_with(name, help, SECONDS)
    }

    /// Returns a histogram with these upper bucket bounds, in any order.
    pub fn histogram_with(&self, name: &str, help: &str, bounds: impl IntoIterator<Item = f64>) -> Histogram {
        let family = self.family(name, || {
            let mut bounds: Vec<f64> = bounds.into_iter().filter(|bound| !bound.is_nan()).collect();
            bounds.sort_by(f64::total_cmp);
            bounds.dedup();
            Family::new(help, move || RawHistogram::new(bounds.iter().copied()))
        });
        Histogram(Series::of(family))
    }

    /// Shows a histogram that another part of the daemon keeps.
    pub(crate) fn show_histogram(&self, name: &str, help: &str, kept: &RawHistogram) {
        let kept = kept.clone();
        self.family(name, || Family::new(help, move || kept.clone())).find(&Vec::new());
    }

    /// The text of these metrics. If two have the same name, the first counts.
    pub(crate) fn text(all: &[&Metrics]) -> Result<String, fmt::Error> {
        let mut entries = BTreeMap::new();
        for metrics in all {
            for (name, entry) in &*metrics.0.lock() {
                entries.entry(name.clone()).or_insert_with(|| entry.clone());
            }
        }
        let mut registry = Registry::default();
        for (name, family) in entries {
            family.show(&mut registry, name);
        }
        let mut text = String::new();
        prometheus_text::encode(&mut text, &registry)?;
        Ok(text)
    }

    /// The family of this name. A family that cannot be shown is made for the caller alone.
    fn family<F: AnyFamily>(&self, name: &str, make: impl FnOnce() -> F) -> Arc<F> {
        let mut families = self.0.lock();
        if let Some(entry) = families.get(name) {
            let existing: Arc<dyn Any + Send + Sync> = entry.clone();
            return existing.downcast::<F>().unwrap_or_else(|_| {
                tracing::error!(name, "metric is not exported: a metric of another type has the same name");
                Arc::new(make())
            });
        }
        let family = Arc::new(make());
        if !family::is_name(name) {
            tracing::error!(name, "metric is not exported: its name may contain only letters, digits and '_'");
        } else if families.len() >= FAMILIES_MAX {
            tracing::error!(
                name,
                "metric is not exported: the limit of {FAMILIES_MAX} metrics is reached; use labels instead of \
                 separate names"
            );
        } else {
            families.insert(name.to_owned(), family.clone());
        }
        family
    }
}

impl Gauge {
    /// Returns the series with this label. Use labels with few distinct values, such as a status, and never user input.
    #[must_use]
    pub fn with(self, label: &str, value: impl fmt::Display) -> Gauge {
        Gauge(self.0.with(label, value.to_string()))
    }

    /// Sets the value.
    pub fn set(&self, value: f64) {
        self.0.raw().set(value);
    }

    /// Adds `difference`, which may be negative, to the value.
    pub fn add(&self, difference: f64) {
        self.0.raw().inc_by(difference);
    }
}

impl Counter {
    /// Returns the series with this label. See [`Gauge::with`].
    #[must_use]
    pub fn with(self, label: &str, value: impl fmt::Display) -> Counter {
        Counter(self.0.with(label, value.to_string()))
    }

    /// Adds one.
    pub fn inc(&self) {
        self.add(1.0);
    }

    /// Adds a number. Ignores negative numbers. Adding 0 exports the series, so that its first increase shows.
    pub fn add(&self, number: f64) {
        if number >= 0.0 {
            self.0.raw().inc_by(number);
        }
    }
}

impl Histogram {
    /// Returns the series with this label. See [`Gauge::with`].
    #[must_use]
    pub fn with(self, label: &str, value: impl fmt::Display) -> Histogram {
        Histogram(self.0.with(label, value.to_string()))
    }

    /// Records an observation.
    pub fn observe(&self, value: f64) {
        self.0.raw().observe(value);
    }

    /// Records the time elapsed since `begun`, in seconds.
    pub fn observe_since(&self, begun: Instant) {
        self.observe(begun.elapsed().as_secs_f64());
    }
}

/// A time in seconds.
pub(crate) fn seconds(time: Duration) -> f64 {
    time.as_secs_f64()
}

/// A number as the value of a metric. Exact up to 2⁵³.
#[allow(clippy::cast_precision_loss)]
pub(crate) fn number(number: u64) -> f64 {
    number as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(metrics: &Metrics) -> String {
        Metrics::text(&[metrics]).unwrap()
    }

    #[test]
    fn metrics_are_shown_in_the_text_format() {
        let metrics = Metrics::default();
        metrics.gauge("rack_hosts", "Hosts.").with("status", "up").set(3.0);
        metrics.gauge("rack_hosts", "Hosts.").with("status", "do\"wn").set(1.0);
        for _ in 0..2 {
            metrics.counter("rack_reservations_total", "Reservations").inc();
        }
        metrics.histogram_with("rack_wait_seconds", "Wait", [0.5, 1.0]).observe(0.7);
        let expected = "\
# HELP rack_hosts Hosts.
# TYPE rack_hosts gauge
rack_hosts{status=\"do\\\"wn\"} 1.0
rack_hosts{status=\"up\"} 3.0
# HELP rack_reservations_total Reservations.
# TYPE rack_reservations_total counter
rack_reservations_total 2.0
# HELP rack_wait_seconds Wait.
# TYPE rack_wait_seconds histogram
rack_wait_seconds_bucket{le=\"0.5\"} 0
rack_wait_seconds_bucket{le=\"1\"} 1
rack_wait_seconds_bucket{le=\"+Inf\"} 1
rack_wait_seconds_sum 0.7
rack_wait_seconds_count 1
";
        assert_eq!(text(&metrics), expected);
    }

    #[test]
    fn the_number_of_series_is_bounded() {
        let metrics = Metrics::default();
        for number in 0..family::SERIES_MAX + 5 {
            metrics.counter("asks", "Asks").with("path", number).inc();
        }
        let text = text(&metrics);
        assert_eq!(text.lines().filter(|line| line.starts_with("asks_total{")).count(), family::SERIES_MAX + 1);
        assert!(text.contains("asks_total{path=\"other\"} 5.0\n"), "{text}");
    }

    #[test]
    fn a_mistake_costs_the_metric_and_nothing_else() {
        let metrics = Metrics::default();
        metrics.gauge("a", "A").set(1.0);
        metrics.counter("a", "A").inc();
        metrics.gauge("b c", "B").set(1.0);
        metrics.gauge("", "B").set(1.0);
        metrics.gauge("d", "D").with("a-b", 1).with("le", 1).with("ok", 1).set(1.0);
        assert_eq!(
            text(&metrics),
            "# HELP a A.\n# TYPE a gauge\na 1.0\n# HELP d D.\n# TYPE d gauge\nd{ok=\"1\"} 1.0\n"
        );
    }
}
