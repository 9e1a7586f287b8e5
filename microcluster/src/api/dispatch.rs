//! Routes a request by its path and method, and gives it an ID, a span and metrics. It then passes the `stages`.

mod error_causes;
pub(crate) mod other_listeners;
pub(super) mod request_metrics;

use std::collections::{BTreeMap, HashMap};
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use axum::routing::any;
use futures_util::future::BoxFuture;
use http::header::{ALLOW, CONTENT_LENGTH, UPGRADE};
use http::{HeaderName, HeaderValue, Method, StatusCode};
use microcluster_client::internal::UNKNOWN_ROUTE;
use microcluster_client::internal::key_headers::RECORD_HEADERS;
use microcluster_client::{CredentialKind, Fingerprint};
use tokio::sync::Semaphore;
use tower::Service;
use tracing::level_filters::LevelFilter;
use tracing::{Instrument, Span, field};

use super::auth::access_checks::is_on_socket;
use super::auth::member_authentication::note_member;
use super::auth::next_node::credential_ended;
use super::caller::is_forwarded;
use super::context::{BodySizeLimit, RequestContext, RequestId};
use super::envelope::log_error;
use super::forwarding::leader_forwarding::mark_handled;
use super::health_checks;
use super::limits::admission_control::{is_member, is_reserved};
use super::limits::unread_body::Unread;
use super::origin_policy::OriginPolicy;
use super::release_signal::ReleaseSignal;
use super::route::{Capacity, Connection, ListenerKind, Peer, Route, Visibility};
use super::stages::{self, Exchange};
use crate::components::Components;
use crate::error::Error;
use crate::readiness::ClientHandle;
use crate::state::State;
use crate::support::memory_budget::MemoryBudget;
use crate::support::metrics::Gauge;
use crate::support::runtimes::{Runtimes, WatchedHandler};
use crate::tasks::Tasks;
use crate::users::Credential;
use request_metrics::Meter;

/// The maximum number of requests with a token that are handled at the same time, because any client may send them.
const TOKEN_REQUESTS_MAX: usize = 64;
const REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");

/// The API of one listener. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Api {
    /// Finds paths with parameters, and responds to HEAD with the GET handler.
    router: Router,
    /// Paths without parameters, which need only a look-up.
    fixed: Arc<HashMap<String, Arc<PathRoutes>>>,
    /// Numbers the requests.
    requests: Arc<AtomicU64>,
    run: u32,
    /// Which web pages may use this listener. `None` for the default, without CORS.
    origins: Option<Arc<OriginPolicy>>,
    state: State,
    tasks: Tasks,
}

/// Counts an open connection until it is dropped.
pub(crate) struct OpenConnection(Gauge);

impl Drop for OpenConnection {
    fn drop(&mut self) {
        self.0.add(-1.0);
    }
}

/// All methods of one path on one listener. An unknown path has none.
struct PathRoutes {
    routes: Vec<Arc<Route>>,
    meter: Meter,
    allow: HeaderValue,
    token_slots: Arc<Semaphore>,
}

impl Api {
    /// The Core API and the application's routes alongside it, as far as this listener serves them. `tasks` own
    /// the requests that continue without their client.
    pub fn core(listener: ListenerKind, application: &[Route], state: &State, tasks: &Tasks) -> Api {
        let routes = state.components().route_table().into_iter().chain(application.iter().cloned());
        Api::of(routes.filter(|route| route.listeners.contains(&listener)), state, tasks)
    }

