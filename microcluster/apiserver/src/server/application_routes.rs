//! Applies the API server's authentication and RBAC to application routes, on its own address and on others.

use microcluster::axum::extract::Request;
use microcluster::axum::middleware::{Next, from_fn};
use microcluster::axum::response::IntoResponse as _;
use microcluster::{Caller, ClientAddress, Error, Resources, State};

use crate::auth::non_resource_action::NonResourceAction;
use crate::auth::requester;
use crate::server::auth_filter::AuthFilter;

/// The first segments of the paths that belong to the API itself.
const TAKEN: [&str; 8] = ["", "api", "apis", "healthz", "livez", "openapi", "readyz", "version"];

/// Protects the routes of another application server with the RBAC of the [API server](crate::ApiServer).
///
/// Authentication works as on the API server: [`ApiServer::authenticate`](crate::ApiServer::authenticate) and
/// [`ApiServer::authorize`](crate::ApiServer::authorize) apply, and so do service account tokens and impersonation.
///
/// ```
/// use microcluster::{Daemon, Endpoint, Json, Resources, Server};
/// use microcluster_apiserver::{ApiServer, Requester, by_roles};
///
/// async fn greeting(user: Requester) -> Json<String> {
///     Json(format!("hello {}", user.name))
/// }
///
/// let resources = Resources::at("1.0").endpoint(Endpoint::new("greeting").get(greeting));
/// let daemon = Daemon::builder("/var/lib/app")
///     .module(ApiServer::new())
///     .server("greeting", Server::core_api().serve_unix().resources(by_roles(resources)));
/// # let _ = daemon;
/// ```
///
/// - An RBAC rule grants access with the lowercase HTTP method as the verb, and the path:
///   `{verbs: [get], nonResourceURLs: [/1.0/greeting]}`. Admins have full access, and viewers have read access.
/// - If an action sets [`access`](microcluster::Action::access), the caller must satisfy that too.
/// - Do not put routes under `/api`, `/apis`, `/openapi` or `/version`. Every user may read those paths, so RBAC cannot
///   protect them, and requests for such routes are rejected.
#[doc(alias = "rbac")]
pub fn by_roles(resources: Resources) -> Resources {
    protect(resources, true)
}

/// Resources on the address of the API server, and not elsewhere, are also subject to its limits.
pub(crate) fn protect(resources: Resources, is_elsewhere: bool) -> Resources {
    let check = move |state: State, caller: Caller, peer: ClientAddress, mut request: Request, next: Next| async move {
        let Some(auth_filter) = state.shared::<AuthFilter>() else {
            return Error::internal("by_roles requires an API server: add the ApiServer module").into_response();
        };
        request.extensions_mut().insert(peer);
        request.extensions_mut().insert(NonResourceAction { next, is_elsewhere });
        auth_filter.serve(state, &caller, request).await
    };
    resources.access(requester::access()).layer(from_fn(check))
}

/// Checks that the paths of an application do not hide those of the API.
pub(crate) fn check_paths(paths: &[String]) -> Result<(), String> {
    let is_taken = |path: &&String| {
        let first = path.split('/').find(|segment| !segment.is_empty()).unwrap_or_default();
        TAKEN.contains(&first) || first.starts_with('{')
    };
    match paths.iter().find(is_taken) {
        Some(path) => Err(format!("the path {path} is reserved by the API server; use another path")),
        None => Ok(()),
    }
}
