//! Clients and load balancers repeat a request after 503 or 429. Once an application's request may have taken effect,
//! such a response becomes an unknown outcome.

use std::sync::Arc;

use axum::body::to_bytes;
use axum::response::{IntoResponse, Response};
use futures_util::FutureExt;
use http::header::{CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, ETAG, RETRY_AFTER};
use serde_json::Value;

use crate::error::Error;

/// The longest body that is quoted as the cause.
const CAUSE_BYTES_MAX: usize = 8 << 10;

/// A 504 with the cause of `response`. The dispatcher renders it in the route's own form.
pub(super) fn instead_of(response: Response) -> Response {
    let (mut head, body) = response.into_parts();
    let unknown = |cause: &str| {
        Error::timeout(format!("{cause}; the request may already have made changes, so check before you retry"))
    };
    let error = match head.extensions.remove::<Arc<Error>>() {
        Some(cause) => unknown(cause.message()).caused_by(cause),
        None => {
            let body = to_bytes(body, CAUSE_BYTES_MAX).now_or_never().and_then(Result::ok).unwrap_or_default();
            unknown(&message_in(&body).unwrap_or_else(|| head.status.to_string()))
        }
    };
    // Other headers stay, such as those of a CORS middleware.
    for name in [CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, ETAG, RETRY_AFTER] {
        head.headers.remove(name);
    }
    (head.headers, head.extensions, error).into_response()
}

/// The message of a response that a handler has rendered itself.
fn message_in(body: &[u8]) -> Option<String> {
    let json: Value = serde_json::from_slice(body).unwrap_or_default();
    let text = json["message"].as_str().or(json["error"].as_str()).or(str::from_utf8(body).ok())?.trim();
    (!text.is_empty()).then(|| text.to_owned())
}