    /// An API with only these routes. The caller has checked that no two paths conflict.
    pub fn of(routes: impl IntoIterator<Item = Route>, state: &State, tasks: &Tasks) -> Api {
        let mut paths: BTreeMap<String, Vec<Arc<Route>>> = BTreeMap::new();
        let routes: Vec<Route> = routes.into_iter().map(watched).collect();
        for route in health_checks::routes_beside(&routes).into_iter().chain(routes) {
            paths.entry(route.path.clone().into_owned()).or_default().push(Arc::new(route));
        }
        let mut router = Router::new();
        let mut fixed = HashMap::new();
        let token_slots = Arc::new(Semaphore::new(TOKEN_REQUESTS_MAX));
        for (path, routes) in paths {
            let token_slots = token_slots.clone();
            let meter = Meter::new(state.metrics(), &path);
            let allow = allow_header(routes.iter().filter_map(|route| route.method.as_ref()));
            let path_routes = Arc::new(PathRoutes { allow, routes, meter, token_slots });
            if !path.contains('{') {
                fixed.insert(path.clone(), path_routes.clone());
            }
            router = router.route(&path, any(move |request| path_routes.clone().routed(request)));
        }
        let (state, tasks) = (state.clone(), tasks.clone());
        let meter = Meter::new(state.metrics(), "unknown");
        let allow = allow_header(std::iter::empty());
        let unknown = Arc::new(PathRoutes { allow, routes: Vec::new(), meter, token_slots });
        let router = router.fallback(move |request| unknown.clone().routed(request));
        let (fixed, origins) = (Arc::new(fixed), None);
        Api { router, fixed, requests: Arc::default(), run: rand::random(), origins, state, tasks }
    }

    pub fn with_origins(self, origins: &Arc<OriginPolicy>) -> Api {
        Api { origins: Some(Arc::clone(origins)), ..self }
    }

    /// Whether this daemon trusts the certificate as that of a member or a joiner.
    pub fn is_member(&self, certificate: &Fingerprint) -> bool {
        is_member(&self.state, certificate)
    }

    /// The user credential that belongs to a certificate.
    pub fn user(&self, certificate: &Fingerprint) -> Option<Arc<Credential>> {
        let node = self.state.joined_node().ok()?;
        node.users.cache.find(CredentialKind::Certificate, certificate, node.now())
    }

    /// Completes when the credential expires or is revoked.
    pub fn credential_ended(&self, credential: Arc<Credential>) -> BoxFuture<'_, ()> {
        Box::pin(async move { credential_ended(&self.state, &credential).await })
    }

    pub fn runtimes(&self) -> Runtimes {
        self.state.runtimes()
    }

    pub fn memory_budget(&self) -> &MemoryBudget {
        &self.state.budgets().memory
    }

    pub fn components(&self) -> &Components {
        self.state.components()
    }

    /// Fires when the connection should close because this daemon is not ready.
    pub fn release_signal(&self, connection: &Connection) -> ReleaseSignal {
        ReleaseSignal::new(&self.state, connection, ClientHandle::Connection)
    }

    /// Whether the request may run on the control runtime.
    pub fn is_reserved<B>(&self, request: &http::Request<B>, connection: &Connection) -> bool {
        let route = self.fixed.get(request.uri().path()).and_then(|routes| routes.route(request.method()));
        // A Raft transport can move only once, and may arrive before this member has started or trusts its sender.
        let may_be_transport = connection.certificate.is_some() && request.headers().contains_key(UPGRADE);
        route.is_some_and(|route| {
            route.capacity == Capacity::Reserved && may_be_transport
                || is_reserved(route, request.uri(), &self.state, connection)
        })
    }

    /// Responds to one request once `ready` has completed, and passes the response through `finish`. Errors are
    /// responses too. Both steps are parameters, because each combinator around this large future would copy it.
    #[expect(clippy::manual_async_fn, reason = "an async fn would store its large arguments twice")]
    pub fn call<B>(
        self: Arc<Self>,
        mut request: Request,
        connection: Arc<Connection>,
        ready: Option<BoxFuture<'static, ()>>,
        finish: impl FnOnce(Response) -> Response<B> + Send,
    ) -> impl Future<Output = Result<Response<B>, Infallible>> + Send {
        async move {
            if let Some(ready) = ready {
                ready.await;
            }
            let mut context = self.context(connection);
            let (id, peer) = (context.id, context.connection.peer);
            let (method, uri) = (request.method().clone(), request.uri().clone());
            let cross_origin = self.origins.as_ref().and_then(|origins| origins.begin(&request));
            // The member that has forwarded a request replaces the ID.
            let is_relayed =
                context.connection.certificate.is_some_and(|it| is_forwarded(&request) && self.is_member(&it));
            let mut response = match self.fixed.get(uri.path()) {
                Some(routes) if method != Method::HEAD => routes.call(&mut context, &mut request).await,
                _ => {
                    request.extensions_mut().insert(context);
                    Box::pin(self.router.clone().call(std::mem::take(&mut request))).await?
                }
            };
            // Logged here, so that the line names its request even if the route has no span.
            if let Some(error) = response.extensions_mut().remove::<Arc<Error>>() {
                tracing::error_span!("request", %id, %peer, %method, path = %uri.path()).in_scope(|| log_error(&error));
            }
            if !is_relayed {
                response.headers_mut().insert(REQUEST_ID, id.header());
            }
            if let Some(cross_origin) = cross_origin {
                cross_origin.end(&mut response);
            }
            if matches!(response.status(), StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED) {
                response.headers_mut().remove(CONTENT_LENGTH);
                *response.body_mut() = Body::empty();
            }
            Ok(finish(response))
        }
    }

    /// Counts an open connection until the guard is dropped.
    pub fn connected(&self, listener: ListenerKind) -> OpenConnection {
        let open = self.state.metrics().gauge("microcluster_connections", "Open client and member connections");
        let open = open.with("listener", listener.name());
        open.add(1.0);
        OpenConnection(open)
    }

    /// The context of a new request. Its route sets the bounds.
    fn context(&self, connection: Arc<Connection>) -> RequestContext {
        RequestContext {
            id: RequestId { run: self.run, number: self.requests.fetch_add(1, Ordering::Relaxed) },
            body_timeout: connection.body_timeout,
            connection,
            state: self.state.clone(),
            tasks: self.tasks.clone(),
            node: self.state.node_serial(),
            member: None,
            is_connection_disregarded: false,
            doubt: None,
            caller: None,
            user: None,
            revocation: None,
            calls: None,
            disconnect: None,
            accepted: None,
            origins: self.origins.clone(),
            body_meter: None,
            wants_framed_chunks: false,
            body_max: BodySizeLimit::default(),
            full_uri: None,
            ignored_target: None,
            has_strict_query: false,
            is_for_leader: false,
            forward_timeout: Duration::ZERO,
        }
    }
}

