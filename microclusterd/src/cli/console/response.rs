//! The response and error types of the console's handlers.

use microcluster::axum::Json;
use microcluster::axum::http::StatusCode;
use microcluster::axum::response::{IntoResponse, Response};
use microcluster_client::Error;
use serde_json::json;

use crate::cli::terminal::exit_code::one_line;

pub(super) type ApiResult<T> = Result<Json<T>, ApiError>;

/// An error that the page shows, as the other commands print it.
#[derive(Debug)]
pub(super) struct ApiError(anyhow::Error);

impl<E: Into<anyhow::Error>> From<E> for ApiError {
    fn from(error: E) -> Self {
        ApiError(error.into())
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let status = match self.0.downcast_ref::<Error>() {
            Some(error) => {
                error.code().and_then(|code| StatusCode::from_u16(code).ok()).unwrap_or(StatusCode::BAD_GATEWAY)
            }
            None => StatusCode::BAD_REQUEST,
        };
        (status, Json(json!({"error": message(&self.0)}))).into_response()
    }
}

/// The text of an error for the page. The causes of an interruption are details of the HTTP and TLS libraries.
pub(super) fn message(error: &anyhow::Error) -> String {
    match error.chain().position(|cause| matches!(cause.downcast_ref::<Error>(), Some(Error::Interrupted { .. }))) {
        Some(last) => error.chain().take(last + 1).map(ToString::to_string).collect::<Vec<_>>().join(": "),
        None => one_line(error),
    }
}

#[cfg(test)]
mod tests {
    use microcluster_client::Server;

    use super::*;

    #[test]
    fn an_interruption_has_its_outcome_and_no_library_details() {
        let server = Server::Tls("10.0.0.1:9000".parse().unwrap());
        let error = Error::Interrupted { server, source: "peer closed connection without close_notify".into() };
        let text = message(&error.into());
        assert!(text.ends_with("the outcome of the request is unknown"), "{text}");
    }
}
