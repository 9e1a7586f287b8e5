//! Actions: handlers with their access rules and options. Every route is built from one.

pub(crate) mod access;
pub(crate) mod layers;

use std::borrow::Cow;
use std::convert::Infallible;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::Request;
use axum::handler::Handler;
use axum::response::IntoResponse;
use http::Method;
use microcluster_client::internal::Effect;
use tower::{Service, ServiceExt};

use self::access::Access;
use self::layers::Layers;
use crate::api::{
    self, BodyRules, Capacity, Confirmation, IntoOperation, ListenerKind, OnDisconnect, OpenApiOperation, OwnInputs,
    Owner, Placement, Route, RouteAccess, Tracking, Users, Visibility, WhileStopping, erase,
};
use crate::error::Error;
use crate::membership::upgrade::Replica;
use crate::retries::{OnceEvidence, with_tracking};
use crate::state::{Need, State};

/// A handler with its access rule and other options. Create one with [`action`], or from a whole service with
/// [`service`].
///
/// ```
/// use std::time::Duration;
///
/// use microcluster::{Access, Json, Response, action};
///
/// async fn note_add(Json(text): Json<String>) -> Response {
///     Response::json(text.len())
/// }
///
/// let add = action(note_add).access(Access::Open).leader_only().body_limit(4096).timeout(Duration::from_secs(5));
/// # let _ = add;
/// ```
#[derive(Clone)]
#[must_use]
pub struct Action {
    /// Its method, path and listeners are set when the action is bound to them.
    pub(crate) route: Route,
    /// Reject a request before the handler starts.
    pub(crate) gates: Layers,
    /// `None` for that of the resources.
    pub(crate) access: Option<Access>,
    /// Otherwise that of the resources applies.
    pub(crate) has_body_limit: bool,
    once: OnceEvidence,
    has_two_locks: bool,
}

/// A handler, or an [`Action`] with options.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is neither a microcluster handler nor an action",
    label = "this must be an async function that takes extractors and returns a response, or `action(..)` of one",
    note = "is a derive missing? A type in a `Json`, `Query` or `Path` argument needs `#[derive(Deserialize)]`, and a \
            type in a `Json` result needs `#[derive(Serialize)]`",
    note = "a handler's extractors are `State`, `Path`, `Query`, `Caller`, `Shared` and those of axum; `Json`, or any \
            other extractor that consumes the body, must come last",
    note = "pass parameters by value, not by reference: `state: State`; wrap a custom type in an extractor: \
            `Json(host): Json<Host>`",
    note = "a handler returns `Json`, `Response`, an axum response, or a `microcluster::Result` of one; return a \
            custom type as `Json<Host>`; the handler's future must be `Send`"
)]
pub trait IntoAction<Marker> {
    /// Converts this value into an action.
    fn into_action(self) -> Action;
}

/// Marks the implementation for handlers, which the compiler could not otherwise distinguish from that for actions.
#[derive(Debug)]
pub struct IsHandler;

impl<H, T> IntoAction<(IsHandler, T)> for H
where
    H: Handler<T, State>,
    T: 'static,
{
    fn into_action(self) -> Action {
        Action::of(api::takes_raw_body(&self), OwnInputs::of(&self), OnceEvidence::of(&self), erase(self))
    }
}

impl IntoAction<()> for Action {
    fn into_action(self) -> Action {
        self
    }
}

/// Creates an action from a handler. By default, only members may call it, and only while the daemon is a member. It
/// runs on the member that receives the request and accepts a body of up to 1 MiB.
pub fn action<M>(handler: impl IntoAction<M>) -> Action {
    // The same trait as for an endpoint, so that the compiler reports the same errors.
    handler.into_action()
}

