//! Dispatches requests: finds the route, checks the caller, lifecycle phase and body size, and forwards the request if
//! another member has to handle it.

use std::collections::{BTreeMap, HashMap};
use std::convert::Infallible;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use axum::routing::any;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use http::header::{ALLOW, UPGRADE};
use http::{HeaderName, HeaderValue, Method, StatusCode};
use hyper::body::Incoming;
use microcluster_client::{CredentialKind, Fingerprint};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tower::Service;
use tracing::{Instrument, Span, field};

use super::access_checks::{check, is_on_socket, repeat_check};
use super::admission_control::{self, Admitted};
use super::audited_requests::Audited;
use super::body_limits::{self, BODY_MAX, bound, drain_rejected};
use super::context::{RequestContext, RequestId, SqlClient};
use super::cors::{self, AllowedOrigin};
use super::custom_authenticator::Authenticator;
use super::envelope::log_error;
use super::leader_forwarding::{self, Outcome};
use super::member_authentication::find_caller;
use super::request_metrics::Meter;
use super::revocation::{Revocation, cut_off_request, while_valid};
use super::route::{Access, AccessCheck, Connection, Head, ListenerKind, Route, WhileStopping};
use super::route_table::{health_routes, table};
use super::stream_shutdown::{end_when, is_endless};
use super::target_proxy;
use super::user_authentication::{self, Authentication};
use crate::cluster::Credential;
use crate::db::with_client;
use crate::error::Error;
use crate::fair_share::ClientKey;
use crate::metrics::Gauge;
use crate::runtimes::Runtimes;
use crate::state::{LifecycleError, State};
use crate::tasks::{Tasks, panic_message};

/// Most requests with a token that are handled at the same time, because any client may send them.
const TOKEN_REQUESTS_MAX: usize = 64;
const REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");

/// The API of one listener. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Api {
    /// Finds paths with parameters, and answers HEAD by the handler of GET.
    router: Router,
    /// Paths without parameters, which need only a look-up.
    fixed: Arc<HashMap<String, Arc<PathRoutes>>>,
    /// Numbers the requests.
    requests: Arc<AtomicU64>,
    run: u32,
    /// The origins whose pages may use this listener. Without any, responses have no CORS headers.
    origins: Arc<[AllowedOrigin]>,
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

/// All methods of one path on one listener.
struct PathRoutes {
    routes: Vec<Route>,
    meter: Meter,
    allow: HeaderValue,
    token_slots: Arc<Semaphore>,
}

impl Api {
    /// The Core API and the application's routes beside it, as far as this listener serves them. `tasks` own the
    /// requests that continue without their client.
    pub fn core(listener: ListenerKind, application: &[Route], state: &State, tasks: &Tasks) -> Api {
        let routes = table().into_iter().chain(application.iter().cloned());
        Api::of(routes.filter(|route| route.listeners.contains(&listener)), state, tasks)
    }

    /// These routes alone. The caller has checked that no two paths conflict.
    pub fn of(routes: impl IntoIterator<Item = Route>, state: &State, tasks: &Tasks) -> Api {
        let mut paths: BTreeMap<String, Vec<Route>> = BTreeMap::new();
        let routes: Vec<Route> = routes.into_iter().collect();
        for route in health_routes(&routes).into_iter().chain(routes) {
            paths.entry(route.path.clone().into_owned()).or_default().push(route);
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
        let meter = Arc::new(Meter::new(state.metrics(), "unknown"));
        let router = router.fallback(move |request| unknown_path(meter.clone(), request));
        let (fixed, origins) = (Arc::new(fixed), Arc::default());
        Api { router, fixed, requests: Arc::default(), run: rand::random(), origins, state, tasks }
    }

    /// Lets pages from these origins use the routes.
    pub fn with_origins(self, origins: &[AllowedOrigin]) -> Api {
        Api { origins: origins.into(), ..self }
    }

    /// Whether this daemon trusts the certificate as that of a member or a joiner.
    pub fn is_member(&self, certificate: &Fingerprint) -> bool {
        is_member(&self.state, certificate)
    }

    /// The credential of a user that a certificate is.
    pub fn user(&self, certificate: &Fingerprint) -> Option<Arc<Credential>> {
        let node = self.state.joined_node().ok()?;
        node.users.cache.find(CredentialKind::Certificate, certificate, node.now())
    }

    pub fn runtimes(&self) -> Runtimes {
        self.state.runtimes()
    }

    /// The daemon's shared value of this type.
    pub fn shared<T: Send + Sync + 'static>(&self) -> Option<Arc<T>> {
        self.state.shared()
    }

