//! The routes of the Core API, one file per subject. A file's `routes` state each route's path, access rules, lifecycle
//! phase, body limit and OpenAPI text. A handler parses the request, makes one call into `cluster` or `db`, and maps
//! the result.

mod activity;
mod backup;
mod bench;
mod certificates;
mod cluster;
mod control;
mod control_sql;
mod daemon;
pub(super) mod description;
mod diagnostics;
mod events;
mod go_joiner;
pub(super) mod health;
mod health_record;
mod internal;
mod issuers;
mod jobs;
mod log_levels;
pub(super) mod metrics;
mod operations;
mod other_side;
mod permitted_routes;
mod raft_transport;
mod rebuild;
mod registrations;
mod repair;
mod reset_and_address;
pub(super) mod sql;
mod sql_grants;
#[cfg(test)]
mod tests;
mod tickets;
mod tokens;
mod users;

use super::route::Route;

/// All routes of the Core API.
pub(crate) fn table() -> Vec<Route> {
    let subjects = [
        daemon::routes(),
        description::routes(),
        log_levels::routes(),
        metrics::routes(),
        control::routes(),
        reset_and_address::routes(),
        cluster::routes(),
        tokens::routes(),
        other_side::routes(),
        raft_transport::routes(),
        internal::routes(),
        certificates::routes(),
        users::routes(),
        permitted_routes::routes(),
        sql_grants::routes(),
        operations::routes(),
        repair::routes(),
        rebuild::routes(),
        backup::routes(),
        control::initial_restore::routes(),
        tickets::routes(),
        registrations::routes(),
        issuers::routes(),
        sql::routes(),
        control_sql::routes(),
        activity::routes(),
        bench::routes(),
        jobs::routes(),
        events::routes(),
        diagnostics::routes(),
    ];
    subjects.into_iter().flatten().collect()
}
