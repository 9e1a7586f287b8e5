//! An application's resources: endpoints under a path prefix, and mounted services.

use std::convert::Infallible;
use std::fmt;
use std::sync::Arc;

use axum::extract::Request;
use axum::response::IntoResponse;
use http::header::ALLOW;
use http::{Method, StatusCode, Uri};
use microcluster_client::NameError;
use tower::{Layer, Service};

use crate::api::action::access::Access;
use crate::api::action::layers::{Layers, wrap};
use crate::api::action::{Action, IntoAction, action};
use crate::api::{self, ListenerKind, Route, WhileStopping};
use crate::error::Error;

/// A group of endpoints under a common path prefix.
///
/// ```
/// use microcluster::{Access, Endpoint, Json, Path, Resources, Response, Result, State, action};
///
/// async fn read_key(state: State, Path(key): Path<String>) -> Result<Json<String>> {
///     Ok(Json(key))
/// }
///
/// async fn write_key(state: State, Path(key): Path<String>, Json(text): Json<String>) -> Result<Response> {
///     Ok(Response::empty())
/// }
///
/// let resources = Resources::at("1.0")
///     .endpoint(Endpoint::new("kv/{key}").get(read_key).put(action(write_key).access(Access::Member).proxy_target()));
/// # let _ = resources;
/// ```
#[doc(alias = "Router")]
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct Resources {
    prefix: String,
    endpoints: Vec<Endpoint>,
    mounts: Vec<Mount>,
    /// For the actions that have none of their own; `None` for members.
    access: Option<Access>,
    /// For the actions that have none of their own.
    body_max: Option<usize>,
    proxies_target: bool,
    during_shutdown: bool,
    layers: Layers,
}

/// A path with an action for each method.
///
/// ```
/// use microcluster::{Endpoint, Path, Response, action};
///
/// async fn host_show(Path(name): Path<String>) -> Response {
///     Response::json(name)
/// }
///
/// let endpoint = Endpoint::new("hosts/{name}").alias("machines/{name}").get(action(host_show).proxy_target());
/// # let _ = endpoint;
/// ```
#[derive(Clone, Debug)]
#[must_use]
pub struct Endpoint {
    paths: Vec<String>,
    actions: Vec<(Method, Action)>,
    /// The methods whose action was replaced by another.
    repeated: Vec<Method>,
}

/// An action for all requests below a path.
#[derive(Clone)]
struct Mount {
    path: String,
    action: Action,
}

impl Resources {
    /// Creates resources under a prefix such as `1.0`. Paths under `core` are reserved for the daemon.
    pub fn at(prefix: impl Into<String>) -> Resources {
        Resources { prefix: prefix.into(), ..Resources::default() }
    }

    /// Adds an endpoint.
    pub fn endpoint(mut self, endpoint: Endpoint) -> Resources {
        self.endpoints.push(endpoint);
        self
    }

    /// Mounts one action, usually a whole [`service`](crate::service), for all methods at and under a path. The service
    /// sees the request path without the mount prefix. Its responses are not wrapped in the envelope, and it is
    /// cancelled when the client disconnects.
    ///
    /// ```
    /// use microcluster::axum::{Router, routing::get};
    /// use microcluster::{Access, Resources, Result, State, service};
    ///
    /// async fn name(state: State) -> String {
    ///     state.name().map(|name| name.to_string()).unwrap_or_default()
    /// }
    ///
    /// let pages = Router::new().route("/name", get(name));
    /// // GET /1.0/ui/name
    /// let resources = Resources::at("1.0").mount("ui", service(pages).access(Access::Open).body_limit(64 << 10));
    /// # let _ = resources;
    /// ```
    pub fn mount(mut self, path: impl Into<String>, action: Action) -> Resources {
        self.mounts.push(Mount { path: path.into(), action });
        self
    }

