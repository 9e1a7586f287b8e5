//! The response type of an application's handlers.

use std::path::Path;

use axum::body::Body;
use axum::response::IntoResponse;
use bytes::Bytes;
use futures_util::{Stream, TryStreamExt};
use http::header::CONTENT_TYPE;
use http::{HeaderValue, StatusCode};
use microcluster_client::Empty;
use serde::Serialize;
use tokio_util::io::ReaderStream;

use crate::api::{ENDLESS, ServedFile, enveloped};
use crate::error::{Error, Result};

/// A handler's response: JSON in the envelope, a stream, a file, or any axum response. A handler can also return
/// [`crate::Json`], which is wrapped in the envelope, or an axum type, which is not.
///
/// ```
/// use microcluster::axum::http::StatusCode;
/// use microcluster::{Path, Response, Result, State};
///
/// async fn report_show(state: State, Path(name): Path<String>) -> Result<Response> {
///     match name.as_str() {
///         "none" => Ok(Response::empty().status(StatusCode::ACCEPTED)),
///         "text" => Ok(Response::raw("as it is\n")),
///         _ => Response::file("text/plain", state.state_dir().join("report.txt")).await,
///     }
/// }
/// ```
///
/// From version 1.6 of the `http` crate on, a header value that is given as a string must be ASCII, or the response
/// becomes a 500. Build other values with `HeaderValue::from_bytes`.
#[derive(Debug)]
pub struct Response(axum::response::Response);

impl Response {
    /// Returns a successful response with an empty envelope.
    #[must_use]
    pub fn empty() -> Response {
        Response(enveloped(Empty {}))
    }

    /// Returns a successful response with `metadata` in the envelope.
    #[must_use]
    pub fn json(metadata: impl Serialize) -> Response {
        Response(enveloped(metadata))
    }

    /// Returns an axum response as is, without the envelope.
    #[must_use]
    pub fn raw(response: impl IntoResponse) -> Response {
        Response(response.into_response())
    }

    /// Streams bytes, without the envelope. An error aborts the response, so the client can tell that it is incomplete.
    ///
    /// HTTP/1.0 cannot mark an aborted response, so the daemon then resets the TCP connection. The control socket has
    /// no such reset, so use HTTP/1.1 there.
    #[must_use]
    pub fn stream<S, E>(content_type: &'static str, stream: S) -> Response
    where
        S: Stream<Item = std::result::Result<Bytes, E>> + Send + 'static,
        E: Into<Box<dyn std::error::Error + Send + Sync>> + 'static,
    {
        let mut response = Body::from_stream(stream.map_err(Into::into)).into_response();
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
        Response(response)
    }

    /// Streams bytes indefinitely, for example for a watch. This is like [`Response::stream`], except that on shutdown
    /// the daemon immediately closes the stream between two chunks, and the response looks complete to the client. Each
    /// chunk must therefore be valid as the last one, such as a whole line. Server-sent events from axum's `Sse` are
    /// closed in the same way.
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// use microcluster::Response;
    /// use microcluster::axum::body::Bytes;
    ///
    /// async fn ticks() -> Response {
    ///     let ticks = futures_util::stream::unfold(0, |count| async move {
    ///         tokio::time::sleep(Duration::from_secs(1)).await;
    ///         Some((Ok::<_, std::io::Error>(Bytes::from(format!("{count}\n"))), count + 1))
    ///     });
    ///     Response::endless("text/plain", ticks)
    /// }
    /// ```
    ///
    /// The daemon aborts the stream instead if a mounted router compresses it, or if it is both compressed and
    /// forwarded.
    #[must_use]
    pub fn endless<S, E>(content_type: &'static str, stream: S) -> Response
    where
        S: Stream<Item = std::result::Result<Bytes, E>> + Send + 'static,
        E: Into<Box<dyn std::error::Error + Send + Sync>> + 'static,
    {
        let Response(mut response) = Response::stream(content_type, stream);
        response.headers_mut().insert(ENDLESS, HeaderValue::from_static("true"));
        Response(response)
    }

    /// Streams the contents of a file, without the envelope. The response has the length and an `ETag`, and a client
    /// can resume it with `Range`. An empty file, a pipe, or a file in `/proc` or `/sys` has none of these.
    ///
    /// # Errors
    /// 404 if the file does not exist, 500 if it cannot be opened. A later read error aborts the response.
    pub async fn file(content_type: &'static str, path: impl AsRef<Path>) -> Result<Response> {
        let failed = |e: std::io::Error| match e.kind() {
            std::io::ErrorKind::NotFound => Error::not_found("there is no such file").caused_by(e),
            _ => Error::internal("cannot open the file; see the daemon's log for details").caused_by(e),
        };
        let file = tokio::fs::File::open(path.as_ref()).await.map_err(failed)?;
        let metadata = file.metadata().await.map_err(failed)?;
        if !ServedFile::has_length(&metadata) {
            return Ok(Response::stream(content_type, ReaderStream::new(file)));
        }
        Ok(Response::raw(([(CONTENT_TYPE, content_type)], ServedFile::respond(file.into_std().await, &metadata))))
    }

    /// Sets the HTTP status. From 400 on, the envelope is an error envelope, as for [`Json`](crate::Json).
    #[must_use]
    pub fn status(mut self, status: StatusCode) -> Response {
        *self.0.status_mut() = status;
        self
    }
}

impl IntoResponse for Response {
    fn into_response(self) -> axum::response::Response {
        self.0
    }
}

impl From<axum::response::Response> for Response {
    fn from(response: axum::response::Response) -> Self {
        Response(response)
    }
}
