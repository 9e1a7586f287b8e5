//! A plain HTTP client for other services.

use std::time::Duration;

use http_body_util::{BodyExt as _, Full, Limited};
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use microcluster::axum::body::Bytes;
use microcluster::axum::http::{Method, Request, Uri};
use microcluster::{Error, Result};

const TIMEOUT: Duration = Duration::from_secs(10);
const RESPONSE_BYTES_MAX: usize = 16 << 20;

/// Sends a request, and returns the status and the text of its response.
pub(crate) async fn send(method: Method, address: &Uri, body: String) -> Result<(u16, String)> {
    let failed = || Error::unavailable(format!("{address} did not respond"));
    let exchange = async {
        let mut request = Request::new(Full::new(Bytes::from(body)));
        *request.method_mut() = method;
        *request.uri_mut() = address.clone();
        let client = Client::builder(TokioExecutor::new()).build_http();
        let response = client.request(request).await.map_err(|error| failed().caused_by(error))?;
        let status = response.status().as_u16();
        let body = Limited::new(response.into_body(), RESPONSE_BYTES_MAX).collect().await;
        let body = body.map_err(|error| failed().caused_by(error))?.to_bytes();
        Ok((status, String::from_utf8_lossy(&body).into_owned()))
    };
    let late = |_| Err(Error::timeout(format!("{address} did not respond within {} s", TIMEOUT.as_secs())));
    tokio::time::timeout(TIMEOUT, exchange).await.unwrap_or_else(late)
}
