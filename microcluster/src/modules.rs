//! The built-in modules: the features that the core does not need in order to run a cluster.
//!
//! Each has one folder and owns its state. Its function `module` registers the routes, tasks and metrics that capture
//! that state. A module may use the core and the modules before it in the list. The core uses none, with the exceptions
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

use std::sync::Arc;

use crate::application::Application;
use crate::module::Module;

/// Creates the modules of a daemon, and gives each the state of the others that it uses.
pub(crate) fn built_in(application: &mut Application) -> Result<Vec<Module>, String> {
    let feeds = Arc::new(feeds::Feeds::declared(application)?);
    // The type is public, so applications and modules can also set and read it as a shared value.
    let issuers = application.root.values.find::<oidc::Issuers>();
    let jobs = Arc::new(jobs::Jobs::declared(application)?);
    let backups = Arc::new(backup::Backups::new(application, feeds.clone()));
    Ok(vec![
        feeds::module(feeds, application),
        fleet::module(),
        oidc::module(issuers.clone()),
        sql::module(),
        jobs::module(jobs.clone()),
        backup::module(backups.clone()),
        health::module(Arc::new(health::Sources { issuers, jobs, backups })),
    ])
}

/// All routes of the Core API.
#[cfg(any(test, feature = "test-util"))]
#[allow(clippy::expect_used)]
pub(crate) fn route_table() -> Vec<crate::api::Route> {
    let mut application = Application::new(Default::default(), built_in);
    application.add_built_in().expect("an empty application is valid");
    application.root.system.routes.iter().flat_map(|routes| routes()).collect()
}
