//! The HTTP client: requests, timeouts and responses.

mod backup;
pub(crate) mod call_chain;
mod certificates;
mod core_api;
mod diagnostics;
mod events;
mod failover;
mod fleet;
mod list;
mod log;
mod metrics;
mod pool;
mod progress;
mod repair;
mod servers;
mod sql;
mod subscribe;
pub(crate) mod target;
mod timeouts;
mod transport;
mod upgrade;
mod users;
#[cfg(feature = "websocket")]
mod websocket;

use std::io;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HOST, RETRY_AFTER, USER_AGENT};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Either, Full, LengthLimitError, Limited};
use hyper::body::Incoming;
use rustls::pki_types::ServerName;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

pub use self::backup::BackupStream;
use self::call_chain::PeerCall;
use self::failover::Servers;
use self::pool::ConnectionPool;
pub use self::sql::SqlDumpStream;
pub use self::subscribe::Follow;
use self::transport::{CONNECT_TIMEOUT, Connector};
#[cfg(feature = "websocket")]
pub use self::websocket::{Message, WebSocket};
use crate::tls::client_config;
use crate::{Address, Error, Identity, Name, Secret, Server, ServerTrust};

/// The default timeout of a call. It restarts whenever a part of a body is sent or received.
pub const TIMEOUT_DEFAULT: Duration = Duration::from_secs(30);
/// The default timeout of calls that run the application's hooks: bootstrap, join, member removal and
/// configuration changes. For a join, a verification, a repair or a backup, it counts from the cluster's last
/// [progress](Client::progress).
pub const TIMEOUT_INIT: Duration = Duration::from_secs(600);
/// The `User-Agent` that marks a request as a notification. The receiver does not forward such a request.
pub const NOTIFICATION_USER_AGENT: &str = "microcluster-notifier";

/// The default of [`Client::response_limit`].
const RESPONSE_BYTES_MAX: usize = 64 << 20;
const ORDINARY_USER_AGENT: &str = concat!("microcluster-client/", env!("CARGO_PKG_VERSION"));

/// A running call. Boxed, so that only this crate compiles the HTTP library, not every program that awaits a call.
type Call<'a, T> = Pin<Box<dyn Future<Output = Result<T, Error>> + Send + 'a>>;

/// The body of a request: bytes, or a file that is read while it is sent.
type RequestBody = Either<Full<Bytes>, UnsyncBoxBody<Bytes, io::Error>>;

/// A response whose status and headers have arrived. The caller reads the body.
pub type RawResponse = Response<Incoming>;

/// A client for one daemon, or for several members with failover ([`Client::any`]). Cloning is cheap,
/// and clones share their connections.
///
/// ```no_run
/// use std::time::Duration;
///
/// use microcluster_client::{Client, Error};
///
/// # async fn example() -> Result<(), Error> {
/// let client = Client::unix("/var/lib/myapp/control.socket").timeout(Duration::from_secs(5));
/// println!("{}", client.status().await?.version);
/// // Query an application-defined route on another member.
/// let name = "n2".parse().unwrap();
/// let uptime: u64 = client.on_member(name).query(http::Method::GET, "/1.0/uptime", ()).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Client {
    shared: Arc<ConnectionPool>,
    /// For a client with several addresses.
    servers: Option<Arc<Servers>>,
    target: Option<Name>,
    notification: bool,
    peer_call: Option<PeerCall>,
    /// Set by [`Client::header`].
    headers: HeaderMap,
    /// Set by [`Client::renewed_bearer`].
    renewed_token: Option<watch::Receiver<Secret>>,
    /// Set by [`Client::timeout`]. `None` means `idle_timeout`, or [`TIMEOUT_INIT`] for calls that run hooks.
    timeout: Option<Duration>,
    idle_timeout: Duration,
    /// Set by [`Client::write_timeout`].
    write_timeout: Option<Duration>,
    /// Set by [`Client::tagged_text`].
    tags_text: bool,
    response_limit: usize,
}

impl Client {
    /// Creates a client for the local daemon's control socket. It connects on the first call.
    pub fn unix(path: impl Into<PathBuf>) -> Self {
        Client::new(ConnectionPool::new(Connector::unix(path.into()), "http://localhost".into()))
    }

