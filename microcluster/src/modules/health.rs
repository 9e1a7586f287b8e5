//! Health reports: each member's status and health record, the diagnosis that finds a cluster's problems in them, and
//! the gate of a rolling upgrade.

// Some of it serves only the command line.
#[cfg_attr(not(feature = "internal"), allow(dead_code, unused_imports))]
#[doc(hidden)]
pub mod diagnosis;
mod record;
mod routes;
mod upgrade_gate;

use self::diagnosis::ProblemMetric;
use crate::module::Module;

pub(super) fn module() -> Module {
    let problems = ProblemMetric::default();
    Module::built_in()
        .core_routes(routes::routes)
        .core_routes(upgrade_gate::routes)
        .core_metrics(move |state, into| problems.measure(state.dir().control_socket(), into))
}