    /// Whether the request may run on the control runtime.
    pub fn is_reserved<B>(&self, request: &http::Request<B>, connection: &Connection) -> bool {
        let route = self.fixed.get(request.uri().path()).and_then(|routes| routes.route(request.method()));
        // A Raft transport can move only once, and may arrive before this member has started or trusts its sender.
        let may_be_transport = connection.certificate.is_some() && request.headers().contains_key(UPGRADE);
        route.is_some_and(|route| route.reserved && may_be_transport || is_reserved(route, &self.state, connection))
    }

    /// Answers one request once `ready` has completed, and passes the response through `finish`. Errors are responses
    /// too. Both steps are parameters, because each combinator around this large future would copy it.
    pub fn call(
        self: Arc<Self>,
        request: http::Request<Incoming>,
        connection: Arc<Connection>,
        ready: Option<BoxFuture<'static, ()>>,
        finish: impl FnOnce(Response) -> Response + Send,
    ) -> impl Future<Output = Result<Response, Infallible>> + Send {
        let mut request = request.map(Body::new);
        async move {
            if let Some(ready) = ready {
                ready.await;
            }
            let mut context = self.context(connection);
            let (id, peer) = (context.id, context.connection.peer);
            let (method, uri) = (request.method().clone(), request.uri().clone());
            // Boxed, because few listeners need it, and it would make the future of every request larger.
            let cors = (!self.origins.is_empty())
                .then(|| Box::new(cors::response_headers(&self.origins, &method, request.headers())));
            let mut response = match self.fixed.get(uri.path()) {
                Some(routes) if method != Method::HEAD => routes.call(&mut context, &mut request).await,
                _ => {
                    request.extensions_mut().insert(context);
                    Box::pin(self.router.clone().call(std::mem::take(&mut request))).await?
                }
            };
            // Logged here, so that the line names its request also where the route has no span.
            if let Some(error) = response.extensions_mut().remove::<Arc<Error>>() {
                tracing::error_span!("request", %id, %peer, %method, path = %uri.path()).in_scope(|| log_error(&error));
            }
            response.headers_mut().insert(REQUEST_ID, id.header());
            for (name, value) in cors.iter().flat_map(|headers| headers.iter()) {
                response.headers_mut().append(name, value.clone());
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
            connection,
            state: self.state.clone(),
            tasks: self.tasks.clone(),
            caller: None,
            user: None,
            revocation: None,
            body_max: BODY_MAX,
            forward_timeout: Duration::ZERO,
        }
    }
}

// The request and its context stay where they are until the handler gets them. A function that takes them by value
// makes the future of every request larger by twice their size.
impl PathRoutes {
    /// Answers a request that the router has found, with its context in its extensions.
    async fn routed(self: Arc<Self>, mut request: Request) -> Response {
        match RequestContext::take(&mut request) {
            Ok(mut context) => self.call(&mut context, &mut request).await,
            Err(e) => e.into_response(),
        }
    }

    async fn call(&self, context: &mut RequestContext, request: &mut Request) -> Response {
        let (begun, method) = (Instant::now(), request.method().clone());
        let response = self.answer(context, request).await;
        self.meter.note(&method, response.status(), begun);
        response
    }

    fn route(&self, method: &Method) -> Option<&Route> {
        let method = if method == Method::HEAD { &Method::GET } else { method };
        self.routes.iter().find(|route| route.method.as_ref().is_none_or(|route_method| route_method == method))
    }