    /// Creates a TLS client that presents `identity` and accepts only a server that matches `trust`. It
    /// connects on the first call.
    ///
    /// # Errors
    /// [`Error::Tls`] if the identity is invalid.
    pub fn tls(address: Address, identity: Option<&Identity>, trust: &ServerTrust) -> Result<Self, Error> {
        let server = Server::Tls(address);
        let config = client_config(identity, trust).map_err(|source| Error::Tls { server: server.clone(), source })?;
        Ok(Client::tls_with_config(address, config))
    }

    /// Creates a client with a custom TLS configuration, such as one from [`client_config`]. The
    /// configuration's ALPN protocols are overwritten.
    #[must_use]
    pub fn tls_with_config(address: Address, config: rustls::ClientConfig) -> Self {
        Client::tls_with_name(address, address.ip().into(), config)
    }

    /// Like [`Client::tls_with_config`], with a server name for the TLS handshake and the configuration's verifier.
    #[must_use]
    pub fn tls_with_name(address: Address, name: ServerName<'static>, config: rustls::ClientConfig) -> Self {
        let connector = Connector::tls(address.into(), name, config, CONNECT_TIMEOUT);
        Client::new(ConnectionPool::new(connector, format!("https://{address}")))
    }

    /// Marks this client's requests as notifications, which the receiver does not forward.
    #[must_use]
    pub fn notification(&self) -> Self {
        Client { notification: true, ..self.clone() }
    }

    /// Adds a header to every request, replacing any earlier header of that name.
    #[must_use]
    pub fn header(&self, name: HeaderName, value: HeaderValue) -> Self {
        let mut client = self.clone();
        client.headers.insert(name, value);
        client
    }

    /// Sets the maximum size of a response in bytes. The default is 64 MiB.
    #[must_use]
    pub fn response_limit(&self, bytes: usize) -> Self {
        Client { response_limit: bytes, ..self.clone() }
    }

    /// The address of the daemon.
    #[must_use]
    pub fn server(&self) -> &Server {
        self.current().server()
    }

