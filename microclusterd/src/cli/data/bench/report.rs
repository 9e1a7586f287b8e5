//! Benchmark results, as a table or as JSON.

use std::time::Duration;

use hdrhistogram::Histogram;
use serde::Serialize;

use super::disk::Disk;
use crate::cli::terminal::output::{Field, Listing};

/// Everything that was measured.
#[derive(Debug, Serialize)]
pub(super) struct Report {
    pub clients: u16,
    pub seconds: u16,
    pub size: u32,
    /// Whether the load polled for responses before it slept.
    pub busy_poll: bool,
    pub workloads: Vec<Stats>,
    /// 4 KiB appends with fdatasync, one after the other, without a database.
    pub disk: Option<Disk>,
}

/// The figures of one workload.
#[derive(Debug, Serialize)]
pub(super) struct Stats {
    workload: &'static str,
    operations: u64,
    operations_per_second: f64,
    p50_us: u64,
    p90_us: u64,
    p99_us: u64,
    max_us: u64,
    errors: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    first_error: Option<String>,
}

impl Stats {
    pub fn new(
        workload: &'static str,
        latencies: &Histogram<u64>,
        took: Duration,
        errors: u64,
        first_error: Option<String>,
    ) -> Stats {
        Stats {
            workload,
            operations: latencies.len(),
            operations_per_second: latencies.len() as f64 / took.as_secs_f64(),
            p50_us: latencies.value_at_quantile(0.5),
            p90_us: latencies.value_at_quantile(0.9),
            p99_us: latencies.value_at_quantile(0.99),
            max_us: latencies.max(),
            errors,
            first_error,
        }
    }
}

impl Report {
    pub fn listing(&self) -> Listing {
        let mut listing = Listing::new(["WORKLOAD", "OPS/S", "P50 MS", "P90 MS", "P99 MS", "MAX MS", "ERRORS"]);
        for stats in &self.workloads {
            let errors = match &stats.first_error {
                None => stats.errors.to_string(),
                Some(first) => format!("{} ({first})", stats.errors),
            };
            let rate = format!("{:.0}", stats.operations_per_second);
            let [p50, p90, p99, max] = [stats.p50_us, stats.p90_us, stats.p99_us, stats.max_us].map(millis);
            listing.row([stats.workload.to_owned(), rate, p50, p90, p99, max, errors].map(Field::new));
        }
        if let Some(disk) = &self.disk {
            let rate = format!("{:.0}", disk.syncs_per_second);
            let [p50, p99] = [disk.p50_us, disk.p99_us].map(millis);
            listing.row(
                ["disk: 4 KiB + fdatasync", rate.as_str(), p50.as_str(), "", p99.as_str(), "", ""].map(Field::new),
            );
        }
        listing
    }
}

fn millis(micros: u64) -> String {
    format!("{:.2}", micros as f64 / 1_000.0)
}
