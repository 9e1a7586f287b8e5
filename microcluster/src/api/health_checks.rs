//! The `/livez` and `/readyz` health checks for load balancers and supervisors. Every listener serves them, unless the
//! application defines the same path.

use axum::response::{IntoResponse, Response};
use http::header::{CACHE_CONTROL, CONTENT_TYPE};
use http::{Method, StatusCode, Uri};
use microcluster_client::internal::QueryString;

use crate::api::Caller;
use crate::api::action::Action;
use crate::api::core_action::{Chapter, EVERYWHERE, Route, RouteAccess, core_action};
use crate::readiness::CheckOutcome;
use crate::state::State;

/// `/livez` and `/readyz`, without those that `routes` handle.
pub(crate) fn routes_beside(routes: &[Route]) -> Vec<Route> {
    let mut taken = matchit::Router::new();
    for route in routes {
        // This fails if another method has already inserted the path.
        taken.insert(&*route.path, ()).ok();
    }
    let all = [core_action(Method::GET, "/livez", live_show), core_action(Method::GET, "/readyz", ready_check)];
    // Unlogged, because they also respond while the daemon stops, and are asked often.
    let open =
        |action: Action| action.on(EVERYWHERE).callers(RouteAccess::Open).allowed_before_init().unlogged().reserved();
    Chapter::Daemon.routes(all.map(open)).into_iter().filter(|route| taken.at(&route.path).is_err()).collect()
}

/// Succeeds unless the daemon needs a restart.
pub(crate) async fn live_show(state: State) -> Response {
    match state.check_liveness().await {
        Ok(()) => respond(StatusCode::OK, "ok\n".to_owned()),
        Err(error) => respond(StatusCode::SERVICE_UNAVAILABLE, format!("failed    raft: {}\n", error.message())),
    }
}

/// Whether this daemon can accept requests.
async fn ready_check(state: State, caller: Caller, uri: Uri) -> Response {
    let outcomes = state.components().health.outcomes(&state).await;
    let question = HealthQuery::parse(uri.query().unwrap_or_default());
    // Reasons can name members and paths, so only authenticated clients see them.
    let may_know = matches!(caller, Caller::Socket | Caller::Member(_) | Caller::User(_));
    let (is_ready, text) = question.respond(&outcomes, may_know);
    respond(if is_ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }, text)
}

fn respond(status: StatusCode, text: String) -> Response {
    (status, [(CONTENT_TYPE, "text/plain; charset=utf-8"), (CACHE_CONTROL, "no-store")], text).into_response()
}

/// The query of a request.
#[derive(Debug, Default, PartialEq, Eq)]
struct HealthQuery {
    /// Lists all checks, even if none has failed.
    verbose: bool,
    /// The checks that do not count.
    exclude: Vec<String>,
}

impl HealthQuery {
    /// Reads `verbose` and `exclude=NAME,NAME`, which may be repeated. Other parameters are ignored.
    fn parse(query: &str) -> HealthQuery {
        let mut question = HealthQuery::default();
        for (name, value) in QueryString(query).pairs() {
            match &*name {
                "verbose" => question.verbose = !matches!(&*value, "0" | "false"),
                "exclude" => {
                    question.exclude.extend(value.split(',').filter(|name| !name.is_empty()).map(String::from))
                }
                _ => {}
            }
        }
        question
    }

    fn respond(&self, outcomes: &[CheckOutcome], may_know: bool) -> (bool, String) {
        let mut lines = Vec::new();
        let mut is_ready = true;
        for CheckOutcome { name, failure } in outcomes {
            lines.push(match failure {
                None => format!("ok        {name}\n"),
                Some(_) if self.exclude.contains(name) => format!("excluded  {name}\n"),
                Some(reason) => {
                    is_ready = false;
                    if may_know { format!("failed    {name}: {reason}\n") } else { format!("failed    {name}\n") }
                }
            });
        }
        // Not an error, because members of another version may have other checks.
        let unknown = self.exclude.iter().filter(|name| outcomes.iter().all(|outcome| outcome.name != **name));
        lines.extend(unknown.map(|name| format!("unknown   {name}\n")));
        if is_ready && !self.verbose {
            return (true, "ok\n".to_owned());
        }
        lines.push(if is_ready { "ready\n".to_owned() } else { "not ready\n".to_owned() });
        (is_ready, lines.concat())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_response_lists_the_checks_after_a_failure_and_when_asked() {
        let outcome =
            |name: &str, failure: Option<&str>| CheckOutcome { name: name.into(), failure: failure.map(str::to_owned) };
        let outcomes = [outcome("quorum", None), outcome("disk", Some("/data is full"))];
        let asked = |query: &str, may_know| HealthQuery::parse(query).respond(&outcomes, may_know);
        assert_eq!(asked("", true), (false, "ok        quorum\nfailed    disk: /data is full\nnot ready\n".into()));
        assert_eq!(asked("", false), (false, "ok        quorum\nfailed    disk\nnot ready\n".into()));
        assert_eq!(asked("exclude=disk", false), (true, "ok\n".into()));
        let all = "ok        quorum\nexcluded  disk\nunknown   a\nready\n";
        assert_eq!(asked("verbose&exclude=disk,a", false), (true, all.into()));
        assert_eq!(asked("verbose=0&exclude=a&exclude=disk&x", false), (true, "ok\n".into()));
    }
}