/// Creates an action from a whole service, such as an [`axum::Router`], for
/// [`Resources::mount`](crate::Resources::mount).
///
/// This crate's extractors also work in the service's handlers, with any router state: [`State`],
/// [`Caller`](crate::Caller), [`Shared`](crate::Shared), [`WebSocketUpgrade`](crate::WebSocketUpgrade) and the others.
/// So do axum's `OriginalUri` and, except on the control socket, `ConnectInfo<SocketAddr>`.
pub fn service<S>(service: S) -> Action
where
    S: Service<Request, Error = Infallible> + Clone + Send + Sync + 'static,
    S::Response: IntoResponse,
    S::Future: Send,
{
    let handler = erase(move |request: Request| {
        let service = service.clone();
        async move {
            let Ok(response) = service.oneshot(api::for_service(request)).await;
            response.into_response()
        }
    });
    Action::of(false, OwnInputs::ALL, OnceEvidence::None, handler)
}

impl Action {
    /// Sets who may use the action. Default: [`Access::Member`].
    pub fn access(self, access: Access) -> Action {
        let (callers, users, check) = access.clone().into_parts();
        Action { access: Some(access), route: Route { access: callers, users, check, ..self.route }, ..self }
    }

    /// Lets clients choose the member that runs the action with `?target=NAME`. Other members forward the request,
    /// including WebSockets. Without this option, a request for another member receives a 400, unless the handler
    /// [reads the parameter itself](Action::reads_query).
    ///
    /// The handler sees the same caller, client address, URI, headers and body, under the same limits and timeouts. A
    /// forwarded request differs from a direct one in these ways:
    ///
    /// - Headers that belong to one connection are not passed on: `Connection`, `Keep-Alive`, `TE`, `Transfer-Encoding`
    ///   and `Expect`. Headers that start with `microcluster-` are added, and an empty body may gain `Content-Length:
    ///   0`.
    /// - `Authorization` is removed if the names of the user's groups exceed about 18 KiB.
    /// - The first member writes the audit line and sets `x-request-id`. The handler's member logs the cause of a 500.
    /// - If that member is down, the client gets 503, or 504 if the request may have arrived. A member that stops
    ///   responding counts as down after about a second.
    /// - A member that has missed the forwarding member's join responds with 503 until it has caught up.
    /// - The request counts against the limits of both members.
    pub fn proxy_target(self) -> Action {
        self.with(|route| route.placement = Placement::Target)
    }

    /// Declares that the handler reads the query string itself: from the `Uri`, as a map, or in a custom extractor. The
    /// daemon then leaves `?target=` to the handler, and accepts the parameters of a `DELETE` that its
    /// [`Query`](crate::Query) lacks.
    ///
    /// ```
    /// use microcluster::action;
    /// use microcluster::axum::http::Uri;
    ///
    /// let echo = action(async |uri: Uri| uri.query().unwrap_or_default().to_owned()).reads_query();
    /// # let _ = echo;
    /// ```
    ///
    /// A mounted service needs no declaration, and neither does a `Query` whose struct has the field `target`. The
    /// header `Microcluster-Require-Target: 1`, which `Client::on_member` and `microctl query --target` send, says that
    /// the client means a member. Such a request for another member still receives a 400.
    pub fn reads_query(self) -> Action {
        self.with(|route| route.own_inputs.reads_query = true)
    }

    /// Runs the action on the leader. Other members forward the request, including WebSockets.
    ///
    /// This is no lock: a handler continues after a change of leader, while the new leader starts others.
    ///
    /// The response of such a handler still arrives. A request that has not run yet moves to the new leader, or gets
    /// 503 if its body exceeds 1 MiB.
    pub fn leader_only(self) -> Action {
        self.with(|route| route.placement = Placement::Leader(None))
    }

    /// Declares effects that the daemon cannot see: the handler runs programs, writes files, spawns tasks or uses the
    /// rusqlite adapter. Once it has started for a mutating request, a 408, a 503 or the daemon's own 429 becomes a
    /// 504, so that no client repeats the request. Database writes and peer calls count without this option.
    ///
    /// The 504 keeps the original message and payload. If the body has no envelope, `Action::errors` renders it again.
    ///
    /// A rollback, a rejected write, a write that provably changed no row and a presence heartbeat are not effects.
    /// Neither is a call that was not sent, or that got 503 or 429. If the daemon cannot tell that a write changed
    /// nothing, the write counts. So every schema statement counts, and so does a write that a failover has repeated.
    pub fn side_effects(self) -> Action {
        let inner = self.route.handler.clone();
        let handler: api::Handler = Arc::new(move |request, state| {
            // Through the request, because a middleware may run the handler in another task.
            let context = api::RequestContext::of(request.extensions()).ok();
            Effect::begin_in(context.and_then(|context| context.calls.clone()));
            inner(request, state)
        });
        self.with(|route| route.handler = handler)
    }

