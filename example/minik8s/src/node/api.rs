//! The node's HTTP client for the API server, with failover between members.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use http_body_util::{BodyExt as _, Full, Limited};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use microcluster::axum::body::Bytes;
use microcluster::axum::http::{Method, Request};
use microcluster::client::Address;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::kinds::Metadata;

/// How long a member may take to respond.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The largest response.
const RESPONSE_MAX: usize = 64 << 20;

/// Members of the cluster, one of which the node uses.
pub(crate) struct Api {
    client: Client<HttpConnector, Full<Bytes>>,
    servers: Vec<Address>,
    current: AtomicUsize,
}

/// An object as the routes show it.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Form<S, T> {
    pub metadata: Metadata,
    pub spec: S,
    pub status: T,
}

/// Why a request has failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ApiError {
    /// The server has rejected the request.
    #[error("{path}: {message}")]
    Refused { path: String, code: u16, message: String },
    /// No member has responded.
    #[error("{server} did not respond: {reason}")]
    Silent { server: Address, reason: String },
}

impl Api {
    pub fn new(servers: Vec<Address>) -> Api {
        Api { client: Client::builder(TokioExecutor::new()).build_http(), servers, current: AtomicUsize::new(0) }
    }

    /// Reads the object or the list at a path.
    pub async fn read<T: DeserializeOwned>(&self, path: &str) -> Result<T, ApiError> {
        let data = match self.send(Method::GET, path, Value::Null).await?["data"].take() {
            // The server may give it as a text with JSON in it.
            Value::String(text) => serde_json::from_str(&text),
            data => serde_json::from_value(data),
        };
        data.map_err(|error| ApiError::Refused { path: path.into(), code: 200, message: error.to_string() })
    }

    /// Sends a request to the member that last responded, and falls back to the others.
    pub async fn send(&self, method: Method, path: &str, body: Value) -> Result<Value, ApiError> {
        let mut last = None;
        for _ in &self.servers {
            let current = self.current.load(Ordering::Relaxed);
            let server = self.servers[current % self.servers.len()];
            let outcome = tokio::time::timeout(TIMEOUT, self.ask(server, &method, path, &body)).await;
            let reason = match outcome {
                // Without a leader, another member may know one.
                Ok(Ok((503, answer))) => answer["error"].to_string(),
                Ok(Ok((200..=299, answer))) => return Ok(answer),
                Ok(Ok((code, answer))) => {
                    let message = answer["error"].as_str().unwrap_or_default().into();
                    return Err(ApiError::Refused { path: path.into(), code, message });
                }
                Ok(Err(error)) => error.to_string(),
                Err(_) => format!("timed out after {TIMEOUT:?}"),
            };
            last = Some(ApiError::Silent { server, reason });
            self.current.store(current.wrapping_add(1), Ordering::Relaxed);
        }
        Err(last.unwrap_or(ApiError::Refused { path: path.into(), code: 0, message: "there are no servers".into() }))
    }

    async fn ask(
        &self,
        server: Address,
        method: &Method,
        path: &str,
        body: &Value,
    ) -> Result<(u16, Value), Box<dyn std::error::Error + Send + Sync>> {
        let body = if body.is_null() { Bytes::new() } else { serde_json::to_vec(body)?.into() };
        let request = Request::builder().method(method).uri(format!("http://{server}{path}")).body(Full::new(body))?;
        let response = self.client.request(request).await?;
        let code = response.status().as_u16();
        let text = Limited::new(response.into_body(), RESPONSE_MAX).collect().await?.to_bytes();
        Ok((code, if text.is_empty() { Value::Null } else { serde_json::from_slice(&text)? }))
    }
}
