//! The JSON envelope that wraps every result and error.

use std::sync::Arc;

use axum::body::Body;
use axum::response::{IntoResponse, Response};
use http::header::{CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE, X_CONTENT_TYPE_OPTIONS};
use http::{HeaderValue, StatusCode};
use microcluster_client::{Empty, Envelope};
use serde::Serialize;

use crate::error::{Chain, Error};

/// A result in its envelope.
pub(crate) struct ApiResponse<T>(pub T);

/// A response without content.
pub(super) const EMPTY: ApiResponse<Empty> = ApiResponse(Empty {});

impl<T: Serialize> IntoResponse for ApiResponse<T> {
    fn into_response(self) -> Response {
        match serde_json::to_vec(&Envelope::success(self.0)) {
            Ok(json) => json_response(StatusCode::OK, json),
            Err(e) => Error::internal("cannot serialize the response").caused_by(e).into_response(),
        }
    }
}

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        let envelope = Envelope::error(self.status().as_u16(), self.message().to_owned());
        // Numbers and texts can always be written as JSON.
        let json = serde_json::to_vec(&envelope).unwrap_or_default();
        let mut response = json_response(self.status(), json);
        // An error may quote the request, and a browser must not run such a quote as a page.
        response.headers_mut().insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
        if let Some(seconds) = self.retry_after_seconds() {
            response.headers_mut().insert(RETRY_AFTER, seconds.into());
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
pub(super) fn json_response(status: StatusCode, json: impl Into<Body>) -> Response {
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