    /// Runs a request at most once, and records its outcome. A repetition with the same `Idempotency-Key` waits for the
    /// first execution on any member, and gets its response. If that member crashes, it gets a 500 that says
    /// "interrupted". [`Client::once`](crate::client::Client::once) sends and repeats such requests.
    ///
    /// ```
    /// use microcluster::{Endpoint, Response, action};
    ///
    /// async fn disk_add() -> Response {
    ///     Response::empty()
    /// }
    ///
    /// let endpoint = Endpoint::new("disks").post(action(disk_add).proxy_target().tracked());
    /// # let _ = endpoint;
    /// ```
    ///
    /// This implies [`side_effects`](Action::side_effects), costs two commits, and reads the whole body first. For a
    /// handler that only writes to the database, use [`Once`](crate::Once) instead. Startup fails for a `GET`, a
    /// mounted service, and with `Once`, [`idempotent`](Action::idempotent) or
    /// [`allowed_before_init`](Action::allowed_before_init).
    ///
    /// - The handler can report its [progress](crate::State::progress). [`State::cancelled`](crate::State::cancelled)
    ///   completes if its caller or an admin cancels it. Its peer calls are not cancelled.
    /// - A request without a key is recorded too, with only its status. The handler does not see the key.
    /// - If an access check, a layer or a lock rejects the request, or its upload fails, the key stays unused.
    /// - A repetition passes the access check and the layers again. A check inside the handler does not run again.
    /// - The record is closed when the handler returns, so it covers neither a streamed response nor a spawned task.
    /// - On a full disk, a new request gets 507, even if its handler only deletes rows. Repetitions still work.
    #[doc(alias = "idempotency")]
    pub fn tracked(self) -> Action {
        if self.route.tracking.is_tracked() {
            return self;
        }
        self.side_effects().with(|route| route.tracking = Tracking::Tracked { lock: None })
    }

    /// Makes the action [`tracked`](Action::tracked), and lets only one request with this lock run in the cluster.
    /// Others get a 409 that names the holder. Several actions can use the same lock, and a handler's calls to its
    /// peers share it.
    ///
    /// A member that does not respond keeps the lock until it restarts or is removed, or until an admin abandons the
    /// operation. The handler's database writes are rejected from then on.
    ///
    /// The rejection covers all writes from the handler's own task, and those that other tasks make through its
    /// `State`.
    ///
    /// Peer calls and `forward_to` pass the lock on to their own calls, but share no other lock. If a handler calls a
    /// route with another lock on three members concurrently, one call runs, and two get 409.
    #[doc(alias("lock", "mutex"))]
    pub fn exclusive(self, lock: impl Into<String>) -> Action {
        let has_two_locks = self.route.tracking.lock().is_some();
        let tracking = Tracking::Tracked { lock: Some(lock.into()) };
        Action { has_two_locks, ..self.tracked() }.with(|route| route.tracking = tracking)
    }

    /// Declares that repeating a request does no harm. A 408, 429 or 503 then keeps its status and `Retry-After`,
    /// whatever effects the request has had, even with [`side_effects`](Action::side_effects). The action also accepts
    /// an `Idempotency-Key`, which it does not need.
    ///
    /// Other actions without records reject a key with 400. A mounted service receives it, unless the request has the
    /// header `Microcluster-Require-Key: 1`, which `Client::once` sends.
    ///
    /// Declare this also if the handler or a layer implements keys itself. It must then reject a request without a key,
    /// unless repeating that request does no harm either.
    pub fn idempotent(self) -> Action {
        self.with(|route| route.is_idempotent = true)
    }

    /// Allows the action to run before the daemon is a member. By default such requests receive a 503.
    pub fn allowed_before_init(self) -> Action {
        self.with(|route| route.need = Need::Nothing)
    }

