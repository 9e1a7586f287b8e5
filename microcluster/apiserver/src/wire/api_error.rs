//! Request errors, as Kubernetes `Status` objects.
//!
//! Clients match on the messages, so they use the Kubernetes text wherever there is one. See
//! `tests/contract/error_messages.rs`.

use microcluster::axum::http::StatusCode;
use serde_json::{Map, Value, json};

use crate::FieldError;
use crate::wire::field_error::ERRORS_MAX;

/// The reasons that clients know.
const REASONS: [&str; 17] = [
    "AlreadyExists",
    "BadRequest",
    "Conflict",
    "Expired",
    "Forbidden",
    "Gone",
    "InternalError",
    "Invalid",
    "MethodNotAllowed",
    "NotAcceptable",
    "NotFound",
    "RequestEntityTooLarge",
    "ServerTimeout",
    "ServiceUnavailable",
    "Timeout",
    "TooManyRequests",
    "Unauthorized",
];

/// Why a request failed. Programs read the reason and the details, people the message.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub(crate) struct ApiError {
    pub code: StatusCode,
    reason: &'static str,
    // Boxed, as most of the rest, so that results stay small.
    message: Box<str>,
    subject: Option<Box<Subject>>,
    causes: Box<[FieldError]>,
    /// Further details, such as a cause that is no field.
    details: Option<Box<Value>>,
    /// Seconds after which a retry may succeed.
    pub retry_after: Option<u32>,
    /// A token that continues an expired list with the newest objects.
    continuation: Option<Box<str>>,
    /// Warnings that belong to the request, not to the failure.
    pub warnings: Box<[String]>,
}

/// The object or the parameters that a failure is about.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Subject {
    pub group: String,
    /// By custom the plural name, and for an invalid object the kind.
    pub kind: String,
    pub name: String,
}

pub(crate) type Result<T, E = ApiError> = std::result::Result<T, E>;

impl ApiError {
    fn new(code: StatusCode, reason: &'static str, message: impl Into<String>) -> ApiError {
        ApiError {
            code,
            reason,
            message: message.into().into(),
            subject: None,
            causes: Box::default(),
            details: None,
            retry_after: None,
            continuation: None,
            warnings: Box::default(),
        }
    }

    pub fn bad_request(message: impl Into<String>) -> ApiError {
        ApiError::new(StatusCode::BAD_REQUEST, "BadRequest", message)
    }

    pub fn unauthorized(message: impl Into<String>) -> ApiError {
        ApiError::new(StatusCode::UNAUTHORIZED, "Unauthorized", message)
    }

    pub fn forbidden(message: impl Into<String>) -> ApiError {
        ApiError::new(StatusCode::FORBIDDEN, "Forbidden", message)
    }

    /// The request on an object is forbidden.
    pub fn forbidden_for(subject: Subject, reason: &str) -> ApiError {
        let name = if subject.name.is_empty() { String::new() } else { format!(" {:?}", subject.name) };
        ApiError::forbidden(format!("{}{name} is forbidden: {reason}", subject.resource())).about(subject)
    }

    /// The namespace of a new object is being deleted.
    pub fn terminating(subject: Subject, namespace: &str) -> ApiError {
        let reason = format!("unable to create new content in namespace {namespace} because it is being terminated");
        let cause = json!({
            "reason": "NamespaceTerminating",
            "message": format!("namespace {namespace} is being terminated"),
            "field": "metadata.namespace",
        });
        ApiError { details: Some(Box::new(json!({"causes": [cause]}))), ..ApiError::forbidden_for(subject, &reason) }
    }

    pub fn not_found(subject: Subject) -> ApiError {
        let message = format!("{} {:?} not found", subject.resource(), subject.name);
        ApiError::new(StatusCode::NOT_FOUND, "NotFound", message).about(subject)
    }

    pub fn already_exists(subject: Subject) -> ApiError {
        let message = format!("{} {:?} already exists", subject.resource(), subject.name);
        ApiError::new(StatusCode::CONFLICT, "AlreadyExists", message).about(subject)
    }

    pub fn conflict(subject: Subject, reason: &str) -> ApiError {
        let message = format!("Operation cannot be fulfilled on {} {:?}: {reason}", subject.resource(), subject.name);
        ApiError::new(StatusCode::CONFLICT, "Conflict", message).about(subject)
    }

    /// The object has another version than the request is based on.
    pub fn modified(subject: Subject) -> ApiError {
        let reason = "the object has been modified; please apply your changes to the latest version and try again";
        ApiError::conflict(subject, reason)
    }

    /// The request is for another object of the same name.
    pub fn other_uid(subject: Subject, wanted: &str, actual: &str) -> ApiError {
        let reason = format!("Precondition failed: UID in precondition: {wanted}, UID in object meta: {actual}");
        ApiError::conflict(subject, &reason)
    }

    /// Other managers own fields that a manager applies.
    pub fn managed(message: impl Into<String>, causes: Vec<FieldError>) -> ApiError {
        ApiError { causes: causes.into(), ..ApiError::new(StatusCode::CONFLICT, "Conflict", message) }
    }

