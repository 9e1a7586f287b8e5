//! Sends requests to the host's API server, within limits, and logs when they start and stop failing.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use microcluster::axum::body::Bytes;
use microcluster::axum::http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE};
use microcluster::axum::http::{Method, Request, StatusCode};
use parking_lot::RwLock;
use serde_json::{Value, json};
use tokio::sync::Semaphore;

use super::credentials::{Connection, Source};
use crate::wire::object::text;

/// The time for a request, including its wait for a slot.
const TIMEOUT: Duration = Duration::from_secs(10);
const RESPONSE_BYTES_MAX: usize = 4 << 20;
/// The most concurrent requests for one purpose.
const REQUESTS_MAX: usize = 64;

/// Each purpose has its own slots, so that unauthenticated clients cannot delay the authorization of others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    Authentication,
    Token,
    Access,
    Namespace,
}

#[derive(Debug)]
pub(super) struct Client {
    source: Source,
    connection: RwLock<Arc<Connection>>,
    is_source_failing: AtomicBool,
    /// By purpose.
    lanes: [Lane; 4],
}

#[derive(Debug)]
struct Lane {
    slots: Semaphore,
    is_failing: AtomicBool,
}

impl Client {
    pub fn new(source: Source, connection: Arc<Connection>) -> Client {
        let lanes = std::array::from_fn(|_| Lane { slots: Semaphore::new(REQUESTS_MAX), is_failing: false.into() });
        Client { source, connection: connection.into(), is_source_failing: false.into(), lanes }
    }

    pub fn server(&self) -> String {
        self.connection.read().server().to_owned()
    }

    /// Reads the credentials again, and keeps the current ones if that fails.
    pub async fn reload(&self) {
        let (source, known) = (self.source.clone(), self.connection.read().clone());
        let loaded = tokio::task::spawn_blocking(move || source.connect(Some(known))).await;
        let loaded = loaded.unwrap_or_else(|error| Err(error.to_string()));
        let was_failing = self.is_source_failing.swap(loaded.is_err(), Ordering::Relaxed);
        match loaded {
            Ok(connection) => *self.connection.write() = connection,
            Err(_) if was_failing => {}
            Err(error) => tracing::warn!(error, "keeping the current credentials for the host cluster"),
        }
    }

    /// An object; `None` if it does not exist.
    pub async fn get(&self, purpose: Purpose, path: &str) -> Result<Option<Value>, String> {
        self.call(purpose, Method::GET, path, Bytes::new()).await
    }

    /// Creates a `TokenReview` or a `SubjectAccessReview`, and returns its status.
    pub async fn review(&self, purpose: Purpose, spec: Value) -> Result<Value, String> {
        let (version, kind) = match purpose {
            Purpose::Token => ("authentication.k8s.io/v1", "TokenReview"),
            _ => ("authorization.k8s.io/v1", "SubjectAccessReview"),
        };
        let path = format!("/apis/{version}/{}s", kind.to_lowercase());
        let body = json!({"apiVersion": version, "kind": kind, "spec": spec}).to_string();
        let review = self.call(purpose, Method::POST, &path, body.into()).await?;
        Ok(review.unwrap_or_default()["status"].clone())
    }

    async fn call(&self, purpose: Purpose, method: Method, path: &str, body: Bytes) -> Result<Option<Value>, String> {
        let (lane, connection) = (&self.lanes[purpose as usize], self.connection.read().clone());
        let sent = tokio::time::timeout(TIMEOUT, async {
            let _slot = lane.slots.acquire().await;
            send(&connection, method, path, body).await
        });
        let late = |_| Err(format!("the host cluster did not respond within {} s", TIMEOUT.as_secs()));
        let result = Box::pin(sent).await.unwrap_or_else(late);
        match (&result, lane.is_failing.swap(result.is_err(), Ordering::Relaxed)) {
            (Err(error), false) => {
                tracing::warn!(path, error, "a request to the host cluster failed; requests that need it are rejected");
            }
            (Ok(_), true) => tracing::info!(path, "requests to the host cluster succeed again"),
            _ => {}
        }
        result
    }
}

async fn send(connection: &Connection, method: Method, path: &str, body: Bytes) -> Result<Option<Value>, String> {
    let mut request = Request::builder().method(&method).uri(format!("{}{path}", connection.server()));
    request = request.header(ACCEPT, "application/json").header(CONTENT_TYPE, "application/json");
    if let Some(authorization) = &connection.authorization {
        request = request.header(AUTHORIZATION, authorization);
    }
    let request = request.body(body).map_err(|error| error.to_string())?;
    let response = connection.web.send(request, RESPONSE_BYTES_MAX).await;
    let response = response.map_err(|error| format!("the host cluster is unreachable: {error}"))?;
    let (status, object) = (response.status(), serde_json::from_slice::<Value>(response.body()).unwrap_or_default());
    let advice = match status {
        _ if status.is_success() && object.is_object() => return Ok(Some(object)),
        StatusCode::NOT_FOUND if method == Method::GET && object["kind"] == "Status" => return Ok(None),
        StatusCode::UNAUTHORIZED => "; renew this server's credentials for the host",
        StatusCode::FORBIDDEN => "; apply the role bindings that `microctl apiservice` prints",
        _ => "",
    };
    let message = if object.is_object() { text(&object, "/message") } else { "the body is not a JSON object" };
    Err(format!("the host cluster responded with {status}: {message:.500}{advice}"))
}