    /// Sends `body` as JSON to `path`, which may include a query string, and returns the `metadata` of
    /// the response. Pass `()` to send no body.
    ///
    /// # Errors
    /// [`Error::Status`] if the daemon rejects the request; another [`Error`] if no valid response arrives.
    pub async fn query<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: impl Serialize,
    ) -> Result<T, Error> {
        let body = match serde_json::to_vec(&body) {
            Ok(json) if json == b"null" => Bytes::new(),
            Ok(json) => json.into(),
            Err(source) => return Err(Error::Request { path: path.into(), source: source.into() }),
        };
        let body = self.within_timeout(self.answer(method, path, body)).await?;
        self.metadata(path, &body)
    }

    /// Sends `body` unchanged to `path`, which may include a query string, and returns the response
    /// regardless of its status. The timeout applies until the response headers arrive.
    ///
    /// # Errors
    /// Fails if no response arrives.
    pub async fn query_raw(&self, method: Method, path: &str, body: impl Into<Bytes>) -> Result<RawResponse, Error> {
        self.within_timeout(self.send(method, path, body.into())).await
    }

    /// Proxies a request for any host to this daemon, with its headers, and returns the response
    /// regardless of its status. The timeout applies until the response headers arrive.
    ///
    /// # Errors
    /// Fails if no response arrives.
    pub async fn forward(&self, request: Request<Bytes>) -> Result<RawResponse, Error> {
        let (mut head, body) = request.into_parts();
        let path = head.uri.path_and_query().map_or("/", |path| path.as_str());
        let uri = self.uri_with_required_target(path)?.parse();
        head.uri = uri.map_err(|e: http::uri::InvalidUri| Error::Request { path: path.into(), source: e.into() })?;
        head.version = http::Version::default();
        head.extensions.clear();
        head.headers.remove(HOST);
        if self.notification {
            head.headers.insert(USER_AGENT, HeaderValue::from_static(NOTIFICATION_USER_AGENT));
        }
        self.within_timeout(self.exchange(Request::from_parts(head, body))).await
    }

    fn new(shared: Arc<ConnectionPool>) -> Self {
        Client {
            shared,
            servers: None,
            target: None,
            notification: false,
            headers: HeaderMap::new(),
            renewed_token: None,
            peer_call: None,
            timeout: None,
            idle_timeout: TIMEOUT_DEFAULT,
            write_timeout: None,
            tags_text: false,
            response_limit: RESPONSE_BYTES_MAX,
        }
    }

    /// The body of a successful response.
    fn answer<'a>(&'a self, method: Method, path: &'a str, body: Bytes) -> Call<'a, Bytes> {
        Box::pin(async move { self.content(self.send(method, path, body).await?).await })
    }

    /// Reads a response to its end. Fails unless its status is a success.
    async fn content(&self, response: RawResponse) -> Result<Bytes, Error> {
        let (head, body) = response.into_parts();
        let body = self.read(body).await?;
        if head.status.is_success() { Ok(body) } else { Err(rejection(head.status, &head.headers, &body)) }
    }

    fn send<'a>(&'a self, method: Method, path: &str, body: Bytes) -> Call<'a, RawResponse> {
        let agent = if self.notification { NOTIFICATION_USER_AGENT } else { ORDINARY_USER_AGENT };
        let mut request = Request::builder()
            .method(method)
            .header(USER_AGENT, HeaderValue::from_static(agent))
            .header(ACCEPT, HeaderValue::from_static("application/json"));
        if !body.is_empty() {
            request = request.header(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        }
        let invalid = |e: http::Error| Error::Request { path: path.into(), source: e.into() };
        match self.uri(path).and_then(|uri| request.uri(uri).body(body).map_err(invalid)) {
            Ok(request) => self.exchange(request),
            Err(error) => Box::pin(std::future::ready(Err(error))),
        }
    }

    fn exchange(&self, mut request: Request<Bytes>) -> Call<'_, RawResponse> {
        self.put_headers(request.headers_mut());
        Box::pin(async move {
            self.extend_chain(&mut request)?;
            match &self.servers {
                Some(servers) => self.ask_each(servers, request).await,
                None => self.shared.request(request.map(timeouts::request_body)).await,
            }
        })
    }

    fn put_headers(&self, headers: &mut HeaderMap) {
        for (name, value) in &self.headers {
            headers.insert(name, value.clone());
        }
        if let Some(token) = &self.renewed_token {
            headers.insert(AUTHORIZATION, users::authorization(&token.borrow()));
        }
    }

    async fn read(&self, body: Incoming) -> Result<Bytes, Error> {
        let server = || self.server().clone();
        let body = body.map_frame(|frame| {
            timeouts::note_progress();
            frame
        });
        match Limited::new(body, self.response_limit).collect().await {
            Ok(body) => Ok(body.to_bytes()),
            Err(e) if e.is::<LengthLimitError>() => {
                Err(Error::TooLarge { server: server(), limit: self.response_limit })
            }
            Err(source) => Err(Error::Interrupted { server: server(), source }),
        }
    }

    fn metadata<T: DeserializeOwned>(&self, path: &str, body: &[u8]) -> Result<T, Error> {
        // The Go daemon responds to some requests with an empty body.
        let body = if body.is_empty() { br#"{"metadata":{}}"# } else { body };
        let metadata = serde_json::from_slice::<Success<T>>(body).map(|success| success.metadata).or_else(|error| {
            // A response without content is an empty object, and serde takes only `null` for `()`. `from_str` would
            // compile a second parser for each type.
            if has_empty_metadata(body) { serde_json::from_slice(b"null").or(Err(error)) } else { Err(error) }
        });
        metadata.map_err(|source| Error::Body { server: self.server().clone(), path: path.into(), source })
    }
}

/// The envelope of a successful response.
#[derive(Deserialize)]
struct Success<T> {
    metadata: T,
}

fn has_empty_metadata(body: &[u8]) -> bool {
    serde_json::from_slice::<Success<serde_json::Map<_, _>>>(body).is_ok_and(|success| success.metadata.is_empty())
}

/// Converts an error response. If the body has no message, the error names the HTTP status.
fn rejection(status: http::StatusCode, headers: &HeaderMap, body: &[u8]) -> Error {
    #[derive(Deserialize)]
    struct Failure {
        error: String,
    }
    let message = match serde_json::from_slice::<Failure>(body) {
        Ok(failure) if !failure.error.is_empty() => failure.error,
        _ => format!("the daemon responded with {status}"),
    };
    let retry_after =
        headers.get(RETRY_AFTER).and_then(|value| value.to_str().ok()?.parse().ok()).map(Duration::from_secs);
    Error::Status { code: status.as_u16(), message, retry_after }
}
