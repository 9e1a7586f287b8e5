//! Calls webhooks with JSON over HTTPS, and limits their duration, response size and concurrency.
//!
//! Without `caBundle`, the system's CAs are trusted. Within the timeout, a member repeats a call up to ten times after
//! a 429 or 5xx with `Retry-After`, or after a 307 or 308 to an HTTPS address.

use std::error::Error;
use std::sync::OnceLock;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use microcluster::axum::body::{Body, Bytes, to_bytes};
use microcluster::axum::http::header::{ACCEPT, CONTENT_TYPE, LOCATION, RETRY_AFTER};
use microcluster::axum::http::{HeaderMap, Request, StatusCode, Uri};
use microcluster::client::pem;
use microcluster::{FairShare, Web};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use serde_json::Value;

use crate::wire::fair_queue::FairQueue;
use crate::wire::limits::{current_user, without_place};
use crate::wire::object::text;
use crate::wire::offload;
use crate::{Cause, FieldError};

/// The most calls of one webhook at the same time. Requests that wait for a webhook have no other limit.
const CALLS_MAX: usize = 200;
const RESPONSE_BYTES_MAX: usize = 32 << 20;
/// The most retries and redirects of one call.
const REPETITIONS_MAX: usize = 10;

/// The server of a webhook, as a `clientConfig` names it.
#[derive(Debug)]
pub(crate) struct Endpoint {
    url: Result<Uri, FieldError>,
    /// The certificates to trust, in PEM and Base64. Empty for those of the system.
    bundle: String,
    client: OnceLock<Result<Web, String>>,
    calls: FairShare,
    connections: FairQueue,
}

/// Why a call has no result.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CallError {
    #[error("too many requests are already waiting for this webhook; try again")]
    Busy,
    #[error("{0}")]
    Failed(String),
}

/// How a webhook asks for the request again.
#[derive(Debug, PartialEq, Eq)]
enum Repetition {
    After(Duration),
    At(String),
}

impl Endpoint {
    pub fn new(config: &Value) -> Endpoint {
        let bundle = text(config, "/caBundle").to_owned();
        let (calls, connections) = (FairShare::new(CALLS_MAX), FairQueue::new(CALLS_MAX));
        Endpoint { url: url(config), bundle, client: OnceLock::new(), calls, connections }
    }

    /// Sends at most `count` calls at a time.
    pub fn with_connections(self, count: usize) -> Endpoint {
        Endpoint { connections: FairQueue::new(count), ..self }
    }

    /// What is wrong with the `clientConfig`. Other programs often fill in the certificates later, so any will do.
    pub fn error(&self) -> Option<FieldError> {
        self.url.as_ref().err().cloned().map(|error| error.within("clientConfig"))
    }

    /// Whether the `caBundle` is missing or contains a certificate.
    pub fn has_usable_bundle(&self) -> bool {
        certificates(&self.bundle).is_ok()
    }

    /// Posts a review, and returns the response.
    pub async fn call(&self, review: &Value, timeout: Duration) -> Result<Value, CallError> {
        let url = self.url.as_ref().map_err(|error| CallError::Failed(format!("clientConfig.{error}")))?;
        let _call = self.calls.try_take(current_user()).ok_or(CallError::Busy)?;
        let response = without_place(tokio::time::timeout(timeout, self.post(url, review, timeout))).await;
        // Programs look for the words of Go.
        let late = |_| Err(format!("context deadline exceeded: no response within {} s", timeout.as_secs()));
        response.unwrap_or_else(late).map_err(|reason| CallError::Failed(format!("Post \"{url}\": {reason}")))
    }

    async fn post(&self, url: &Uri, review: &Value, timeout: Duration) -> Result<Value, String> {
        let client =
            self.client.get_or_init(|| Web::trusting(certificates(&self.bundle)?)).as_ref().map_err(Clone::clone)?;
        let _connection = self.connections.take(current_user()).await;
        let (mut url, review) = (format!("{url}?timeout={}s", timeout.as_secs()), Bytes::from(review.to_string()));
        let mut repetitions = 0;
        let body = loop {
            let request =
                Request::post(&url).header(CONTENT_TYPE, "application/json").header(ACCEPT, "application/json");
            let request = request.body(review.clone()).map_err(|error| causes(&error))?;
            let sent_to = request.uri().clone();
            let (head, body) = client.start(request).await.map_err(|error| causes(&error))?.into_parts();
            let body = to_bytes(Body::new(body), RESPONSE_BYTES_MAX).await.map_err(|error| causes(&error))?;
            if head.status.is_success() {
                break body;
            }
            match repetition(&sent_to, head.status, &head.headers).filter(|_| repetitions < REPETITIONS_MAX) {
                Some(Repetition::After(pause)) => tokio::time::sleep(pause.min(timeout)).await,
                Some(Repetition::At(location)) => url = location,
                None => {
                    let body = String::from_utf8_lossy(&body);
                    return Err(format!("the response is {}: {:.200}", head.status, body.trim()));
                }
            }
            repetitions += 1;
        };
        offload::announce(body.len()).await;
        serde_json::from_slice(&body).map_err(|error| format!("the response is not valid JSON: {error}"))
    }
}

