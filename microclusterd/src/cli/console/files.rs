//! The console's static files, embedded in the binary.

use microcluster::axum::Router;
use microcluster::axum::http::header::CONTENT_TYPE;
use microcluster::axum::routing::get;

use crate::cli::terminal::program_name::named;

const SCRIPT: &str = "text/javascript";

const FILES: &[(&str, &str, &str)] = &[
    ("/", "text/html; charset=utf-8", include_str!("page/index.html")),
    ("/style.css", "text/css", include_str!("page/style.css")),
    ("/icon.svg", "image/svg+xml", include_str!("page/icon.svg")),
    ("/main.js", SCRIPT, include_str!("page/main.js")),
    ("/dom.js", SCRIPT, include_str!("page/dom.js")),
    ("/dialog.js", SCRIPT, include_str!("page/dialog.js")),
    ("/notices.js", SCRIPT, include_str!("page/notices.js")),
    ("/downloads.js", SCRIPT, include_str!("page/downloads.js")),
    ("/poll.js", SCRIPT, include_str!("page/poll.js")),
    ("/values.js", SCRIPT, include_str!("page/values.js")),
    ("/chart.js", SCRIPT, include_str!("page/chart.js")),
    ("/overview.js", SCRIPT, include_str!("page/overview.js")),
    ("/members.js", SCRIPT, include_str!("page/members.js")),
    ("/links.js", SCRIPT, include_str!("page/links.js")),
    ("/machines.js", SCRIPT, include_str!("page/machines.js")),
    ("/search.js", SCRIPT, include_str!("page/search.js")),
    ("/session.js", SCRIPT, include_str!("page/session.js")),
    ("/events.js", SCRIPT, include_str!("page/events.js")),
    ("/jobs.js", SCRIPT, include_str!("page/jobs.js")),
    ("/backups.js", SCRIPT, include_str!("page/backups.js")),
    ("/data.js", SCRIPT, include_str!("page/data.js")),
    ("/results.js", SCRIPT, include_str!("page/results.js")),
    ("/activity.js", SCRIPT, include_str!("page/activity.js")),
    ("/operations.js", SCRIPT, include_str!("page/operations.js")),
    ("/health.js", SCRIPT, include_str!("page/health.js")),
    ("/users.js", SCRIPT, include_str!("page/users.js")),
    ("/objects.js", SCRIPT, include_str!("page/objects.js")),
];

/// The routes of the files below a folder.
pub(super) fn routes(folder: &str) -> Router {
    FILES.iter().fold(Router::new(), |routes, (path, kind, text)| {
        routes.route(&format!("{folder}{path}"), get(async move || ([(CONTENT_TYPE, *kind)], named(text))))
    })
}