    async fn answer(&self, context: &mut RequestContext, request: &mut Request) -> Response {
        let Some(route) = self.route(request.method()) else {
            return self.other_method(context, request).await;
        };
        let span = if route.traced { span(context, request) } else { Span::none() };
        let form = route.errors.as_ref().map(|form| (form, request.method().clone()));
        let response = self.check_and_run(route, context, request).instrument(span).await;
        match (form, response.extensions().get::<Arc<Error>>()) {
            (Some((form, method)), Some(error)) => {
                let mut formed = form(&method, error);
                formed.extensions_mut().insert(error.clone());
                formed
            }
            _ => response,
        }
    }

    async fn check_and_run(&self, route: &Route, context: &mut RequestContext, request: &mut Request) -> Response {
        let mut unsure = None;
        let mut signed_in = user_authentication::user_of(context, request);
        if let Authentication::Issued(token) = signed_in {
            signed_in = match Box::pin(user_authentication::verify(context, token)).await {
                Ok(Some(credential)) => Authentication::User(credential),
                Ok(None) => user_authentication::user_of_cluster(context, request),
                Err(e) => {
                    unsure = Some(e);
                    Authentication::NoUser
                }
            };
        }
        match signed_in {
            Authentication::User(credential) => context.user = Some(credential),
            Authentication::Unknown(shown) if let Some(shown) = user_authentication::to_look_up(route, shown) => {
                // Boxed, because few requests need it, and it would make the future of every request larger.
                match Box::pin(user_authentication::look_up(context, shown)).await {
                    Ok(user) => context.user = user,
                    Err(e) => unsure = Some(e),
                }
            }
            Authentication::Unknown(_) | Authentication::Issued(_) | Authentication::NoUser => {}
        }
        let mut user_check = None;
        if let Some(authenticator) = Authenticator::of(route, context) {
            match Box::pin(authenticator.sign_in(context, Head::of(request))).await {
                Ok(None) => {}
                Ok(check) => (user_check, unsure) = (check, None),
                Err(e) => unsure = Some(e),
            }
        }
        context.caller = find_caller(route, context, request.headers_mut()).await;
        let audited = Audited::begin(route, context, request);
        let warning = context.user.as_ref().and_then(|credential| credential.warning);
        let mut response = self.check_and_respond(route, context, request, unsure, user_check).await;
        if let Some(warning) = warning {
            user_authentication::add_warning(response.headers_mut(), warning);
        }
        if let Some(audited) = audited {
            audited.end(&response);
        }
        response
    }