impl PathRoutes {
    /// Responds to a request that the router has found, with its context in its extensions.
    async fn routed(self: Arc<Self>, mut request: Request) -> Response {
        match RequestContext::take(&mut request) {
            Ok(mut context) => self.call(&mut context, &mut request).await,
            Err(e) => e.into_response(),
        }
    }

    async fn call(&self, context: &mut RequestContext, request: &mut Request) -> Response {
        let (begun, method) = (Instant::now(), request.method().clone());
        let mut unread = Unread::of(request);
        let mut response = match self.route(&method) {
            Some(route) => self.respond(route, context, request, &mut unread).await,
            None => {
                // A member's body is drained, so that it receives the error.
                note_member(context);
                match self.routes.is_empty() {
                    true => unknown_path(context, request.uri().path()),
                    false => self.other_method(request),
                }
            }
        };
        unread.drain(request, context, &mut response).await;
        self.meter.note(&method, response.status(), begun);
        response
    }

    fn route(&self, method: &Method) -> Option<&Arc<Route>> {
        let method = if method == Method::HEAD { &Method::GET } else { method };
        self.routes.iter().find(|route| route.method.as_ref().is_none_or(|route_method| route_method == method))
    }

    async fn respond(
        &self,
        route: &Arc<Route>,
        context: &mut RequestContext,
        request: &mut Request,
        unread: &mut Unread,
    ) -> Response {
        // Without a subscriber, `tracing` would pass each span to the `log` crate, as an error.
        let span = if route.visibility != Visibility::Hidden && LevelFilter::current() != LevelFilter::OFF {
            span(context, request)
        } else {
            Span::none()
        };
        let form = route.errors.as_ref().map(|form| (form, request.method().clone()));
        let exchange = Exchange { route, context, request, unread, token_slots: &self.token_slots };
        let mut response = stages::respond(exchange).instrument(span).await;
        if let Some(error) = response.extensions().get::<Arc<Error>>().cloned() {
            // Also true of a request that a member has forwarded from its socket.
            let is_from_socket = matches!(context.connection.peer, Peer::Process { .. });
            let shown = is_from_socket.then(|| error_causes::with_causes(&error)).flatten();
            if let Some((form, method)) = form {
                let marks = RECORD_HEADERS.map(|name| response.headers_mut().remove(&name).map(|it| (name, it)));
                response = form(&method, shown.as_ref().unwrap_or(&error));
                response.headers_mut().extend(marks.into_iter().flatten());
                response.extensions_mut().insert(error);
            } else if let Some(shown) = shown {
                error_causes::show(&mut response, shown);
            }
        }
        if route.placement.is_leader() && context.connection.forwarded_over.is_some() {
            mark_handled(&mut response);
        }
        response
    }

