//! The JSON envelope that wraps every result and error.

use std::sync::Arc;

use axum::body::{Body, HttpBody};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http::header::{
    CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE, X_CONTENT_TYPE_OPTIONS,
};
use http::{HeaderValue, StatusCode};
use microcluster_client::{Empty, Envelope};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::error::{Chain, Error};

const SUCCESS_START: &[u8] =
    br#"{"type":"sync","status":"Success","status_code":200,"operation":"","error_code":0,"error":"","metadata":"#;

/// A result in its envelope.
pub(crate) struct ApiResponse<T>(pub T);

/// A response without content.
pub(crate) const EMPTY: ApiResponse<Empty> = ApiResponse(Empty {});

impl<T: Serialize> IntoResponse for ApiResponse<T> {
    fn into_response(self) -> Response {
        match success_json(&self.0) {
            Ok(json) => json_response(StatusCode::OK, json),
            Err(e) => unserializable(e),
        }
    }
}

/// In the extensions of a response: its body, a success envelope.
#[derive(Clone)]
struct Provisional(Bytes);

/// An application's result in its envelope. The application can still set an error status: see [`fit_to_status`].
pub(crate) fn enveloped(metadata: impl Serialize) -> Response {
    provisional(success_json(&metadata))
}

/// The JSON of [`Envelope::success`]. Its constant fields are copied, which is faster than serializing them.
fn success_json(metadata: &impl Serialize) -> serde_json::Result<Vec<u8>> {
    let mut json = Vec::with_capacity(256);
    json.extend_from_slice(SUCCESS_START);
    serde_json::to_writer(&mut json, metadata)?;
    json.push(b'}');
    Ok(json)
}

fn provisional(json: serde_json::Result<Vec<u8>>) -> Response {
    json.map(Bytes::from).map_or_else(unserializable, |json| {
        let mut response = json_response(StatusCode::OK, json.clone());
        response.extensions_mut().insert(Provisional(json));
        response
    })
}

fn unserializable(cause: serde_json::Error) -> Response {
    Error::internal("cannot serialize the response").caused_by(cause).into_response()
}

/// Turns a success envelope with an error status into an error envelope with the same `metadata`.
pub(crate) fn fit_to_status(mut response: Response) -> Response {
    let status = response.status();
    if status >= StatusCode::BAD_REQUEST
        && let Some(Provisional(success)) = response.extensions_mut().remove()
        // A body that a middleware has replaced stays. One that it compresses has no length.
        && response.body().size_hint().exact().is_none_or(|length| length == success.len() as u64)
        && let Ok(json) = as_error(status, &success)
    {
        *response.body_mut() = json.into();
        response.headers_mut().remove(CONTENT_ENCODING);
        response.headers_mut().remove(CONTENT_LENGTH);
    }
    response
}

fn as_error(http_status: StatusCode, success: &[u8]) -> serde_json::Result<Vec<u8>> {
    let Envelope::<&RawValue> { metadata, .. } = serde_json::from_slice(success)?;
    let message = metadata.and_then(message_in).unwrap_or_else(|| http_status.to_string());
    let Envelope { kind, status, status_code, operation, error_code, error, .. } =
        Envelope::error(http_status.as_u16(), message);
    serde_json::to_vec(&Envelope { kind, status, status_code, operation, error_code, error, metadata })
}

fn message_in(payload: &RawValue) -> Option<String> {
    #[derive(Deserialize)]
    struct Fields<'a> {
        #[serde(borrow)]
        message: Option<&'a RawValue>,
        error: Option<&'a RawValue>,
    }
    let text = |json: &RawValue| serde_json::from_str::<String>(json.get()).ok().filter(|text| !text.is_empty());
    if !payload.get().starts_with('{') {
        return text(payload);
    }
    let Fields { message, error } = serde_json::from_str(payload.get()).ok()?;
    message.and_then(text).or_else(|| text(error?))
}

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        let envelope = Envelope::error(self.status().as_u16(), self.message().to_owned());
        // Serializing numbers and strings to JSON cannot fail.
        let json = serde_json::to_vec(&envelope).unwrap_or_default();
        let mut response = json_response(self.status(), json);
        // An error may quote the request, and a browser must not run such a quote as a page.
        response.headers_mut().insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
        if let Some(seconds) = self.retry_after_seconds() {
            response.headers_mut().insert(RETRY_AFTER, seconds.into());
        }
        if let Some(outcome) = self.outcome {
            response.headers_mut().insert(microcluster_client::internal::key_headers::OUTCOME, outcome.into());
        }
        if self.status() == StatusCode::UNAUTHORIZED {
            response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        // The dispatcher logs the error, because only the dispatcher knows the request.
        response.extensions_mut().insert(Arc::new(self));
        response
    }
}

/// A response with this JSON text.
pub(crate) fn json_response(status: StatusCode, json: impl Into<Body>) -> Response {
    let mut response = Response::new(json.into());
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

/// Logs the error of a request with its causes, which the caller does not see.
pub(super) fn log_error(error: &Error) {
    let status = error.status().as_u16();
    if error.status() == StatusCode::INTERNAL_SERVER_ERROR {
        tracing::error!(status, error = %Chain(error), "request failed");
    } else {
        tracing::debug!(status, error = %Chain(error), "request rejected");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_success_has_the_envelope_that_clients_parse() {
        assert_eq!(success_json(&["a"]).unwrap(), serde_json::to_vec(&Envelope::success(["a"])).unwrap());
    }
}
