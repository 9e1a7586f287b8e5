//! The built-in modules: the features that the core does not need in order to run a cluster.
//!
//! Each has one folder, and its function `module` creates its state and registers the routes, tasks and metrics that
//! capture it. A module may use the core and the modules before it in the list. The core uses none, with the exceptions
//! in `tests/product/layers.rs`.

pub(crate) mod backup;
pub(crate) mod feeds;
pub(crate) mod fleet;
pub(crate) mod health;
pub(crate) mod jobs;
pub(crate) mod oidc;
pub(crate) mod sql;
#[cfg(test)]
mod tests;

use crate::module::Module;

/// The modules of every daemon.
pub(crate) fn built_in() -> Vec<Module> {
    vec![
        feeds::module(),
        fleet::module(),
        oidc::module(),
        sql::module(),
        jobs::module(),
        backup::module(),
        health::module(),
    ]
}

/// All routes of the Core API.
#[cfg(any(test, feature = "test-util"))]
pub(crate) fn route_table() -> Vec<crate::api::Route> {
    let mut application = crate::application::Application::new(Default::default(), built_in);
    application.add_built_in();
    application.root.system.routes.iter().flat_map(|routes| routes()).collect()
}