    /// Sets who may use the actions that have no [`access`](Action::access) rule yet; the default is members. A second
    /// call therefore has no effect.
    pub fn access(mut self, access: Access) -> Resources {
        self.access.get_or_insert(access);
        self
    }

    /// Sets the maximum body size in bytes for the actions that have no [`body_limit`](Action::body_limit) of their
    /// own, whether they are added before or after this call. Default: 1 MiB.
    pub fn body_limit(self, bytes: usize) -> Resources {
        Resources { body_max: Some(bytes), ..self }
    }

    /// Marks all actions of these resources as [`proxy_target`](Action::proxy_target), except those that are
    /// [`leader_only`](Action::leader_only).
    pub fn proxy_target(self) -> Resources {
        Resources { proxies_target: true, ..self }
    }

    /// Marks all actions of these resources as [`allowed_during_shutdown`](Action::allowed_during_shutdown), so that a
    /// restart rejects no requests.
    pub fn allowed_during_shutdown(self) -> Resources {
        Resources { during_shutdown: true, ..self }
    }

    /// Wraps all actions of these resources in a `tower` middleware layer, like `layer` on an [`axum::Router`]. The
    /// layer added last sees a request first.
    ///
    /// ```
    /// use microcluster::axum::extract::Request;
    /// use microcluster::axum::middleware::{Next, from_fn};
    /// use microcluster::{Caller, Endpoint, Resources, Response};
    ///
    /// async fn hosts_list() -> Response {
    ///     Response::json(["h1"])
    /// }
    ///
    /// async fn tell(caller: Caller, request: Request, next: Next) -> microcluster::axum::response::Response {
    ///     println!("{caller:?} asks for {}", request.uri());
    ///     next.run(request).await
    /// }
    ///
    /// let resources = Resources::at("1.0").endpoint(Endpoint::new("hosts").get(hosts_list)).layer(from_fn(tell));
    /// # let _ = resources;
    /// ```
    ///
    /// - The daemon first checks access and body size, and forwards requests that another member has to handle. A layer
    ///   therefore never sees a request that the daemon rejected.
    /// - OPTIONS requests also pass through the layers, for CORS. They skip the access check. A mounted service gets
    ///   only those that pass it.
    /// - Handlers can extract values that a layer inserts into the request's extensions.
    #[doc(alias = "middleware")]
    pub fn layer<L>(mut self, layer: L) -> Resources
    where
        L: Layer<axum::routing::Route> + Clone + Send + Sync + 'static,
        L::Service: Service<Request> + Clone + Send + Sync + 'static,
        <L::Service as Service<Request>>::Response: IntoResponse + 'static,
        <L::Service as Service<Request>>::Error: Into<Infallible> + 'static,
        <L::Service as Service<Request>>::Future: Send + 'static,
    {
        self.layers.add(move |handler| wrap(layer.clone(), handler));
        self
    }

    pub(super) fn is_empty(&self) -> bool {
        self.endpoints.is_empty() && self.mounts.is_empty()
    }

    /// The prefix, as clients see it.
    pub(super) fn root(&self) -> String {
        full_path(&self.prefix, "")
    }

    /// Returns the full paths of all endpoints and mounted services, such as `/1.0/hosts/{name}`.
    pub fn paths(&self) -> impl Iterator<Item = String> {
        let endpoints = self.endpoints.iter().flat_map(|endpoint| &endpoint.paths);
        let endpoints = endpoints.map(|path| full_path(&self.prefix, path));
        endpoints.chain(self.mounts.iter().flat_map(|mount| mount_paths(&self.prefix, &mount.path)))
    }

    /// The path of the first endpoint without an action.
    pub(super) fn without_action(&self) -> Option<String> {
        let endpoint = self.endpoints.iter().find(|endpoint| endpoint.actions.is_empty())?;
        Some(full_path(&self.prefix, endpoint.paths.first().map_or("", String::as_str)))
    }