    /// `unsure` is why this member cannot tell which user has sent the request, or why it rejects an issuer's token.
    /// `user_check` repeats the application's own authentication.
    async fn check_and_respond(
        &self,
        route: &Route,
        context: &mut RequestContext,
        request: &mut Request,
        unsure: Option<Error>,
        user_check: Option<AccessCheck>,
    ) -> Response {
        let _permit = match is_reserved(route, &context.state, &context.connection) {
            true => None,
            false => match admission_control::on_connection(context).await {
                Ok(permit) => permit,
                Err(e) => {
                    drain_rejected(request, false).await;
                    return e.into_response();
                }
            },
        };
        let is_unsure = unsure.is_some();
        let is_stopped = route.stop == WhileStopping::Rejected && context.state.stopping().is_cancelled();
        // A stopping leader still serves forwarded requests, because there is no other leader yet.
        let checked = if is_stopped && !(route.leader && leader_forwarding::is_forwarded(request)) {
            Err(LifecycleError::ShuttingDown.into())
        } else {
            let checked = check(route, context, Head::of(request)).await;
            // The application's check may have let the client through to a handler that rejects it.
            unsure.filter(|_| checked.is_err() || route.check.is_some()).map_or(checked, Err)
        };
        if let Err(e) = checked {
            let is_unknown = is_unsure || matches!(e.status(), StatusCode::FORBIDDEN | StatusCode::UNAUTHORIZED);
            drain_rejected(request, !is_unknown).await;
            return e.into_response();
        }
        let changes = *request.method() != Method::GET && *request.method() != Method::HEAD;
        if route.access == Access::Socket && changes && route.traced {
            // The span names the user and the process.
            tracing::info!("received a control socket request to change the daemon or its cluster");
        }
        context.body_max = route.body_max;
        context.forward_timeout = leader_forwarding::timeout(route, context.state.settings().hook_timeout);
        let unread = bound(request, route.body_max);
        let revocation = Revocation::of(context, request.headers(), route.detached);
        // The calls between members are not stopped halfway: a removal consists of such calls.
        let is_revocable =
            !route.is_core() || context.user.is_some() || (route.is_for_users() && !is_on_socket(context));
        if is_revocable {
            for check in route.check.iter().chain(&user_check) {
                repeat_check(check, context, Head::of(request), &revocation);
            }
            cut_off_request(&revocation, request);
        }
        context.revocation = Some(revocation.clone());
        request.extensions_mut().insert(context.clone());
        // Boxed, here and below, because few requests need it, and it would make the future of every request larger.
        let admitted = match route.access {
            Access::Token => Box::pin(self.take_token_slot(context, request)).await.map(Admitted::Token),
            _ if route.bounded => {
                admission_control::request_slot(context, admission_control::client_key(context)).map(Admitted::Share)
            }
            _ => Ok(Admitted::Unlimited),
        };
        let response = match admitted {
            Ok(slot) if is_revocable => {
                while_valid(&revocation, route.detached, Box::pin(run(route, context, request, slot))).await
            }
            Ok(slot) => run(route, context, request, slot).await,
            Err(e) => e.into_response(),
        };
        if !revocation.is_revoked() {
            unread.drain(response.status(), route.body_max).await;
        }
        if !is_endless(&response) {
            return response;
        }
        let tasks = context.tasks.clone();
        end_when(response, async move {
            tokio::select! {
                () = tasks.stopping() => {}
                () = revocation.revoked() => {}
            }
        })
    }

    /// Reads the body before it takes a slot, so that slow clients do not occupy the slots.
    async fn take_token_slot(
        &self,
        context: &RequestContext,
        request: &mut Request,
    ) -> Result<OwnedSemaphorePermit, Error> {
        let body = std::mem::take(request.body_mut());
        *request.body_mut() = body_limits::read(context, body).await?.into();
        self.token_slots
            .clone()
            .try_acquire_owned()
            .map_err(|_| Error::unavailable("too many concurrent join requests; try again").retry_after(1))
    }

