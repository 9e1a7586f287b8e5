//! General facilities that know nothing about clusters: logs, metrics, memory, runtimes, archives and outgoing HTTP.

pub(crate) mod audit;
pub(crate) mod fair_share;
#[cfg(feature = "web")]
pub(crate) mod http_client;
pub(crate) mod logging;
pub(crate) mod memory_budget;
pub(crate) mod memory_release;
pub(crate) mod metrics;
pub(crate) mod runtimes;
pub(crate) mod tar_gz;