    /// Responds to a method that has no route: OPTIONS with the methods of the path, all others with an error.
    fn other_method(&self, request: &Request) -> Response {
        let mut response = if request.method() == Method::OPTIONS {
            StatusCode::NO_CONTENT.into_response()
        } else {
            let (method, path) = (request.method(), request.uri().path());
            let allow = self.allow.to_str().unwrap_or_default();
            let message = format!("{method} is not allowed on {path}; allowed methods: {allow}");
            Error::new(StatusCode::METHOD_NOT_ALLOWED, message).into_response()
        };
        response.headers_mut().insert(ALLOW, self.allow.clone());
        response
    }
}

/// The tracing span of a request. Its level is error, so that every log filter keeps it. Strings are recorded with
/// `Display`, because scanning them for characters to escape would dominate the cost.
fn span(context: &RequestContext, request: &Request) -> Span {
    tracing::error_span!(
        "request",
        id = %context.id,
        peer = %context.connection.peer,
        member = context.state.name().map(field::display),
        method = %request.method(),
        path = %request.uri().path(),
    )
}

/// Makes the log name an application's handler that blocks its thread.
fn watched(mut route: Route) -> Route {
    if !route.is_core() {
        let method = route.method.as_ref().map_or("*", Method::as_str);
        route.watched = Some(WatchedHandler::new(format!("{method} {}", route.path)));
    }
    route
}

const ECHOED_PATH_MAX: usize = 512;

fn unknown_path(context: &RequestContext, path: &str) -> Response {
    let others = is_on_socket(context).then(|| &context.state.components().other_listeners);
    if let Some(advice) = others.and_then(|others| others.advice(path)) {
        return Error::not_found(format!("no route matches {path} on the control socket; {advice}")).into_response();
    }
    // Clients of the Go daemon compare this message, so the path goes into a header. Proxies limit their size.
    let path = HeaderValue::from_bytes(path.as_bytes()).ok().filter(|path| path.len() <= ECHOED_PATH_MAX);
    (path.map(|path| [(UNKNOWN_ROUTE, path)]), Error::not_found("not found")).into_response()
}

/// The methods of a path, as the `Allow` header lists them.
pub(crate) fn allow_header<'a>(methods: impl Iterator<Item = &'a Method>) -> HeaderValue {
    let mut methods: Vec<&str> = methods.map(Method::as_str).collect();
    if methods.contains(&"GET") {
        methods.push("HEAD");
    }
    methods.push("OPTIONS");
    // Names of methods are always valid in a header.
    HeaderValue::from_str(&methods.join(", ")).unwrap_or(HeaderValue::from_static("OPTIONS"))
}

#[cfg(test)]
mod tests {
    use axum::body::Bytes;
    use futures_util::future::join_all;
    use futures_util::{FutureExt, stream};

    use super::*;
    use crate::api::core_action::core_action;
    use crate::api::route::RouteAccess;
    use crate::certificates::tls::{Generate, KeyPair};
    use crate::state::Lifecycle;

    const DEADLINE: Duration = Duration::from_secs(30);

