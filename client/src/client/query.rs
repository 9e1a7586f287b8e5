//! Calls to any route, such as an application's own.

use bytes::Bytes;
use http::header::{HOST, USER_AGENT};
use http::{HeaderValue, Method, Request};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Client, NOTIFICATION_USER_AGENT, RawResponse};
use crate::Error;

/// # Calling an application's routes
impl Client {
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
        let body = json_body(path, &body)?;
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
        let uri = self.uri(path)?.parse();
        head.uri = uri.map_err(|e: http::uri::InvalidUri| Error::Request { path: path.into(), source: e.into() })?;
        head.version = http::Version::default();
        head.extensions.clear();
        head.headers.remove(HOST);
        if self.notification {
            head.headers.insert(USER_AGENT, HeaderValue::from_static(NOTIFICATION_USER_AGENT));
        }
        self.within_timeout(self.exchange(Request::from_parts(head, body))).await
    }
}

/// `()` is no body.
pub(super) fn json_body(path: &str, body: &impl Serialize) -> Result<Bytes, Error> {
    match serde_json::to_vec(body) {
        Ok(json) if json == b"null" => Ok(Bytes::new()),
        Ok(json) => Ok(json.into()),
        Err(source) => Err(Error::Request { path: path.into(), source: source.into() }),
    }
}
