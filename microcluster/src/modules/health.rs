//! Health reports: each member's status and health record, and the diagnosis that finds a cluster's problems in them.

// Some of it serves only the command line.
#[cfg_attr(not(feature = "internal"), allow(dead_code, unused_imports))]
#[doc(hidden)]
pub mod diagnosis;
mod record;
mod routes;

use self::diagnosis::ProblemMetric;
use crate::module::Module;

pub(super) fn module() -> Module {
    let problems = ProblemMetric::default();
    Module::built_in()
        .core_routes(routes::routes)
        .core_metrics(move |state, into| problems.measure(state.dir().control_socket(), into))
}
