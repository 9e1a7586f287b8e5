//! Error responses: a status code and a message, without an envelope.

use microcluster::axum::http::StatusCode;
use microcluster::axum::response::{IntoResponse, Response};
use microcluster::{Error, db};

/// An error response.
#[derive(Debug)]
pub(crate) struct ErrorResponse(Error);

pub(crate) type Result<T, E = ErrorResponse> = std::result::Result<T, E>;

/// How often a change restarts because another one was faster.
pub(crate) const TRIES: usize = 8;

/// The error after so many tries.
pub(crate) fn overtaken(object: &str) -> Error {
    Error::conflict(format!("{object} keeps changing concurrently; try again"))
}

impl ErrorResponse {
    /// 400: the request is invalid.
    pub fn bad_request(message: impl Into<String>) -> ErrorResponse {
        Error::bad_request(message).into()
    }

    /// 403: RBAC denies the request.
    pub fn forbidden(message: impl Into<String>) -> ErrorResponse {
        Error::forbidden(message).into()
    }
}

impl IntoResponse for ErrorResponse {
    fn into_response(self) -> Response {
        let ErrorResponse(error) = self;
        if error.status().is_server_error() {
            tracing::error!(error = &error as &dyn std::error::Error, "a request failed");
        }
        (error.status(), format!("{error}\n")).into_response()
    }
}

impl From<Error> for ErrorResponse {
    fn from(error: Error) -> ErrorResponse {
        ErrorResponse(error)
    }
}

impl From<db::Error> for ErrorResponse {
    fn from(error: db::Error) -> ErrorResponse {
        ErrorResponse(error.into())
    }
}

impl From<kube::Error> for ErrorResponse {
    fn from(error: kube::Error) -> ErrorResponse {
        ErrorResponse(of_kube(error))
    }
}

/// The error of a request to the API server, with its status and its message.
pub(crate) fn of_kube(error: kube::Error) -> Error {
    match error {
        kube::Error::Api(status) => {
            // An object that cannot be stored is a wrong request.
            let code = if status.code == 422 { 400 } else { status.code };
            Error::new(code.try_into().unwrap_or(StatusCode::INTERNAL_SERVER_ERROR), status.message)
        }
        // A name of the request that no path can have.
        kube::Error::HttpError(_) | kube::Error::BuildRequest(_) => {
            Error::bad_request("a name is not valid: use letters, digits, '-' and '.'")
        }
        other => Error::internal("a call to the API server failed; see the log").caused_by(other),
    }
}
