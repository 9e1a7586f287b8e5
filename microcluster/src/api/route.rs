//! The route type: path, method, listeners, access rules and handler.

pub(crate) mod openapi_operation;
mod own_inputs;
mod policy;

use std::any::type_name;
use std::borrow::Cow;
use std::fmt;
use std::future::Future;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::extract::Request;
use axum::response::Response;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use http::{HeaderMap, Method, Uri, Version};
use microcluster_client::Fingerprint;

use super::caller::{Caller, ClientCertificates};
use super::connection_user::ConnectionUser;
use super::envelope::fit_to_status;
use super::rbac::Users;
use super::slots::ConnectionSlot;
use super::streams::websocket_close::StreamOwner;
use crate::error::Error;
use crate::state::{Need, State};
use crate::support::fair_share::ClientKey;
use crate::support::runtimes::WatchedHandler;
use openapi_operation::OpenApiOperation;
pub(crate) use own_inputs::OwnInputs;
pub(crate) use policy::{BODY_MAX, BodyRules, Capacity, Confirmation, OnDisconnect, Placement, Visibility};

/// The kind of a listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum ListenerKind {
    /// The control socket on this machine.
    Unix,
    /// The cluster address.
    Tls,
    /// The address that is open until bootstrap or join.
    PreInit,
    /// An additional server of the application.
    Additional,
}

impl ListenerKind {
    /// The name in metrics.
    pub fn name(self) -> &'static str {
        match self {
            ListenerKind::Unix => "control_socket",
            ListenerKind::Tls => "cluster",
            ListenerKind::PreInit => "pre_init",
            ListenerKind::Additional => "additional",
        }
    }
}

/// The connection of a request.
#[derive(Clone)]
pub(crate) struct Connection {
    pub listener: ListenerKind,
    /// The certificate whose key the client has proven to own.
    pub certificate: Option<Fingerprint>,
    /// That certificate, and the intermediates that the client sent with it. In a forwarded request, the caller's.
    pub chain: ClientCertificates,
    /// The client, for the log.
    pub peer: Peer,
    /// `peer` as a string. The description of each write contains it.
    pub peer_name: Arc<str>,
    /// See [`Peer::key`].
    pub peer_key: ClientKey,
    /// For a request whose `peer` another member has stated: the HTTP version between the two members.
    pub forwarded_over: Option<Version>,
    /// How long the body of a request may take by default.
    pub body_timeout: Duration,
    /// Takes the stream back when a WebSocket handler drops it.
    pub stream_owner: StreamOwner,
    /// Tells the listener which users have authenticated on this connection.
    pub user: ConnectionUser,
    /// `None` for requests that do not come through a listener.
    pub slot: Option<Arc<dyn ConnectionSlot>>,
}

/// The client of a connection, as far as the system knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Peer {
    /// A process on this machine.
    Process {
        user: u32,
        process: Option<i32>,
    },
    Network(SocketAddr),
    Unknown,
}

impl Peer {
    /// The client that requests without a user count against.
    pub fn key(self) -> ClientKey {
        match self {
            Peer::Process { user, .. } => ClientKey::of(("uid", user)),
            Peer::Network(address) => ClientKey::of_address(address.ip()),
            Peer::Unknown => ClientKey::of(()),
        }
    }
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Peer::Process { user, process: Some(process) } => write!(f, "user {user}, process {process}"),
            Peer::Process { user, process: None } => write!(f, "user {user}"),
            Peer::Network(address) => address.fmt(f),
            Peer::Unknown => f.write_str("unknown"),
        }
    }
}

/// The callers that may use a route. Callers on the control socket may use every route that is served there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RouteAccess {
    /// All clients.
    Open,
    /// Members of the cluster.
    Member,
    /// Members, and admitted joiners whose join is not confirmed yet.
    Joiner,
    /// Clients with a token in the body, which the handler checks.
    Token,
    /// The control socket alone.
    Socket,
}

/// Whose route it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Owner {
    CoreApi,
    Application,
}

