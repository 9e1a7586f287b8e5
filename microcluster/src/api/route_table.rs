//! The route table of the Core API. Each row defines a route's path, method, access rules, lifecycle phase, body limit
//! and OpenAPI text. The types come from the handler.

mod certificates;
mod cluster;
mod control;
mod daemon;
mod database;
pub(super) mod description;
mod fleet;
mod internal;
mod operations;
pub(super) mod permitted_routes;
mod row;
#[cfg(test)]
mod tests;
mod tokens;
mod users;

use http::Method;

use super::handlers::health;
use super::route::{Access, EVERYWHERE, Phase, Route};

/// The errors of a list with `?filter=`.
const FILTER_ERRORS: &[(u16, &str)] = &[
    (400, "The filter is invalid; the message lists the available fields."),
    (501, "The daemon was built without filter support."),
];

/// A part of the API for clients: a tag in OpenAPI, and a chapter of the reference.
pub(super) struct Chapter {
    pub name: &'static str,
    pub about: &'static str,
    routes: fn() -> Vec<Route>,
}

/// In the order of the reference.
pub(super) const CHAPTERS: &[Chapter] = &[
    Chapter { name: "daemon", about: "Status, readiness and configuration of one daemon.", routes: daemon::routes },
    Chapter { name: "cluster", about: "Cluster membership, settings, events and upgrades.", routes: cluster::routes },
    Chapter {
        name: "certificates",
        about: "The certificates of the cluster and of additional servers.",
        routes: certificates::routes,
    },
    Chapter { name: "tokens", about: "Join tokens, which let a machine join the cluster.", routes: tokens::routes },
    Chapter {
        name: "fleet",
        about: "Provisioning: tickets and the machines that have registered with them.",
        routes: fleet::routes,
    },
    Chapter {
        name: "users",
        about: "Authentication: users (people and services that are not members) and their credentials.",
        routes: users::routes,
    },
    Chapter {
        name: "control",
        about: "Bootstrap, join, shutdown and reset of a daemon. Available only on its control socket.",
        routes: control::routes,
    },
    Chapter {
        name: "database",
        about: "The replicated database: SQL, backup, restore and verification.",
        routes: database::routes,
    },
    Chapter {
        name: "operations",
        about: "The records of an application's tracked requests.",
        routes: operations::routes,
    },
];

/// All routes of the Core API.
pub(crate) fn table() -> Vec<Route> {
    let of_chapter = |chapter: &'static Chapter| (chapter.routes)().into_iter().map(|route| route.tag(chapter.name));
    CHAPTERS.iter().flat_map(of_chapter).chain(internal::routes()).collect()
}

/// `/livez` and `/readyz`, without those that `routes` handle. They are served on every listener.
pub(super) fn health_routes(routes: &[Route]) -> Vec<Route> {
    let mut taken = matchit::Router::new();
    for route in routes {
        // This fails if another method has already inserted the path.
        taken.insert(&*route.path, ()).ok();
    }
    let all =
        [Route::new(Method::GET, "/livez", health::live_show), Route::new(Method::GET, "/readyz", health::ready_check)];
    // Untraced, because they also respond while the daemon stops, and are asked often.
    let open = |route: Route| route.on(EVERYWHERE).access(Access::Open).phase(Phase::Always).untraced().reserved();
    all.into_iter().filter(|route| taken.at(&route.path).is_err()).map(open).collect()
}