    /// The mistakes with which a request could reach another action or other values than the application means.
    pub(super) fn ambiguities(&self) -> impl Iterator<Item = String> {
        self.endpoints.iter().flat_map(|endpoint| endpoint.ambiguities(&self.prefix))
    }

    /// The path of the first mounted service whose path has a variable segment.
    pub(super) fn mounted_at_variable(&self) -> Option<String> {
        self.mounts.iter().map(|mount| full_path(&self.prefix, &mount.path)).find(|path| path.contains('{'))
    }

    /// The path of the first action that cannot honour idempotency keys as declared, and the reason.
    pub(super) fn tracking_mistake(&self) -> Option<(String, &'static str)> {
        let of_endpoints = self.endpoints.iter().filter_map(|Endpoint { paths, actions, .. }| {
            paths.first().zip(actions.iter().find_map(|(method, action)| action.tracking_mistake(Some(method))))
        });
        let of_mounts = self.mounts.iter().filter_map(|it| Some((&it.path, it.action.tracking_mistake(None)?)));
        of_endpoints.chain(of_mounts).next().map(|(path, reason)| (full_path(&self.prefix, path), reason))
    }

    /// The first group that no user can be in, because its name is invalid.
    pub(super) fn impossible_group(&self) -> Option<(&str, NameError)> {
        let actions = self.endpoints.iter().flat_map(|endpoint| &endpoint.actions).map(|(_, action)| action);
        let mut all = actions.chain(self.mounts.iter().map(|mount| &mount.action));
        all.find_map(|action| self.access_of(action).impossible_group())
    }

    /// The path of the first action that may run on another member than the one that gets the request.
    pub(super) fn forwarded(&self) -> Option<String> {
        self.first_path(|action| self.proxies_target || action.placement().may_forward())
    }

    /// The path of the first action that is only for members.
    pub(super) fn for_members(&self) -> Option<String> {
        self.first_path(|action| matches!(self.access_of(action), Access::Member))
    }

    fn first_path(&self, is_wanted: impl Fn(&Action) -> bool) -> Option<String> {
        let endpoints = self.endpoints.iter().filter(|endpoint| endpoint.actions.iter().any(|(_, a)| is_wanted(a)));
        let mounts = self.mounts.iter().filter(|mount| is_wanted(&mount.action)).map(|mount| &mount.path);
        let path = endpoints.filter_map(|endpoint| endpoint.paths.first()).chain(mounts).next()?;
        Some(full_path(&self.prefix, path))
    }

    pub(super) fn routes(&self, listeners: &[ListenerKind]) -> Vec<Route> {
        let mut routes = Vec::new();
        for endpoint in &self.endpoints {
            for path in &endpoint.paths {
                let path = full_path(&self.prefix, path);
                for (method, action) in &endpoint.actions {
                    routes.push(self.route(&self.with_defaults(action), Some(method.clone()), path.clone(), listeners));
                }
                if !self.layers.is_empty() {
                    let options = options(endpoint.actions.iter().map(|(method, _)| method));
                    routes.push(self.route(&options, Some(Method::OPTIONS), path, listeners));
                }
            }
        }
        for mount in &self.mounts {
            for path in mount_paths(&self.prefix, &mount.path) {
                let below = full_path(&self.prefix, &mount.path);
                let mut preflight = self.route(&preflight(), Some(Method::OPTIONS), path.clone(), listeners);
                preflight.handler = self.layers.around(preflight.handler, true);
                let route = self.route(&self.with_defaults(&mount.action), None, path, listeners);
                let handler = without_its_prefix(route.handler, below);
                routes.push(Route { handler, preflight: Some(Arc::new(preflight)), ..route });
            }
        }
        for route in routes.iter_mut().filter(|_| !self.layers.is_empty()) {
            route.handler = self.layers.around(api::behind_layers(route.handler.clone()), route.method.is_none());
        }
        routes
    }

