//! `/livez`, `/readyz` and `/healthz`: the daemon's health checks in the Kubernetes format.

use microcluster::axum::http::StatusCode;
use microcluster::{Caller, State};

use crate::verb::path_listing;
use crate::wire::request::Parameters;
use crate::wire::response::ApiResponse;

/// A check and why it failed, if it did.
type Outcome = (String, Option<String>);

/// Responds to `/ENDPOINT` with all of its checks, or to `/ENDPOINT/NAME` with one. `/livez` says whether the daemon
/// needs a restart, and the other two whether this member can serve requests.
pub(crate) async fn health(state: &State, caller: &Caller, path: &str, parameters: &Parameters) -> ApiResponse {
    let path = path.trim_matches('/');
    let (endpoint, name) = path.split_once('/').unwrap_or((path, ""));
    let mut outcomes = vec![("ping".to_owned(), None)];
    if endpoint == "livez" {
        outcomes.push(("raft".to_owned(), state.check_liveness().await.err().map(|error| error.message().to_owned())));
    } else {
        outcomes.extend(path_listing::checks(state).await);
    }
    // Reasons can name members and paths, so they are not for all clients.
    if !matches!(caller, Caller::Socket | Caller::Member(_) | Caller::User(_)) {
        outcomes.iter_mut().filter_map(|(_, failure)| failure.as_mut()).for_each(|reason| *reason = "withheld".into());
    }
    if name.is_empty() {
        let excluded: Vec<&str> = parameters.all("exclude").collect();
        return show(endpoint, &outcomes, &excluded, parameters.flag("verbose"));
    }
    match outcomes.into_iter().find(|(check, _)| *check == name) {
        Some((_, None)) => ApiResponse::text("ok"),
        Some((_, Some(failure))) => failed(format!("{failure}\n")),
        None => ApiResponse { status: StatusCode::NOT_FOUND, ..failed(format!("{endpoint} has no check {name}\n")) },
    }
}

fn show(endpoint: &str, outcomes: &[Outcome], excluded: &[&str], is_verbose: bool) -> ApiResponse {
    let mut text = String::new();
    let mut is_healthy = true;
    for (name, failure) in outcomes {
        text += &match failure {
            _ if excluded.contains(&name.as_str()) => format!("[+]{name} excluded: ok\n"),
            None => format!("[+]{name} ok\n"),
            Some(failure) => {
                is_healthy = false;
                format!("[-]{name} failed: {failure}\n")
            }
        };
    }
    let unknown = excluded.iter().filter(|name| !outcomes.iter().any(|(check, _)| check == *name));
    unknown.for_each(|name| text += &format!("warn: there is no check {name:?} to exclude\n"));
    match (is_healthy, is_verbose) {
        (false, _) => failed(format!("{text}{endpoint} check failed\n")),
        (true, true) => ApiResponse::text(format!("{text}{endpoint} check passed\n")),
        (true, false) => ApiResponse::text("ok"),
    }
}

fn failed(text: String) -> ApiResponse {
    ApiResponse { status: StatusCode::INTERNAL_SERVER_ERROR, ..ApiResponse::text(text) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::response::Content;

    fn shown(excluded: &[&str], is_verbose: bool) -> (u16, String) {
        let outcomes = [("ping".into(), None), ("quorum".into(), Some("too few members".into()))];
        let response = show("readyz", &outcomes, excluded, is_verbose);
        let Content::Text(_, text) = response.content else { return (0, String::new()) };
        (response.status.as_u16(), text)
    }

    #[test]
    fn a_failed_check_is_named_unless_it_is_excluded() {
        let failed = "[+]ping ok\n[-]quorum failed: too few members\nreadyz check failed\n";
        assert_eq!(shown(&[], false), (500, failed.into()));
        assert_eq!(shown(&["quorum"], false), (200, "ok".into()));
        let verbose =
            "[+]ping ok\n[+]quorum excluded: ok\nwarn: there is no check \"disk\" to exclude\nreadyz check passed\n";
        assert_eq!(shown(&["quorum", "disk"], true), (200, verbose.into()));
    }
}