    /// Allows the action to run during shutdown, until the listener closes: during
    /// [`Hooks::on_stop`](crate::Hooks::on_stop), and while in-flight requests drain. By default requests receive a 503
    /// as soon as shutdown starts. A [`leader_only`](Action::leader_only) action still runs for other members until
    /// there is a new leader.
    pub fn allowed_during_shutdown(self) -> Action {
        self.with(|route| route.stop = WhileStopping::Allowed)
    }

    /// Sets the maximum body size in bytes. A request with a larger body receives a 413. Default:
    /// [that of the resources](crate::Resources::body_limit), or 1 MiB.
    ///
    /// `body_limit` counts the bytes that the client sends. If a layer decompresses the body, the result counts against
    /// the memory budget. Put that layer on the group, so that the daemon sees its output. Behind a mounted router's
    /// own layer, the daemon counts only what this crate's `Json` reads. There, axum's extractors stop at a sixth of
    /// the budget, or at `body_limit` if that is higher.
    pub fn body_limit(self, bytes: usize) -> Action {
        Action { has_body_limit: true, ..self }.with(|route| route.body.bytes_max = bytes)
    }

    /// Sets how long an extractor waits for the body before the client receives a 408. Default: 30 s. A body that
    /// sustains 8 KiB/s may take longer. A handler that takes the raw `Body` or `Request` keeps its own pace. So does a
    /// mounted service for authenticated clients, unless this option is set.
    ///
    /// For a custom extractor, and for a mounted service with an anonymous client, the limit applies until that code
    /// has released the first chunk. This crate's `Json` always applies it.
    pub fn body_timeout(self, timeout: Duration) -> Action {
        self.with(|route| route.body.timeout = Some(timeout))
    }

    /// Declares that the handler parses the objects of a JSON body into structs, never into maps or a
    /// `serde_json::Value`. A body with many objects then needs about a fifth as much of the
    /// [memory budget](crate::Builder::memory_budget), which otherwise counts the size of such a tree.
    pub fn typed_body(self) -> Action {
        self.with(|route| route.body.is_typed = true)
    }

    /// Gives a mutating request no tracing span, like the SDK's own SQL routes. Errors still name their request.
    #[doc(hidden)]
    #[cfg(feature = "internal")]
    pub fn untraced(self) -> Action {
        self.unlogged()
    }

    /// Sets a timeout, after which the handler is cancelled and the client receives a 504. By default there is none.
    pub fn timeout(self, timeout: Duration) -> Action {
        self.with(|route| route.timeout = Some(timeout))
    }

    /// Renders every [`Error`] in a custom format, for clients that expect one. This covers the handler's errors and
    /// the daemon's, such as a rejected caller or a request interrupted by shutdown.
    ///
    /// ```
    /// use microcluster::axum::response::IntoResponse;
    /// use microcluster::{Response, action};
    ///
    /// async fn restart() -> Response {
    ///     Response::empty()
    /// }
    ///
    /// let action = action(restart).errors(|_, error| (error.status(), error.message().to_owned()).into_response());
    /// # let _ = action;
    /// ```
    pub fn errors(self, form: impl Fn(&Method, &Error) -> axum::response::Response + Send + Sync + 'static) -> Action {
        self.with(|route| route.errors = Some(Arc::new(form)))
    }

    /// A GET cannot use `Once`, so an alignment alone must not keep its daemon from starting.
    pub(crate) fn for_method(self, method: &Method) -> Action {
        if method == Method::GET && self.once == OnceEvidence::Alignment && !self.route.tracking.is_tracked() {
            return Action { once: OnceEvidence::None, ..self }.with(|route| route.tracking = Tracking::None);
        }
        self
    }

