//! Sends requests to the host's API server, with limits and retries, and logs when they start and stop failing.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use microcluster::axum::body::Bytes;
use microcluster::axum::http::header::{ACCEPT, CONTENT_TYPE, RETRY_AFTER};
use microcluster::axum::http::{Method, Request, StatusCode};
use microcluster::client::Backoff;
use parking_lot::RwLock;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout_at};

use super::credentials::{Connection, HostConfigSource};
use crate::wire::fair_queue::{ClientId, FairQueue};
use crate::wire::limits::current_user;
use crate::wire::object::text;

/// The time for a request, including its wait for a slot and its retries.
const TIMEOUT: Duration = Duration::from_secs(10);
/// As many as Kubernetes makes for a review, over about the same four seconds.
const ATTEMPTS_MAX: u32 = 5;
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_millis(1700));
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
    source: HostConfigSource,
    connection: RwLock<Arc<Connection>>,
    is_source_failing: AtomicBool,
    /// By purpose.
    lanes: [Lane; 4],
}

#[derive(Debug)]
struct Lane {
    slots: FairQueue,
    is_failing: AtomicBool,
}

/// Why one attempt has failed.
struct Failure {
    message: String,
    /// The host has sent no complete response.
    is_unreachable: bool,
    /// The shortest wait before a retry; `None` if a retry would not help.
    retry_after: Option<Duration>,
}

impl Client {
    pub fn new(source: HostConfigSource, connection: Arc<Connection>) -> Client {
        let lanes = std::array::from_fn(|_| Lane { slots: FairQueue::new(REQUESTS_MAX), is_failing: false.into() });
        Client { source, connection: connection.into(), is_source_failing: false.into(), lanes }
    }

    pub fn connection(&self) -> Arc<Connection> {
        self.connection.read().clone()
    }

    /// Reads the credentials again, and keeps the current ones if that fails.
    pub async fn reload(&self) -> Result<(), String> {
        let (source, known) = (self.source.clone(), self.connection.read().clone());
        let loaded = tokio::task::spawn_blocking(move || source.connect(Some(known))).await;
        let loaded = loaded.unwrap_or_else(|error| Err(error.to_string()));
        let was_failing = self.is_source_failing.swap(loaded.is_err(), Ordering::Relaxed);
        if let Err(error) = &loaded
            && !was_failing
        {
            tracing::warn!(error, "keeping the current credentials for the host cluster");
        }
        *self.connection.write() = loaded?;
        Ok(())
    }

    /// An object; `None` if it does not exist.
    pub async fn get(&self, purpose: Purpose, path: &str) -> Result<Option<Value>, String> {
        self.call(purpose, current_user(), Method::GET, path, Bytes::new()).await
    }

    /// Creates a `TokenReview` or a `SubjectAccessReview`, and returns its status.
    pub async fn review(&self, purpose: Purpose, spec: Value) -> Result<Value, String> {
        let (version, kind) = match purpose {
            Purpose::Token => ("authentication.k8s.io/v1", "TokenReview"),
            _ => ("authorization.k8s.io/v1", "SubjectAccessReview"),
        };
        let path = format!("/apis/{version}/{}s", kind.to_lowercase());
        let client = ClientId::of((text(&spec, "/user"), text(&spec, "/token")));
        let body = json!({"apiVersion": version, "kind": kind, "spec": spec}).to_string();
        let review = self.call(purpose, client, Method::POST, &path, body.into()).await?;
        Ok(review.unwrap_or_default()["status"].clone())
    }

    async fn call(
        &self,
        purpose: Purpose,
        client: ClientId,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> Result<Option<Value>, String> {
        let (lane, deadline) = (&self.lanes[purpose as usize], Instant::now() + TIMEOUT);
        let sent = timeout_at(deadline, async {
            let _slot = lane.slots.take(client).await;
            let mut backoff = BACKOFF;
            // The authentication settings are polled anyway.
            let mut retries = if purpose == Purpose::Authentication { 0 } else { ATTEMPTS_MAX - 1 };
            loop {
                let failure = match send(&self.connection(), &method, path, body.clone()).await {
                    Ok(object) => return Ok(object),
                    Err(failure) => failure,
                };
                // During an outage, clients get their error without delay.
                let is_outage = failure.is_unreachable && lane.is_failing.load(Ordering::Relaxed);
                match failure.retry_after.map(|wait| wait.max(backoff.next_delay())) {
                    Some(wait) if retries > 0 && !is_outage && wait < deadline - Instant::now() => sleep(wait).await,
                    _ => return Err(failure.message),
                }
                retries -= 1;
            }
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

async fn send(connection: &Connection, method: &Method, path: &str, body: Bytes) -> Result<Option<Value>, Failure> {
    let request = Request::builder().method(method).uri(path);
    let request = request.header(ACCEPT, "application/json").header(CONTENT_TYPE, "application/json").body(body);
    let request = request.and_then(|request| connection.prepare(request));
    let request = request.map_err(|e| Failure { message: e.to_string(), is_unreachable: false, retry_after: None })?;
    let response = connection.web.send(request, RESPONSE_BYTES_MAX).await.map_err(|error| Failure {
        message: format!("the host cluster is unreachable: {error}"),
        is_unreachable: true,
        retry_after: Some(Duration::ZERO),
    })?;
    let (status, object) = (response.status(), serde_json::from_slice::<Value>(response.body()).unwrap_or_default());
    let advice = match status {
        _ if status.is_success() && object.is_object() => return Ok(Some(object)),
        StatusCode::NOT_FOUND if method == Method::GET && object["kind"] == "Status" => return Ok(None),
        StatusCode::UNAUTHORIZED => "; renew this server's credentials for the host",
        StatusCode::FORBIDDEN => "; apply the role bindings that `microctl apiservice` prints",
        _ => "",
    };
    let message = if object.is_object() { text(&object, "/message") } else { "the body is not a JSON object" };
    let seconds = response.headers().get(RETRY_AFTER).and_then(|value| value.to_str().ok()?.parse().ok());
    let is_transient = status == StatusCode::TOO_MANY_REQUESTS || status.is_server_error();
    Err(Failure {
        message: format!("the host cluster responded with {status}: {message:.500}{advice}"),
        is_unreachable: false,
        retry_after: seconds.or(is_transient.then_some(0)).map(Duration::from_secs),
    })
}
