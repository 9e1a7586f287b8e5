//! Health reports: each member's status and health record, the diagnosis that finds a cluster's problems in them, and
//! the gate of a rolling upgrade.

// Some of it serves only the command line.
#[cfg_attr(not(feature = "internal"), allow(dead_code, unused_imports))]
#[doc(hidden)]
pub mod diagnosis;
mod record;
mod routes;
mod upgrade_gate;

use std::sync::Arc;

use self::diagnosis::ProblemMetric;
use super::backup::Backups;
use super::jobs::Jobs;
use super::oidc::Issuers;
use crate::module::Module;

/// The other modules on which a health record reports.
pub(super) struct Sources {
    pub issuers: Option<Arc<Issuers>>,
    pub jobs: Arc<Jobs>,
    pub backups: Arc<Backups>,
}

pub(super) fn module(sources: Arc<Sources>) -> Module {
    let problems = ProblemMetric::default();
    Module::built_in()
        .core_routes_with(sources.clone(), routes::routes)
        .core_routes_with(sources, upgrade_gate::routes)
        .core_metrics(move |state, into| problems.measure(state.dir().control_socket(), into))
}
