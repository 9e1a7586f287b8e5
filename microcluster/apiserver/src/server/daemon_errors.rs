//! Converts daemon errors, such as a rejected user or a request cancelled by shutdown, to a `Status`.

use microcluster::Error;
use microcluster::axum::http::{HeaderMap, Method, StatusCode};
use microcluster::axum::response::Response;

use crate::wire::api_error::ApiError;
use crate::wire::request::Encoding;
use crate::wire::response::respond;

/// The response to a request that the daemon has rejected or cut off.
pub(crate) fn answer(method: &Method, error: &Error) -> Response {
    let message = error.message();
    let failure = match error.status() {
        StatusCode::TOO_MANY_REQUESTS => ApiError::too_many(message),
        StatusCode::GATEWAY_TIMEOUT if method.is_safe() => ApiError::timeout(message),
        // Clients repeat a request after 504. A write that may be done must not be repeated.
        StatusCode::GATEWAY_TIMEOUT => ApiError::internal(message),
        status => Error::new(status, message).into(),
    };
    respond(Err(failure), Encoding::Json, &HeaderMap::new())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_repeat_only_what_changes_nothing() {
        let status = |method, status| answer(&method, &Error::new(status, "x")).status().as_u16();
        assert_eq!(status(Method::POST, StatusCode::GATEWAY_TIMEOUT), 500);
        assert_eq!(status(Method::GET, StatusCode::GATEWAY_TIMEOUT), 504);
        assert_eq!(status(Method::POST, StatusCode::SERVICE_UNAVAILABLE), 503);
        assert_eq!(status(Method::GET, StatusCode::UNAUTHORIZED), 401);
    }
}