    /// The object or the parameters have wrong fields.
    pub fn invalid(subject: Subject, mut causes: Vec<FieldError>) -> ApiError {
        causes.truncate(ERRORS_MAX);
        let list: Vec<String> = causes.iter().map(FieldError::to_string).collect();
        let list = if list.len() > 1 { format!("[{}]", list.join(", ")) } else { list.concat() };
        let message = format!("{} {:?} is invalid: {list}", subject.resource(), subject.name);
        let failure = ApiError::new(StatusCode::UNPROCESSABLE_ENTITY, "Invalid", message).about(subject);
        ApiError { causes: causes.into(), ..failure }
    }

    /// The patch cannot be applied.
    pub fn patch(message: impl Into<String>, causes: Vec<FieldError>) -> ApiError {
        ApiError { causes: causes.into(), ..ApiError::new(StatusCode::UNPROCESSABLE_ENTITY, "Invalid", message) }
    }

    pub fn method_not_allowed(message: impl Into<String>) -> ApiError {
        ApiError::new(StatusCode::METHOD_NOT_ALLOWED, "MethodNotAllowed", message)
    }

    pub fn not_acceptable(possible: &str) -> ApiError {
        let message = format!("no media type in the Accept header is supported; supported types: {possible}");
        ApiError::new(StatusCode::NOT_ACCEPTABLE, "NotAcceptable", message)
    }

    pub fn unsupported_media_type(possible: &str) -> ApiError {
        let message = format!("the body has an unsupported Content-Type; supported types: {possible}");
        ApiError::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, "UnsupportedMediaType", message)
    }

    pub fn too_large(message: impl Into<String>) -> ApiError {
        ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, "RequestEntityTooLarge", message)
    }

    /// The history has lost the version. `continuation` is a token for the newest objects after the same key.
    pub fn expired(continuation: Option<String>) -> ApiError {
        let message = "too old resource version: it has been compacted; list again";
        ApiError { continuation: continuation.map(Into::into), ..ApiError::new(StatusCode::GONE, "Expired", message) }
    }

    /// The member has not applied the version in time.
    pub fn version_too_large(requested: u64, present: u64) -> ApiError {
        let message = format!("Too large resource version: {requested}, current: {present}");
        let failure = ApiError::new(StatusCode::GATEWAY_TIMEOUT, "Timeout", message);
        // Clients whose version no member will reach list again because of this name.
        let cause = json!({"reason": "ResourceVersionTooLarge", "message": "Too large resource version"});
        ApiError { retry_after: Some(1), details: Some(Box::new(json!({"causes": [cause]}))), ..failure }
    }

    pub fn too_many(message: impl Into<String>) -> ApiError {
        let failure = ApiError::new(StatusCode::TOO_MANY_REQUESTS, "TooManyRequests", message);
        ApiError { retry_after: Some(1), ..failure }
    }

    /// A disruption budget does not allow an eviction now.
    pub fn disruption_budget(cause: &str, retry_after: Option<u32>) -> ApiError {
        let details = Some(Box::new(json!({"causes": [{"reason": "DisruptionBudget", "message": cause}]})));
        let failure = ApiError::too_many("Cannot evict pod as it would violate the pod's disruption budget.");
        ApiError { details, retry_after, ..failure }
    }

    /// The request took too long. Without `Retry-After`, client-go does not repeat it.
    pub fn timeout(message: impl Into<String>) -> ApiError {
        ApiError::new(StatusCode::GATEWAY_TIMEOUT, "Timeout", message)
    }

    /// The client was too slow. Nothing was changed.
    pub fn request_timeout(message: impl Into<String>) -> ApiError {
        ApiError::new(StatusCode::REQUEST_TIMEOUT, "Timeout", message)
    }

    pub fn unavailable(message: impl Into<String>) -> ApiError {
        let failure = ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "ServiceUnavailable", message);
        ApiError { retry_after: Some(1), ..failure }
    }

    pub fn internal(message: impl Into<String>) -> ApiError {
        ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, "InternalError", message)
    }

    /// The rejection of a webhook, with the code, the reason and the details of its `Status`.
    pub fn of_webhook(status: &Value, message: String) -> ApiError {
        let code = status["code"].as_u64().and_then(|code| u16::try_from(code).ok()).filter(|code| *code >= 400);
        let code = code.and_then(|code| StatusCode::from_u16(code).ok()).unwrap_or(StatusCode::BAD_REQUEST);
        let reason = REASONS.into_iter().find(|reason| status["reason"] == *reason).unwrap_or_default();
        ApiError { details: status.get("details").cloned().map(Box::new), ..ApiError::new(code, reason, message) }
    }

    /// The rejection of an admission policy, with the reason that the policy names.
    pub fn of_policy(subject: Subject, reason: &str, message: &str) -> ApiError {
        let (code, reason) = match reason {
            "Forbidden" => (StatusCode::FORBIDDEN, "Forbidden"),
            "RequestEntityTooLarge" => (StatusCode::PAYLOAD_TOO_LARGE, "RequestEntityTooLarge"),
            "Unauthorized" => (StatusCode::UNAUTHORIZED, "Unauthorized"),
            _ => (StatusCode::UNPROCESSABLE_ENTITY, "Invalid"),
        };
        let details = Some(Box::new(json!({"causes": [{"message": message}]})));
        ApiError { code, reason, details, ..ApiError::forbidden_for(subject, message) }
    }

    fn about(self, subject: Subject) -> ApiError {
        ApiError { subject: Some(Box::new(subject)), ..self }
    }

    /// The `Status` object.
    pub fn to_status(&self) -> Value {
        let mut metadata = Map::new();
        if let Some(continuation) = &self.continuation {
            metadata.insert("continue".into(), json!(continuation));
        }
        let mut status = json!({
            "kind": "Status",
            "apiVersion": "v1",
            "metadata": metadata,
            "status": "Failure",
            "message": self.message,
            "reason": self.reason,
            "code": self.code.as_u16(),
        });
        let mut details = self.subject.as_deref().map(Subject::to_details).unwrap_or_default();
        if !self.causes.is_empty() {
            let cause = |e: &FieldError| json!({"reason": e.cause.reason(), "message": e.message, "field": e.field});
            details.insert("causes".into(), self.causes.iter().map(cause).collect());
        }
        details.extend(self.details.as_deref().and_then(Value::as_object).cloned().unwrap_or_default());
        if let Some(seconds) = self.retry_after {
            details.insert("retryAfterSeconds".into(), json!(seconds));
        }
        if !details.is_empty() {
            status["details"] = Value::Object(details);
        }
        status
    }
}

