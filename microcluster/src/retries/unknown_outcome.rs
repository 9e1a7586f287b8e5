//! Clients, browsers and load balancers repeat a request after 408, 429 or 503. Once an application's request may have
//! taken effect, such a response becomes an unknown outcome.

use std::sync::Arc;

use axum::body::{Body, HttpBody, to_bytes};
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use http::header::{CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, ETAG, RETRY_AFTER};
use http::response::Parts;
use microcluster_client::Envelope;
use serde_json::Value;
use serde_json::value::RawValue;

use crate::error::Error;

/// A longer body is passed on as it is.
const INSPECTED_BYTES_MAX: usize = 1 << 20;

/// A 504 with the message and the payload of `response`. If the route `has_error_form`, the dispatcher renders a body
/// in that form again, because it may state the status.
pub(crate) async fn instead_of(response: Response, has_error_form: bool) -> Response {
    let (mut head, body) = response.into_parts();
    let status = std::mem::replace(&mut head.status, StatusCode::GATEWAY_TIMEOUT);
    head.headers.remove(RETRY_AFTER);
    if let Some(cause) = head.extensions.remove::<Arc<Error>>() {
        return with_error(head, unknown(cause.message()).caused_by(cause));
    }
    let is_short = body.size_hint().upper().is_some_and(|bytes| bytes <= INSPECTED_BYTES_MAX as u64);
    let body = match is_short && !head.headers.contains_key(CONTENT_ENCODING) {
        true => to_bytes(body, INSPECTED_BYTES_MAX).await.unwrap_or_default(),
        false if has_error_form => return with_error(head, unknown(&status.to_string())),
        false => return Response::from_parts(head, body),
    };
    if let Some(envelope) = amended_envelope(&body, status) {
        head.headers.remove(CONTENT_LENGTH);
        return Response::from_parts(head, envelope);
    }
    let is_message = head.headers.get(CONTENT_TYPE).is_some_and(|value| value.as_bytes().starts_with(b"text/plain"));
    if body.is_empty() || is_message || has_error_form {
        return with_error(head, unknown(&message_in(&body).unwrap_or_else(|| status.to_string())));
    }
    Response::from_parts(head, body.into())
}

fn unknown(cause: &str) -> Error {
    Error::timeout(format!("{cause}; the request may already have made changes, so check before you retry"))
}

fn with_error(mut head: Parts, error: Error) -> Response {
    // Other headers stay, such as those of a CORS middleware.
    for name in [CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, ETAG] {
        head.headers.remove(name);
    }
    (head.headers, head.extensions, error).into_response()
}

/// `None` unless the body is an error envelope for this status.
fn amended_envelope(body: &[u8], status: StatusCode) -> Option<Body> {
    let envelope = serde_json::from_slice::<Envelope<&RawValue>>(body).ok();
    let mut envelope = envelope.filter(|envelope| envelope.error_code == status.as_u16())?;
    envelope.error = unknown(&envelope.error).to_string().into();
    envelope.error_code = StatusCode::GATEWAY_TIMEOUT.as_u16();
    serde_json::to_vec(&envelope).ok().map(Body::from)
}

/// The message of a response that a handler has rendered itself.
fn message_in(body: &[u8]) -> Option<String> {
    let json: Value = serde_json::from_slice(body).unwrap_or_default();
    let text = json["message"].as_str().or(json["error"].as_str()).or(str::from_utf8(body).ok())?.trim();
    (!text.is_empty()).then(|| text.to_owned())
}
