//! Diagnoses a cluster's problems, for `microctl status`, the console and the metric `microcluster_problems`.
//!
//! The evidence comes only from routes of the Core API that work without a quorum. So the same code runs in the daemon
//! and in a client, also against a daemon of an earlier version.

mod backups;
mod connectivity;
mod disks;
mod expiry;
mod findings;
mod hooks;
mod metric;
mod probes;
mod problem;
mod rebuilds;
pub mod sample;
mod shortages;
mod survey;

pub use findings::{of, upgrade};
pub(crate) use metric::ProblemMetric;
pub use problem::Problem;
pub use rebuilds::of_pending_rebuild;
pub use survey::Survey;
