//! Histograms of latencies, which the daemon exports as metrics.

pub use prometheus_client::metrics::histogram::Histogram as RawHistogram;

/// The buckets of a histogram of times, in seconds: from a sync of a fast disk to the timeout of a write.
pub const SECONDS: [f64; 15] =
    [0.0001, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0];

/// An empty histogram with the buckets [`SECONDS`].
pub fn times() -> RawHistogram {
    RawHistogram::new(SECONDS)
}
