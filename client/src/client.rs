//! The HTTP client: requests, timeouts and responses.

// Rustdoc lists methods in the order of these modules, then those of this file. Blank lines keep rustfmt from sorting.
mod connect;
mod failover;
mod query;

mod once;

mod list;
mod subscribe;
#[cfg(feature = "websocket")]
mod websocket;

pub(crate) mod target;
mod timeouts;

pub(crate) mod call_chain;
mod core_api;
mod sql;
mod users;

mod backup;
mod certificates;
mod daemon;
mod fleet;

mod diagnostics;
mod events;
#[cfg(feature = "worker")]
pub(crate) mod known_cluster;
mod operation_progress;
mod pool;
mod progress;
mod transport;

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, RETRY_AFTER, USER_AGENT};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Either, Full, LengthLimitError, Limited};
use hyper::body::Incoming;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::sync::watch;

use self::call_chain::PeerCall;
use self::failover::Servers;
use self::pool::ConnectionPool;
use crate::{Error, Name, Outcome, Secret};

pub use self::backup::BackupStream;
pub use self::once::{OnceRequest, OnceResponse};
pub use self::sql::SqlDumpStream;
pub use self::sql::row_stream::{SqlResponse, SqlRowStream};
pub use self::subscribe::Follow;
#[cfg(feature = "websocket")]
pub use self::websocket::{Message, WebSocket};

/// The default timeout of a call. It restarts whenever a part of a body is sent or received.
pub const TIMEOUT_DEFAULT: Duration = Duration::from_secs(30);
/// The default timeout of calls that run the application's hooks: bootstrap, join, member removal and
/// configuration changes. For a join, a verification, a repair or a backup, it counts from the cluster's last
/// [progress](Client::progress).
pub const TIMEOUT_INIT: Duration = Duration::from_mins(10);
/// The `User-Agent` that marks a request as a notification. The receiver does not forward such a request.
pub const NOTIFICATION_USER_AGENT: &str = "microcluster-notifier";
/// The header of a 404 that has the path for which the daemon has no route.
pub const UNKNOWN_ROUTE: HeaderName = HeaderName::from_static("microcluster-unknown-route");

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
/// The methods are grouped by topic. Start with [connecting](#connecting) and
/// [calling an application's routes](#calling-an-applications-routes). Every call fails with [`Error::Status`] if the
/// daemon rejects it, and with another [`Error`] if no valid response arrives.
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
    response_limit: usize,
}

impl Client {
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
        if head.status.is_success() {
            return Ok(body);
        }
        Err(status_error(head.status, &head.headers, &body, self.headers.contains_key(crate::key_headers::KEY)))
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

/// Converts the error response to a GET, which has no idempotency key.
fn rejection(status: http::StatusCode, headers: &HeaderMap, body: &[u8]) -> Error {
    status_error(status, headers, body, false)
}

/// Converts an error response. If the body has no message, the error names the HTTP status.
fn status_error(status: http::StatusCode, headers: &HeaderMap, body: &[u8], is_keyed: bool) -> Error {
    #[derive(Deserialize)]
    struct Failure {
        error: String,
        error_code: Option<serde::de::IgnoredAny>,
    }
    let failure = serde_json::from_slice::<Failure>(body).ok();
    let has_envelope = failure.as_ref().is_some_and(|failure| failure.error_code.is_some());
    let mut message = match (headers.get(UNKNOWN_ROUTE).and_then(|path| path.to_str().ok()), failure) {
        (Some(path), _) => format!("no route matches {path}"),
        (_, Some(failure)) if !failure.error.is_empty() => failure.error,
        _ => format!("the daemon responded with {status}"),
    };
    let is_from_proxy = status == http::StatusCode::BAD_GATEWAY && !has_envelope;
    if is_from_proxy {
        message.push_str("; a proxy may have lost the response, so the outcome of the request is unknown");
    }
    // A handler's own error counts as final only where a retry loop with a key would otherwise never end.
    let invites_repetition = is_keyed && matches!(status.as_u16(), 408 | 429 | 502..=504);
    let outcome = Outcome::of(status, headers).filter(|outcome| *outcome != Outcome::Finished || invites_repetition);
    let retry_after =
        headers.get(RETRY_AFTER).and_then(|value| value.to_str().ok()?.parse().ok()).map(Duration::from_secs);
    Error::Status { code: status.as_u16(), message, retry_after, outcome, is_from_proxy }
}

/// # Request options
impl Client {
    /// Adds a header to every request, replacing any earlier header of that name.
    #[must_use]
    pub fn header(&self, name: HeaderName, value: HeaderValue) -> Self {
        let mut client = self.clone();
        client.headers.insert(name, value);
        client
    }

