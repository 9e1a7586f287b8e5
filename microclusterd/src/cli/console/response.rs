//! The response and error types of the console's handlers.

use microcluster::axum::Json;
use microcluster::axum::http::StatusCode;
use microcluster::axum::response::{IntoResponse, Response};
use microcluster_client::Error;
use serde_json::json;

use crate::cli::exit_code::one_line;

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
        (status, Json(json!({"error": one_line(&self.0)}))).into_response()
    }
}