    /// Not for the daemon's own OPTIONS actions, which anyone may call.
    fn with_defaults(&self, action: &Action) -> Action {
        let mut action = action.clone();
        if let Some(bytes) = self.body_max.filter(|_| !action.has_body_limit) {
            action = action.body_limit(bytes);
        }
        if self.proxies_target && !action.placement().is_leader() { action.proxy_target() } else { action }
    }

    fn access_of<'a>(&'a self, action: &'a Action) -> &'a Access {
        action.access.as_ref().or(self.access.as_ref()).unwrap_or(&Access::Member)
    }

    fn route(&self, action: &Action, method: Option<Method>, path: String, listeners: &[ListenerKind]) -> Route {
        let route = action.clone().access(self.access_of(action).clone()).bind(method, path, listeners);
        if self.during_shutdown { Route { stop: WhileStopping::Allowed, ..route } } else { route }
    }
}

impl Endpoint {
    /// Creates an endpoint at a path relative to the prefix of its resources. `{name}` matches one segment, and
    /// `{*name}` the rest of the path.
    pub fn new(path: impl Into<String>) -> Endpoint {
        Endpoint { paths: vec![path.into()], actions: Vec::new(), repeated: Vec::new() }
    }

    /// Adds another path for this endpoint. A parameter that both paths have must be in the same position, because a
    /// [`Path`](crate::Path) with a tuple would swap the values. For another order, add a second endpoint.
    pub fn alias(mut self, path: impl Into<String>) -> Endpoint {
        self.paths.push(path.into());
        self
    }

    /// Sets the action for GET and HEAD. It is cancelled when the client disconnects.
    pub fn get<M>(self, action: impl IntoAction<M>) -> Endpoint {
        self.on(Method::GET, action)
    }

    /// Sets the action for POST. Like those for PUT, PATCH and DELETE, it keeps running if the client disconnects.
    pub fn post<M>(self, action: impl IntoAction<M>) -> Endpoint {
        self.on(Method::POST, action)
    }

    /// Sets the action for PUT.
    pub fn put<M>(self, action: impl IntoAction<M>) -> Endpoint {
        self.on(Method::PUT, action)
    }

    /// Sets the action for PATCH.
    pub fn patch<M>(self, action: impl IntoAction<M>) -> Endpoint {
        self.on(Method::PATCH, action)
    }

    /// Sets the action for DELETE.
    pub fn delete<M>(self, action: impl IntoAction<M>) -> Endpoint {
        self.on(Method::DELETE, action)
    }

    fn on<M>(mut self, method: Method, action: impl IntoAction<M>) -> Endpoint {
        if self.actions.extract_if(.., |(other, _)| *other == method).count() > 0 {
            self.repeated.push(method.clone());
        }
        let action = action.into_action().for_method(&method);
        self.actions.push((method, action));
        self
    }

    fn ambiguities(&self, prefix: &str) -> Vec<String> {
        fn parameters(path: &str) -> Vec<&str> {
            path.split('{').skip(1).filter_map(|rest| Some(rest.split_once('}')?.0.trim_start_matches('*'))).collect()
        }
        let Some((path, aliases)) = self.paths.split_first() else { return Vec::new() };
        let (own, path) = (parameters(path), full_path(prefix, path));
        let is_moved = |(place, name): (usize, &&str)| own.contains(name) && own.get(place) != Some(name);
        let swapped = aliases.iter().filter(|alias| parameters(alias).iter().enumerate().any(is_moved)).map(|alias| {
            format!("the alias {alias} moves a parameter of the endpoint {path}; make it an endpoint of its own")
        });
        let repeated = |method| format!("the endpoint {path} has two actions for {method}; remove one of them");
        swapped.chain(self.repeated.iter().map(repeated)).collect()
    }
}

impl fmt::Debug for Mount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Mount").field("path", &self.path).finish_non_exhaustive()
    }
}