    /// Marks this client's requests as notifications, which the receiver does not forward.
    #[must_use]
    pub fn notification(&self) -> Self {
        Client { notification: true, ..self.clone() }
    }

    /// Sets the maximum size of a response in bytes. The default is 64 MiB.
    #[must_use]
    pub fn response_limit(&self, bytes: usize) -> Self {
        Client { response_limit: bytes, ..self.clone() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key_headers::OUTCOME;

    fn error(status: u16, header: Option<(HeaderName, &str)>, message: &str) -> Error {
        let headers: HeaderMap = header.into_iter().map(|(name, value)| (name, value.parse().unwrap())).collect();
        let body = serde_json::json!({ "error": message, "error_code": status }).to_string();
        status_error(status.try_into().unwrap(), &headers, body.as_bytes(), true)
    }

    #[test]
    fn an_error_has_the_outcome_of_its_header() {
        for (status, header, outcome, is_unknown) in [
            (500, (OUTCOME, "interrupted"), Outcome::Interrupted, true),
            (410, (OUTCOME, "finished-without-body"), Outcome::FinishedWithoutBody, true),
            (409, (OUTCOME, "undone"), Outcome::Undone, false),
            (500, (OUTCOME, "possibly-undone"), Outcome::PossiblyUndone, true),
            (504, (OUTCOME, "finished"), Outcome::Finished, true),
            (429, (OUTCOME, "finished"), Outcome::Finished, false),
            (409, (OUTCOME, "from-a-later-version"), Outcome::Unknown, true),
        ] {
            let error = error(status, Some(header), "no");
            assert_eq!((error.code(), error.outcome()), (Some(status), Some(outcome)));
            assert_eq!((error.is_final(), error.outcome_unknown()), (true, is_unknown), "{error}");
        }
    }

    #[test]
    fn a_handlers_error_is_final_only_where_a_keyed_loop_would_repeat_it() {
        let headers = HeaderMap::from_iter([(OUTCOME, Outcome::Finished.into())]);
        for (status, is_keyed) in (400..600).flat_map(|status| [(status, false), (status, true)]) {
            let body = br#"{"error": "busy", "error_code": 1}"#;
            let error = status_error(status.try_into().unwrap(), &headers, body, is_keyed);
            let is_final = is_keyed && [408, 429, 502, 503, 504].contains(&status);
            assert_eq!((error.to_string().as_str(), error.is_final()), ("busy", is_final), "{status}");
        }
    }

    /// Released clients and daemons compare these texts.
    #[test]
    fn the_texts_that_other_versions_compare_never_change() {
        assert_eq!(crate::NOT_INITIALIZED, "Database is not yet initialized");
    }

    #[test]
    fn a_message_stays_unchanged_and_decides_nothing() {
        assert_eq!(error(500, Some((OUTCOME, "interrupted")), "no").to_string(), "no");
        let from_proxy = rejection(http::StatusCode::BAD_GATEWAY, &HeaderMap::new(), b"<html>");
        assert!(from_proxy.outcome_unknown(), "{from_proxy}");
        for text in [from_proxy.to_string().as_str(), "no (final outcome: interrupted)"] {
            let quoted = error(502, None, text);
            assert_eq!(
                (quoted.to_string().as_str(), quoted.is_final(), quoted.outcome_unknown()),
                (text, false, false)
            );
        }
    }
}