/// How long a route is served when the daemon stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WhileStopping {
    /// Until the member is closed. For the Core API, because the stop itself needs it.
    UntilClosed,
    /// Until the stop begins.
    Rejected,
    /// Until the listener is closed.
    Allowed,
}

pub(crate) type Handler = Arc<dyn Fn(Request, State) -> Pin<Box<dyn Future<Output = Response> + Send>> + Send + Sync>;
/// Renders an error as the response to a request with this method.
pub(crate) type ErrorForm = Arc<dyn Fn(&Method, &Error) -> Response + Send + Sync>;
type CheckFunction =
    dyn Fn(State, Caller, Head<'_>) -> Pin<Box<dyn Future<Output = Result<(), Error>> + Send>> + Send + Sync;

pub(crate) type Forwarder = fn(&State, Request) -> BoxFuture<'_, Result<Outcome, Error>>;

/// Where a request is handled.
pub(crate) enum Outcome {
    /// This member has to run the request.
    Here(Request),
    /// Another member has responded.
    Responded(Response),
}

/// An application's own access check.
#[derive(Clone)]
pub(crate) struct AccessCheck {
    pub run: Arc<CheckFunction>,
    /// Whether it runs again while the request or its stream is open.
    pub is_repeated: bool,
}

/// The client whose credentials an access check has accepted.
#[derive(Debug)]
pub(crate) struct AcceptedClient {
    pub key: ClientKey,
    /// Identifies the client as the owner of idempotency keys. `key` cannot do that, because it may have collisions.
    pub name: Vec<u8>,
}

/// How a route honours idempotency keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Tracking {
    None,
    /// The handler passes the key to the database with its statements. Such a write has no record.
    Sql,
    /// The handler has the extractor `Once`.
    InTransaction,
    Tracked {
        lock: Option<String>,
    },
}

impl Tracking {
    pub fn has_records(&self) -> bool {
        matches!(self, Tracking::InTransaction | Tracking::Tracked { .. })
    }

    pub fn is_tracked(&self) -> bool {
        matches!(self, Tracking::Tracked { .. })
    }

    pub fn lock(&self) -> Option<&str> {
        if let Tracking::Tracked { lock } = self { lock.as_deref() } else { None }
    }
}

/// A request without its body, for checks before the body is read.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Head<'a> {
    pub method: &'a Method,
    pub uri: &'a Uri,
    pub headers: &'a HeaderMap,
    pub certificates: &'a ClientCertificates,
    /// Where an access check names the client whose credentials it has accepted.
    pub accepted: Option<&'a Arc<OnceLock<AcceptedClient>>>,
}

impl<'a> Head<'a> {
    pub fn of(request: &'a Request, connection: &'a Connection) -> Self {
        Head {
            method: request.method(),
            uri: request.uri(),
            headers: request.headers(),
            certificates: &connection.chain,
            accepted: None,
        }
    }
}

/// One row of the route table.
#[derive(Clone)]
pub(crate) struct Route {
    pub owner: Owner,
    /// `None` for all methods.
    pub method: Option<Method>,
    pub path: Cow<'static, str>,
    pub listeners: Cow<'static, [ListenerKind]>,
    pub access: RouteAccess,
    /// The users that may use the route too.
    pub users: Users,
    /// Runs after the check of `access`.
    pub check: Option<AccessCheck>,
    /// For a mounted service: the route that serves a CORS preflight which this one rejects.
    pub preflight: Option<Arc<Route>>,
    pub need: Need,
    pub stop: WhileStopping,
    pub placement: Placement,
    pub own_inputs: OwnInputs,
    pub on_disconnect: OnDisconnect,
    pub confirmation: Confirmation,
    pub capacity: Capacity,
    pub body: BodyRules,
    /// A repetition does no harm, so a 408, 429 or 503 is not turned into a 504 after an effect.
    pub is_idempotent: bool,
    pub tracking: Tracking,
    /// How long the handler may take.
    pub timeout: Option<Duration>,
    pub visibility: Visibility,
    /// The response can contain keys or tokens, so the audit log records reads too.
    pub has_secrets: bool,
    pub handler: Handler,
    /// Set for an application's handler, which may block its thread.
    pub watched: Option<Arc<WatchedHandler>>,
    /// How errors are rendered; `None` for the Core API's format.
    pub errors: Option<ErrorForm>,
    /// The description for clients.
    pub openapi: Option<Arc<OpenApiOperation>>,
}

