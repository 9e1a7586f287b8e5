//! The memory budget as requests use it. The database, which charges it too, defines the budget itself.

mod json_scan;
mod request;

use http::StatusCode;
pub(crate) use microcluster_db::internal::support::memory_budget::{Charge, MemoryBudget, OverBudget};

use crate::error::Error;
use crate::support::metrics::{Metrics, number};
pub(crate) use json_scan::JsonScan;
pub use request::MemoryReservation;
pub(crate) use request::{Bound, Peak, RequestMemory};

pub(crate) fn measure(budget: &MemoryBudget, into: &Metrics) {
    let gauge = |name, help, bytes: usize| into.gauge(name, help).set(number(bytes as u64));
    gauge("microcluster_memory_budget_bytes", "Memory that requests may use", budget.limit());
    gauge("microcluster_memory_budget_used_bytes", "Memory that requests are using", budget.used());
    into.counter("microcluster_memory_budget_rejections_total", "Allocations that the memory budget has rejected")
        .add(number(budget.rejections()));
}

/// The error for a request that has had its `effect`, and so must not be repeated.
pub(crate) fn result_lost(over: OverBudget, effect: &str) -> Error {
    Error::internal(format!(
        "{effect}, but its result does not fit into the member's memory budget of {} MiB; return less data, or \
         raise --memory-budget",
        over.limit >> 20
    ))
}

impl From<OverBudget> for Error {
    fn from(over: OverBudget) -> Error {
        match over.is_temporary {
            true => Error::throttled(over.to_string()),
            false => Error::new(StatusCode::INSUFFICIENT_STORAGE, over.to_string()),
        }
    }
}