/// Responds to OPTIONS with the methods of an endpoint, as the daemon does where there are no layers.
fn options<'a>(methods: impl Iterator<Item = &'a Method>) -> Action {
    let all = api::allow_header(methods);
    let response = move || std::future::ready((StatusCode::NO_CONTENT, [(ALLOW, all.clone())]));
    action(response).access(Access::Open).allowed_before_init().allowed_during_shutdown()
}

/// Stands in for a mounted service whose access rule has rejected a CORS preflight.
fn preflight() -> Action {
    action(async || StatusCode::NO_CONTENT).access(Access::Open)
}

/// Joins prefix and path, with one slash before each.
fn full_path(prefix: &str, path: &str) -> String {
    let parts = [prefix, path].map(|part| part.trim_matches('/'));
    let parts: Vec<&str> = parts.into_iter().filter(|part| !part.is_empty()).collect();
    format!("/{}", parts.join("/"))
}

/// The paths of a mounted service: its own, with and without a slash at the end, and everything below.
fn mount_paths(prefix: &str, path: &str) -> Vec<String> {
    let full = full_path(prefix, path);
    let base = full.trim_end_matches('/').to_owned();
    let mut paths = vec![full, format!("{base}/"), format!("{base}/{{*below}}")];
    paths.dedup();
    paths
}

/// Removes the path where the handler is mounted from the path of each request.
fn without_its_prefix(handler: api::Handler, below: String) -> api::Handler {
    Arc::new(move |request, state| match without_prefix(request, &below) {
        Ok(request) => handler(request, state),
        Err(e) => Box::pin(std::future::ready(e.into_response())),
    })
}

fn without_prefix(mut request: Request, below: &str) -> Result<Request, Error> {
    let uri = request.uri();
    let rest = uri.path().strip_prefix(below.trim_end_matches('/')).unwrap_or(uri.path());
    let slash = if rest.starts_with('/') { "" } else { "/" };
    let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    let path = format!("{slash}{rest}{query}");
    let mut parts = uri.clone().into_parts();
    parts.path_and_query = Some(path.parse().map_err(|e: http::uri::InvalidUri| Error::bad_request(e.to_string()))?);
    let stripped = Uri::from_parts(parts).map_err(|e| Error::bad_request(e.to_string()))?;
    let full = std::mem::replace(request.uri_mut(), stripped);
    if let Some(context) = request.extensions_mut().get_mut::<api::RequestContext>().filter(|_| below != "/") {
        context.full_uri = Some(Arc::new(full));
    }
    Ok(request)
}

#[cfg(test)]
mod tests {
    use axum::body::Body;

    use super::*;

    #[test]
    fn paths_are_joined_with_one_slash() {
        assert_eq!(full_path("1.0", "kv/{key}"), "/1.0/kv/{key}");
        assert_eq!(full_path("/1.0/", "/kv/"), "/1.0/kv");
        assert_eq!(full_path("", "metrics"), "/metrics");
        assert_eq!(full_path("1.0", ""), "/1.0");
        assert_eq!(full_path("", ""), "/");
        assert_eq!(mount_paths("", ""), ["/", "/{*below}"]);
        assert_eq!(mount_paths("1.0", "ui"), ["/1.0/ui", "/1.0/ui/", "/1.0/ui/{*below}"]);
    }

    #[test]
    fn a_mounted_service_sees_paths_without_its_prefix() {
        for (uri, below, expected) in [
            ("/1.0/ui/a/b?c=d", "/1.0/ui", "/a/b?c=d"),
            ("/1.0/ui", "/1.0/ui", "/"),
            ("/1.0/ui?x", "/1.0/ui", "/?x"),
            ("/a", "/", "/a"),
        ] {
            let request = Request::builder().uri(uri).body(Body::empty()).unwrap();
            assert_eq!(without_prefix(request, below).unwrap().uri(), expected);
        }
    }
}
