//! The response envelope of all routes: an object with `data`, `message` or `error`.

use kube::core::Status;
use microcluster::Error;
use microcluster::axum::Json;
use microcluster::axum::http::StatusCode;
use microcluster::axum::response::{IntoResponse, Response};
use serde_json::{Value, json};

pub(crate) type Result<T, E = Failure> = std::result::Result<T, E>;

/// The result of a request that succeeded.
pub(crate) enum Answer {
    /// An object or a list.
    Data(Value),
    /// The request has made an object.
    Created(String),
    /// The request has changed an object.
    Changed(String),
    /// The request has deleted an object.
    Deleted,
}

/// Why a request was rejected.
#[derive(Debug)]
pub(crate) struct Failure {
    code: StatusCode,
    message: String,
}

impl IntoResponse for Answer {
    fn into_response(self) -> Response {
        match self {
            Answer::Data(data) => Json(json!({"data": data})).into_response(),
            Answer::Created(message) => (StatusCode::CREATED, Json(json!({"message": message}))).into_response(),
            Answer::Changed(message) => Json(json!({"message": message})).into_response(),
            Answer::Deleted => StatusCode::NO_CONTENT.into_response(),
        }
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        (self.code, Json(json!({"error": self.message}))).into_response()
    }
}

impl Failure {
    pub fn bad_request(message: impl Into<String>) -> Failure {
        Failure { code: StatusCode::BAD_REQUEST, message: message.into() }
    }

    pub fn conflict(message: impl Into<String>) -> Failure {
        Failure { code: StatusCode::CONFLICT, message: message.into() }
    }

    pub fn not_found(message: impl Into<String>) -> Failure {
        Failure { code: StatusCode::NOT_FOUND, message: message.into() }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        Failure { code: error.status(), message: error.message().into() }
    }
}

impl From<microcluster::db::Error> for Failure {
    fn from(error: microcluster::db::Error) -> Failure {
        Error::from(error).into()
    }
}

impl From<kube::Error> for Failure {
    fn from(error: kube::Error) -> Failure {
        match error {
            kube::Error::Api(status) => (*status).into(),
            // The name cannot be in a path.
            kube::Error::BuildRequest(error) => Failure::bad_request(error.to_string()),
            error => Error::internal("a call to the API server failed").caused_by(error).into(),
        }
    }
}

impl From<Status> for Failure {
    fn from(status: Status) -> Failure {
        let code = StatusCode::from_u16(status.code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        // Clients of the first implementation know one code for all bodies that are wrong.
        let code = if code == StatusCode::UNPROCESSABLE_ENTITY { StatusCode::BAD_REQUEST } else { code };
        Failure { code, message: status.message }
    }
}
