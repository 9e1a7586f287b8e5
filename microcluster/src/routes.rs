//! The routes of the Core API, one file per subject. A file's `routes` state each route's path, access rules, lifecycle
//! phase, body limit and OpenAPI text. A handler parses the request, makes one call into `cluster` or `db`, and maps
//! the result.

#[cfg(test)]
mod tests;

use crate::api::route::Route;

/// All routes of the Core API.
pub(crate) fn table() -> Vec<Route> {
    let subjects = [
        crate::daemon::routes::routes(),
        crate::api::description::routes(),
        crate::daemon::routes::log_levels::routes(),
        crate::api::metrics::routes(),
        crate::daemon::routes::control::routes(),
        crate::membership::routes::reset_and_address::routes(),
        crate::membership::routes::routes(),
        crate::membership::join::routes::routes(),
        crate::membership::routes::other_side::routes(),
        crate::membership::routes::raft_transport::routes(),
        crate::membership::routes::internal::routes(),
        crate::certificates::routes::routes(),
        crate::users::routes::routes(),
        crate::users::routes::permitted_routes::routes(),
        crate::users::routes::sql_grants::routes(),
        crate::retries::routes::routes(),
        crate::repair::routes::routes(),
        crate::repair::routes::rebuild::routes(),
        crate::modules::backup::routes::routes(),
        crate::modules::backup::routes::initial_restore::routes(),
        crate::modules::fleet::tickets::routes::routes(),
        crate::modules::fleet::registrations::routes::routes(),
        crate::modules::oidc::routes::routes(),
        crate::modules::sql::routes(),
        crate::modules::sql::control_sql::routes(),
        crate::modules::sql::activity::routes(),
        crate::modules::sql::bench::routes(),
        crate::modules::jobs::routes::routes(),
        crate::modules::feeds::routes::routes(),
        crate::modules::health::routes::routes(),
    ];
    subjects.into_iter().flatten().collect()
}