    /// Why the action cannot honour idempotency keys. `method` is `None` for a mounted service.
    pub(crate) fn tracking_mistake(&self, method: Option<&Method>) -> Option<&'static str> {
        let is_tracked = self.route.tracking.is_tracked();
        let takes_once = self.once != OnceEvidence::None;
        let mistakes = [
            (method.is_none(), "a mounted service is cancelled when its client leaves; use an endpoint"),
            (method == Some(&Method::GET), "a GET changes nothing; use POST, PUT, PATCH or DELETE"),
            (self.route.need == Need::Nothing, "records need a cluster; remove allowed_before_init()"),
            (is_tracked && self.route.is_idempotent, "idempotent() contradicts tracked() and exclusive(); remove one"),
            (is_tracked && takes_once, "`Once` and tracked() would both record the key; remove one"),
            (self.has_two_locks, "an action can have only one lock; remove one exclusive()"),
            (self.route.tracking.lock() == Some(""), "its lock has no name; give exclusive() one"),
        ];
        let found = mistakes.into_iter().find_map(|(applies, mistake)| applies.then_some(mistake));
        found.filter(|_| self.route.tracking != Tracking::None)
    }

    /// Adds what the description of the API says.
    pub(crate) fn described(self, operation: OpenApiOperation) -> Action {
        self.with(|route| route.openapi = Some(Arc::new(operation)))
    }

    /// An action with the description that follows from its handler's types.
    pub(crate) fn operation<M>(summary: String, handler: impl IntoOperation<M>) -> Action {
        let described = handler.into_operation(summary);
        Action::of(described.takes_raw_body, described.own_inputs, described.once, described.handler)
            .described(described.operation)
    }

    /// An action with an application's defaults.
    fn of(takes_raw_body: bool, own_inputs: OwnInputs, once: OnceEvidence, handler: api::Handler) -> Action {
        let route = Route {
            owner: Owner::Application,
            method: None,
            path: Cow::Borrowed(""),
            listeners: Cow::Borrowed(&[]),
            access: RouteAccess::Member,
            users: Users::None,
            check: None,
            preflight: None,
            need: Need::Member(Replica::Serving),
            stop: WhileStopping::Rejected,
            placement: Placement::Here,
            own_inputs,
            on_disconnect: OnDisconnect::Cancel,
            confirmation: Confirmation::WithData,
            capacity: Capacity::Shared,
            body: BodyRules { may_be_collected: !takes_raw_body, ..BodyRules::default() },
            is_idempotent: false,
            tracking: if once == OnceEvidence::None { Tracking::None } else { Tracking::InTransaction },
            timeout: None,
            visibility: Visibility::Listed,
            has_secrets: false,
            handler,
            watched: None,
            errors: None,
            openapi: None,
        };
        Action { route, gates: Layers::default(), access: None, has_body_limit: false, once, has_two_locks: false }
    }

    pub(crate) fn with(mut self, change: impl FnOnce(&mut Route)) -> Action {
        change(&mut self.route);
        self
    }

    pub(crate) fn placement(&self) -> Placement {
        self.route.placement
    }

    /// Keeps the requests out of the log, because the route has a high rate.
    pub(crate) fn unlogged(self) -> Action {
        self.with(|route| route.visibility = Visibility::Hidden)
    }

    /// Binds an application's action to a path. `method` is `None` for a mounted service.
    pub(crate) fn bind(self, method: Option<Method>, path: String, listeners: &[ListenerKind]) -> Route {
        let route = self.into_route();
        let (on_disconnect, confirmation) = match method {
            None | Some(Method::GET) => (OnDisconnect::Cancel, Confirmation::WithData),
            Some(_) if route.placement.may_forward() => (OnDisconnect::Continue, Confirmation::AlsoIfForwarded),
            Some(_) => (OnDisconnect::Continue, Confirmation::WithData),
        };
        Route { on_disconnect, confirmation, method, path: path.into(), listeners: listeners.to_vec().into(), ..route }
    }

    pub(crate) fn into_route(self) -> Route {
        let mut route = self.route;
        // A tracked request lists itself later, once it has its record, so that its repetitions are not listed.
        if route.tracking.is_tracked() && route.visibility == Visibility::Listed {
            route.visibility = Visibility::Logged;
        }
        route.handler = self.gates.around(with_tracking(&route.tracking, route.handler), false);
        route
    }
}

impl fmt::Debug for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Action").field("access", &self.access).finish_non_exhaustive()
    }
}