/// A review contains whole objects, so a redirect must not lead to plain HTTP.
fn repetition(url: &Uri, status: StatusCode, headers: &HeaderMap) -> Option<Repetition> {
    if status == StatusCode::TOO_MANY_REQUESTS || status.is_server_error() {
        let seconds = headers.get(RETRY_AFTER)?.to_str().ok()?.parse().ok()?;
        return Some(Repetition::After(Duration::from_secs(seconds)));
    }
    let is_redirect = matches!(status, StatusCode::TEMPORARY_REDIRECT | StatusCode::PERMANENT_REDIRECT);
    match headers.get(LOCATION).filter(|_| is_redirect)?.to_str().ok()? {
        location if location.starts_with("https://") => Some(Repetition::At(location.into())),
        path if path.starts_with('/') && !path.starts_with("//") => {
            Some(Repetition::At(format!("https://{}{path}", url.authority()?)))
        }
        _ => None,
    }
}

/// A service has the name that the resolver of a cluster knows.
fn url(config: &Value) -> Result<Uri, FieldError> {
    let service = &config["service"];
    let (field, url) = match (config["url"].as_str(), service.is_object()) {
        (Some(url), false) => ("url", url.to_owned()),
        (None, true) => {
            let [name, namespace, path] = ["/name", "/namespace", "/path"].map(|field| text(service, field));
            if name.is_empty() || namespace.is_empty() {
                return Err(FieldError::new("service", Cause::Required, "needs a name and a namespace"));
            }
            let (port, path) = (service["port"].as_u64().unwrap_or(443), path.trim_start_matches('/'));
            ("service", format!("https://{name}.{namespace}.svc:{port}/{path}"))
        }
        _ => return Err(FieldError::new("url", Cause::Required, "exactly one of url or service is required")),
    };
    let is_plain = |uri: &Uri| uri.scheme_str() == Some("https") && uri.host().is_some_and(|host| !host.is_empty());
    let has_user = |uri: &Uri| uri.authority().is_some_and(|authority| authority.as_str().contains('@'));
    // `envtest` writes two slashes before the path, and Kubernetes sends one.
    let url =
        url.split_once("://").map_or(url.clone(), |(scheme, rest)| format!("{scheme}://{}", rest.replace("//", "/")));
    let parsed = url.parse().ok().filter(|uri| is_plain(uri) && !has_user(uri) && !url.contains(['?', '#']));
    let message = || format!("{url:?} must be https://HOST[:PORT][/PATH], without a user, a query or a fragment");
    parsed.ok_or_else(|| FieldError::new(field, Cause::Invalid, message()))
}

fn certificates(bundle: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    let bundle = STANDARD.decode(bundle).map_err(|error| format!("the caBundle is not valid base64: {error}"))?;
    // Kubernetes skips the corrupt sections of a bundle too.
    let text = String::from_utf8_lossy(&bundle);
    let certificates: Vec<_> = CertificateDer::pem_slice_iter(pem::normalise(&text).as_bytes()).flatten().collect();
    if certificates.is_empty() && !bundle.is_empty() {
        return Err("the caBundle contains no PEM certificate".into());
    }
    Ok(certificates)
}

/// The error with its causes. Clients search for `connection refused`, so system errors are in lower case.
fn causes(error: &(dyn Error + 'static)) -> String {
    let chain = std::iter::successors(Some(error), |error| (*error).source());
    chain.map(ToString::to_string).collect::<Vec<_>>().join(": ").replace("Connection re", "connection re")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_webhook_can_ask_for_a_retry_or_redirect_over_https() {
        let asked = |status: u16, header, value: &str| {
            let headers = HeaderMap::from_iter([(header, value.parse().ok()?)]);
            repetition(&Uri::from_static("https://a:1/b"), StatusCode::from_u16(status).ok()?, &headers)
        };
        assert_eq!(asked(503, RETRY_AFTER, "2"), Some(Repetition::After(Duration::from_secs(2))));
        assert_eq!(asked(307, LOCATION, "/c"), Some(Repetition::At("https://a:1/c".into())));
        assert_eq!([asked(403, RETRY_AFTER, "2"), asked(307, LOCATION, "http://a/c")], [None, None]);
    }

    #[test]
    fn a_webhook_has_an_https_url_or_a_service() {
        let parsed = |config: Value| url(&config).ok().map(|url| url.to_string());
        let service = json!({"service": {"namespace": "n", "name": "s", "path": "/convert"}});
        assert_eq!(parsed(service).as_deref(), Some("https://s.n.svc:443/convert"));
        assert_eq!(parsed(json!({"url": "https://a:1"})).as_deref(), Some("https://a:1/"));
        assert_eq!(parsed(json!({"url": "https://a//b"})).as_deref(), Some("https://a/b"));
        for wrong in ["http://a", "https://u@a", "https://a?b", "https://a#b", "/a", "https://", ""] {
            assert_eq!(parsed(json!({"url": wrong})), None, "{wrong}");
        }
    }
}