impl Subject {
    /// The name of the kind with its group.
    fn resource(&self) -> String {
        if self.group.is_empty() { self.kind.clone() } else { format!("{}.{}", self.kind, self.group) }
    }

    /// The fields of `details`, without empty ones.
    pub fn to_details(&self) -> Map<String, Value> {
        let fields = [("name", &self.name), ("group", &self.group), ("kind", &self.kind)];
        let present = fields.into_iter().filter(|(_, value)| !value.is_empty());
        present.map(|(field, value)| (field.to_owned(), json!(value))).collect()
    }
}

/// The SDK decides what a client may see. What it hides goes to the log.
impl From<microcluster::db::Error> for ApiError {
    fn from(error: microcluster::db::Error) -> ApiError {
        // Clients repeat a request after 503 and 504. A write that may be done must not be repeated.
        if let microcluster::db::Error::OutcomeUnknown { .. } = error {
            return ApiError::internal(error.to_string());
        }
        // The SQL API blames its client for a slow statement, but here the statements are the server's.
        if let microcluster::db::Error::TooLong { .. } = error {
            return ApiError::timeout(error.to_string());
        }
        // The request has waited for a majority already. kubectl would repeat it ten times, and say nothing meanwhile.
        let has_waited = matches!(error, microcluster::db::Error::NoQuorum { .. });
        let failure = ApiError::from(microcluster::Error::from(error));
        ApiError { retry_after: failure.retry_after.filter(|_| !has_waited), ..failure }
    }
}

/// For clients of other servers, which read no `Status`.
impl From<ApiError> for microcluster::Error {
    fn from(failure: ApiError) -> microcluster::Error {
        let error = microcluster::Error::new(failure.code, failure.message);
        failure.retry_after.into_iter().fold(error, microcluster::Error::retry_after)
    }
}

impl From<microcluster::Error> for ApiError {
    fn from(error: microcluster::Error) -> ApiError {
        let message = error.message().to_owned();
        match error.status() {
            StatusCode::SERVICE_UNAVAILABLE => ApiError::unavailable(message),
            StatusCode::PAYLOAD_TOO_LARGE => ApiError::too_large(message),
            StatusCode::TOO_MANY_REQUESTS => ApiError::too_many(message),
            // Expected when a budget or the disk is exhausted, so it is not logged.
            code @ StatusCode::INSUFFICIENT_STORAGE => ApiError { code, ..ApiError::internal(message) },
            StatusCode::BAD_REQUEST => ApiError::bad_request(message),
            StatusCode::UNAUTHORIZED => ApiError::unauthorized(message),
            StatusCode::FORBIDDEN => ApiError::forbidden(message),
            _ => {
                tracing::error!(error = &error as &dyn std::error::Error, "a request to the API server failed");
                ApiError::internal(message)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_slow_query_is_a_timeout() {
        let error = microcluster::db::Error::TooLong { what: "the read", limit: Duration::from_secs(30) };
        let status = ApiError::from(error).to_status();
        assert_eq!((&status["code"], &status["reason"]), (&json!(504), &json!("Timeout")));
    }

    #[test]
    fn an_unknown_outcome_has_a_status_that_clients_do_not_retry() {
        let error = ApiError::from(microcluster::db::Error::OutcomeUnknown { waited: Duration::from_secs(10) });
        assert_eq!((error.code, error.retry_after), (StatusCode::INTERNAL_SERVER_ERROR, None));
    }
}
