//! The list of the core's routes. The built-in modules register theirs.
//!
//! A function `routes` states each route's path, access rules, lifecycle phase, body limit and OpenAPI text. A handler
//! parses the request, makes one call into its subject or the database, and maps the result.

#[cfg(test)]
mod tests;

use crate::api::{Route, description, metrics};
use crate::certificates::routes as certificates;
use crate::daemon::routes::{self as daemon, control, log_levels};
use crate::membership::join::routes as tokens;
use crate::membership::routes::{self as members, internal, other_side, raft_transport, reset_and_address};
use crate::repair::routes::{self as repair, rebuild};
use crate::retries::routes as retries;
use crate::users::routes::{self as users, permitted_routes, sql_grants};

pub(crate) fn of_core() -> Vec<Route> {
    let subjects = [
        daemon::routes(),
        description::routes(),
        log_levels::routes(),
        metrics::routes(),
        control::routes(),
        reset_and_address::routes(),
        members::routes(),
        tokens::routes(),
        other_side::routes(),
        raft_transport::routes(),
        internal::routes(),
        certificates::routes(),
        users::routes(),
        permitted_routes::routes(),
        sql_grants::routes(),
        retries::routes(),
        repair::routes(),
        rebuild::routes(),
    ];
    subjects.into_iter().flatten().collect()
}