/// All listeners of the Core API.
pub(crate) const EVERYWHERE: &[ListenerKind] = &[ListenerKind::Unix, ListenerKind::Tls, ListenerKind::PreInit];
pub(super) const UNIX_AND_TLS: &[ListenerKind] = &[ListenerKind::Unix, ListenerKind::Tls];
pub(crate) const TLS: &[ListenerKind] = &[ListenerKind::Tls];
pub(crate) const UNIX: &[ListenerKind] = &[ListenerKind::Unix];

impl Route {
    /// Passes a value to the handler, which extracts it with `Extension`.
    pub(crate) fn with_extension<T: Clone + Send + Sync + 'static>(mut self, value: T) -> Route {
        let handler = self.handler.clone();
        self.handler = Arc::new(move |mut request: Request, state: State| {
            request.extensions_mut().insert(value.clone());
            handler(request, state)
        });
        self
    }

    pub(crate) fn is_core(&self) -> bool {
        self.owner == Owner::CoreApi
    }

    /// Whether the route needs authentication and admits some users.
    pub(super) fn is_for_users(&self) -> bool {
        self.users != Users::None && self.is_guarded()
    }

    /// Whether the route admits only members, joiners and users.
    pub(super) fn is_guarded(&self) -> bool {
        matches!(self.access, RouteAccess::Member | RouteAccess::Joiner)
    }

    /// Whether the route treats all clients alike, like the health checks, or authenticates them by a token in the
    /// body.
    pub(super) fn ignores_callers(&self) -> bool {
        self.is_core() && !self.is_guarded()
    }

    /// Whether this is the route of Raft's connections, the only one for joiners and not for users.
    pub(super) fn is_raft_transport(&self) -> bool {
        self.access == RouteAccess::Joiner && self.users == Users::None
    }

    /// Whether a member's access needs no confirmation against the member table. Members change the cluster and
    /// diagnose each other through these routes, also while their tables differ.
    pub(super) fn is_between_members(&self) -> bool {
        self.is_core() && !self.is_for_users() || self.confirmation == Confirmation::WithDataOfUsers
    }

    /// Whether a revocation can stop a request that has no user.
    pub(super) fn is_revocable_without_user(&self, is_on_socket: bool) -> bool {
        !self.is_core() || self.is_for_users() && !is_on_socket
    }

    /// Sets the OpenAPI tag of the route's operation.
    pub fn tag(mut self, tag: &str) -> Route {
        self.describe(|operation| tag.clone_into(&mut operation.tag));
        self
    }

    /// Changes the route's OpenAPI operation, if it has one.
    pub(crate) fn describe(&mut self, change: impl FnOnce(&mut OpenApiOperation)) {
        if let Some(operation) = &mut self.openapi {
            change(Arc::make_mut(operation));
        }
    }
}

impl fmt::Debug for Route {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Route").field("method", &self.method).field("path", &self.path).finish_non_exhaustive()
    }
}

/// Converts a handler of any type to the one type in the table.
pub(crate) fn erase<H, T>(handler: H) -> Handler
where
    H: axum::handler::Handler<T, State>,
    T: 'static,
{
    Arc::new(move |request, state| Box::pin(handler.clone().call(request, state).map(fit_to_status)))
}

/// Whether the handler's last extractor is the raw body or the whole request. `T` is a tuple of the extractors, and no
/// trait can tell its last type from all others.
pub(crate) fn takes_raw_body<H: axum::handler::Handler<T, State>, T>(_handler: &H) -> bool {
    let extractors = type_name::<T>().trim_end_matches(')');
    [type_name::<axum::body::Body>(), type_name::<Request>()].iter().any(|raw| extractors.ends_with(raw))
}