    /// A request of a client without a certificate.
    fn request(api: &Api, path: &str, body: Body) -> Request {
        let connection = Connection {
            listener: ListenerKind::Tls,
            certificate: None,
            chain: Default::default(),
            peer: Peer::Unknown,
            peer_key: Peer::Unknown.key(),
            peer_name: Arc::default(),
            forwarded_over: None,
            body_timeout: Duration::from_millis(500),
            stream_owner: Default::default(),
            user: Default::default(),
            slot: None,
        };
        let mut request = Request::post(path).body(body).unwrap();
        request.extensions_mut().insert(api.context(Arc::new(connection)));
        request
    }

    /// An API with one route for requests with a token, whose handler waits at a gate.
    fn token_api(gate: &Arc<Semaphore>, waiting: &Arc<AtomicU64>) -> (tempfile::TempDir, Api) {
        let dir = tempfile::tempdir().unwrap();
        let pair = KeyPair::generate(&Generate { name: "c1", addresses: &[] }).unwrap();
        let state = State::uninitialised(&dir.path().join("state"), pair);
        let (gate, waiting) = (gate.clone(), waiting.clone());
        let handler = move || async move {
            waiting.fetch_add(1, Ordering::SeqCst);
            drop(gate.acquire().await);
            StatusCode::OK
        };
        let action = core_action(Method::POST, "/token", handler);
        let route = action.callers(RouteAccess::Token).allowed_before_init().body_limit(100).into_route();
        (dir, Api::of([route], &state, &Tasks::new("test")))
    }

    #[tokio::test]
    async fn a_request_waits_for_a_daemon_that_starts() {
        let dir = tempfile::tempdir().unwrap();
        let route =
            core_action(Method::POST, "/member", async || StatusCode::OK).callers(RouteAccess::Open).into_route();
        let api = Api::of([route], &State::for_test(dir.path()), &Tasks::new("test"));
        let mut response = std::pin::pin!(api.router.clone().call(request(&api, "/member", Body::empty())));
        assert!(response.as_mut().now_or_never().is_none());
        api.state.advance(Lifecycle::Uninitialised).unwrap();
        let error = response.await.unwrap().extensions_mut().remove::<Arc<Error>>().unwrap();
        assert_eq!(error.to_string(), microcluster_client::NOT_INITIALIZED);
    }

    #[tokio::test]
    async fn slow_clients_do_not_occupy_the_token_slots() {
        let (gate, waiting) = (Arc::new(Semaphore::new(0)), Arc::new(AtomicU64::new(0)));
        let (_dir, api) = token_api(&gate, &waiting);
        let send = |body| {
            let (mut router, request) = (api.router.clone(), request(&api, "/token", body));
            tokio::spawn(async move { router.call(request).await.unwrap() })
        };
        let unresponsive = || Body::from_stream(stream::pending::<Result<Bytes, Infallible>>());
        let slow: Vec<_> = (0..2 * TOKEN_REQUESTS_MAX).map(|_| send(unresponsive())).collect();
        let good: Vec<_> = (0..TOKEN_REQUESTS_MAX).map(|_| send(Body::from("{}"))).collect();
        let begun = Instant::now();
        while waiting.load(Ordering::SeqCst) < TOKEN_REQUESTS_MAX as u64 {
            assert!(begun.elapsed() < DEADLINE, "only {waiting:?} handlers run");
            tokio::task::yield_now().await;
        }
        let rejected = send(Body::from("{}")).await.unwrap();
        assert_eq!(rejected.status(), StatusCode::SERVICE_UNAVAILABLE);
        assert!(rejected.headers().contains_key(http::header::RETRY_AFTER));
        gate.close();
        for response in join_all(good).await {
            assert_eq!(response.unwrap().status(), StatusCode::OK);
        }
        assert_eq!(send(Body::from("{}")).await.unwrap().status(), StatusCode::OK, "the slots are free again");
        for response in join_all(slow).await {
            assert_eq!(response.unwrap().status(), StatusCode::REQUEST_TIMEOUT);
        }
        let large = send(Body::from("x".repeat(101))).await.unwrap();
        assert_eq!(large.status(), StatusCode::PAYLOAD_TOO_LARGE);
    }
}