    /// Answers a method that has no route: OPTIONS with the methods of the path, all others with an error.
    async fn other_method(&self, context: &RequestContext, request: &mut Request) -> Response {
        drain_rejected(request, is_on_socket(context)).await;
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

/// Runs the handler of the route, or forwards the request to the leader or to its target.
async fn run(route: &Route, context: &RequestContext, request: &mut Request, slot: Admitted) -> Response {
    let client = slot.client();
    if route.detached {
        // The cluster's own operations run to completion, with their hooks, also if they revoke their caller.
        let revocation = context.revocation.clone().filter(|_| !route.is_core());
        let (route, state, span) = (route.clone(), context.state.clone(), Span::current());
        let mut request = std::mem::take(request);
        let run = async move {
            let _slot = slot;
            forward_or_handle(&route, state, client, &mut request).await
        };
        let run = Box::pin(run);
        let run = async move {
            match revocation {
                Some(revocation) => revocation.finish(run).await,
                None => run.await,
            }
        };
        let done = context.tasks.detached("request", run.instrument(span)).await;
        return done.unwrap_or_else(|lost| Error::from(lost).into_response());
    }
    let _slot = slot;
    // A panic drops all that the handler held, so no half-changed value remains.
    let run = AssertUnwindSafe(forward_or_handle(route, context.state.clone(), client, request)).catch_unwind();
    let done = if route.traced {
        match Box::pin(context.tasks.counted("request", run)).await {
            Ok(done) => done,
            Err(lost) => return Error::from(lost).into_response(),
        }
    } else {
        run.await
    };
    done.unwrap_or_else(|panic| {
        tracing::error!(path = &*route.path, panic = panic_message(&*panic), "a handler panicked");
        Error::internal("internal error; see the daemon's log for details").into_response()
    })
}

async fn forward_or_handle(route: &Route, state: State, key: Option<ClientKey>, request: &mut Request) -> Response {
    if route.leader || route.target {
        match Box::pin(forward(route, &state, std::mem::take(request))).await {
            Ok(Outcome::Here(own)) => *request = own,
            Ok(Outcome::Answered(response)) => return response,
            Err(e) => return e.into_response(),
        }
    }
    let usual = state.settings().request_timeout.filter(|_| !route.is_core());
    let client = Arc::new(SqlClient::of(request));
    let handled = with_client(client, (route.handler)(std::mem::take(request), state));
    within(route.timeout.or(usual), ClientKey::scope(key, handled)).await
}

async fn forward(route: &Route, state: &State, request: Request) -> Result<Outcome, Error> {
    if route.leader {
        leader_forwarding::to_leader(state, request).await
    } else {
        target_proxy::to_target(state, request).await
    }
}

/// Users cannot keep the control runtime busy with routes that need authentication.
fn is_reserved(route: &Route, state: &State, connection: &Connection) -> bool {
    route.reserved
        && (route.access == Access::Open
            || connection.listener == ListenerKind::Unix
            || connection.certificate.is_some_and(|certificate| is_member(state, &certificate)))
}

fn is_member(state: &State, certificate: &Fingerprint) -> bool {
    state.joined_node().is_ok_and(|node| node.trust.is_trusted(certificate))
}

async fn within(timeout: Option<Duration>, run: impl Future<Output = Response>) -> Response {
    let Some(timeout) = timeout else { return run.await };
    tokio::time::timeout(timeout, run).await.unwrap_or_else(|_| {
        let message = format!("the request timed out after {timeout:?} and was cancelled; its outcome is unknown");
        Error::timeout(message).into_response()
    })
}

async fn unknown_path(meter: Arc<Meter>, mut request: Request) -> Response {
    let begun = Instant::now();
    let is_known = RequestContext::of(request.extensions()).is_ok_and(is_on_socket);
    drain_rejected(&mut request, is_known).await;
    let response = Error::not_found(format!("no route matches {}", request.uri().path())).into_response();
    meter.note(request.method(), response.status(), begun);
    response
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
#[allow(clippy::unwrap_used, clippy::expect_used)]
mod tests {
    use axum::body::Bytes;
    use futures_util::future::join_all;
    use futures_util::stream;

    use super::*;
    use crate::api::Peer;
    use crate::api::route::Phase;
    use crate::state::Lifecycle;
    use crate::tls::{Generate, KeyPair};

    const DEADLINE: Duration = Duration::from_secs(30);

    /// A request of a client without a certificate.
    fn request(api: &Api, path: &str, body: Body) -> Request {
        let connection = Connection {
            listener: ListenerKind::Tls,
            certificate: None,
            chain: Default::default(),
            peer: Peer::Unknown,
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
        let route = Route::new(Method::POST, "/token", handler);
        let route = route.access(Access::Token).phase(Phase::Always).body_max(100);
        (dir, Api::of([route], &state, &Tasks::new("test")))
    }

    #[tokio::test]
    async fn a_request_waits_for_a_daemon_that_starts() {
        let (_dir, open) = token_api(&Arc::new(Semaphore::new(0)), &Arc::default());
        let route = Route::new(Method::POST, "/member", async || StatusCode::OK).access(Access::Open);
        let api = Api::of([route], &open.state, &open.tasks);
        api.state.set_lifecycle(Lifecycle::Starting);
        let mut response = std::pin::pin!(api.router.clone().call(request(&api, "/member", Body::empty())));
        assert!(response.as_mut().now_or_never().is_none());
        api.state.set_lifecycle(Lifecycle::Uninitialised);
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
