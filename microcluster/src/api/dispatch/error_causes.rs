//! Shows the cause of a 500 to the caller on the control socket, who has full access anyway.

use std::error::Error as _;
use std::sync::Arc;

use axum::body::HttpBody;
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use http::header::CONTENT_LENGTH;

use crate::error::{CAUSE_SEPARATOR, Error};

/// The error with its causes in its message, if it is a 500 whose message lacks any of them.
pub(super) fn with_causes(error: &Error) -> Option<Error> {
    if error.status() != StatusCode::INTERNAL_SERVER_ERROR {
        return None;
    }
    let (mut message, mut separator) = (error.message().to_owned(), CAUSE_SEPARATOR);
    for cause in std::iter::successors(error.source(), |cause| (*cause).source()).map(ToString::to_string) {
        if !message.contains(&cause) {
            message.extend([separator, &cause]);
            separator = ": ";
        }
    }
    (message != error.message()).then(|| Error::internal(message))
}

/// Replaces the envelope of the response's error by that of `shown`, unless a middleware has replaced it.
pub(super) fn show(response: &mut Response, shown: Error) {
    let Some(error) = response.extensions().get::<Arc<Error>>() else { return };
    let plain = Error::internal(error.message()).into_response();
    if response.body().size_hint().exact() == plain.body().size_hint().exact() {
        response.headers_mut().remove(CONTENT_LENGTH);
        *response.body_mut() = shown.into_response().into_body();
    }
}
