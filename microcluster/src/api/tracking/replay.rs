//! Converts between responses and records.

use std::sync::Arc;

use axum::body::Body;
use axum::response::Response;
use http::header::{CONTENT_LENGTH, DATE};
use http::response::Parts;
use http::{HeaderName, HeaderValue, StatusCode};
use microcluster_client::OperationRecord;
use microcluster_client::internal::key_headers::{OPERATION, REPLAYED};
use serde::{Deserialize, Serialize};

use crate::cluster::request_records::{KeyRecord, NewRecord, Obstacle, Reply};
use crate::config::OperationLimits;
use crate::error::Error;

/// The column `head`.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct StoredHead {
    /// Each character of a value stands for one byte.
    pub headers: Vec<(String, String)>,
    /// The message of an [`Error`], which the route may render in its own format.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// The response that a record has.
pub(super) struct StoredResponse {
    pub status: StatusCode,
    pub head: StoredHead,
    pub body: Vec<u8>,
}

impl StoredResponse {
    pub fn new(head: &Parts, body: &[u8]) -> StoredResponse {
        let headers = head.headers.iter().filter(|(name, _)| ![CONTENT_LENGTH, DATE, OPERATION].contains(name));
        let text = |value: &HeaderValue| value.as_bytes().iter().copied().map(char::from).collect();
        let stored = StoredHead {
            headers: headers.map(|(name, value)| (name.to_string(), text(value))).collect(),
            error: head.extensions.get::<Arc<Error>>().map(|error| error.message().to_owned()),
        };
        StoredResponse { status: head.status, head: stored, body: body.to_vec() }
    }

    /// Keeps only the status of a response that is too large.
    pub fn into_reply(self) -> Reply {
        let fits = |head: &String| head.len() + self.body.len() <= OperationLimits::RESPONSE_BYTES_MAX;
        let head = serde_json::to_string(&self.head).ok().filter(fits);
        Reply { status: self.status.as_u16(), content: head.map(|head| (head, self.body)) }
    }

    /// Fails unless the record has a whole response.
    pub fn of(KeyRecord { record, reply, .. }: KeyRecord) -> Result<StoredResponse, Error> {
        let OperationRecord { id, member, cause, .. } = &record;
        let Some(Reply { status, content }) = reply else {
            let running = || Error::timeout(format!("operation {id} is still running on {member}; repeat the request"));
            return Err(cause.as_ref().map_or_else(running, |cause| interrupted(*id, member, cause)));
        };
        // The status alone would look like a response with an empty result.
        let (head, body) = content.ok_or_else(|| {
            let message = format!(
                "operation {id} has finished with the status {status}, but its response was a stream or too large to \
                 be stored; it does not run again"
            );
            Error::new(StatusCode::GONE, message)
        })?;
        let status = StatusCode::from_u16(status).map_err(Error::hidden)?;
        Ok(StoredResponse { status, head: serde_json::from_str(&head)?, body })
    }

    pub fn into_response(self) -> Result<Response, Error> {
        let mut response = Response::new(Body::from(self.body));
        *response.status_mut() = self.status;
        for (name, value) in self.head.headers {
            let value = HeaderValue::try_from(value.chars().map(|byte| byte as u8).collect::<Vec<_>>());
            let name = HeaderName::try_from(name).map_err(Error::hidden)?;
            response.headers_mut().append(name, value.map_err(Error::hidden)?);
        }
        if let Some(message) = self.head.error {
            response.extensions_mut().insert(Arc::new(Error::new(self.status, message)));
        }
        Ok(response)
    }
}

/// Tells the client that this response is the operation's outcome.
pub(super) fn marked(mut response: Response, id: u64, is_replayed: bool) -> Response {
    response.headers_mut().insert(OPERATION, id.into());
    if is_replayed {
        response.headers_mut().insert(REPLAYED, HeaderValue::from_static("true"));
    }
    response
}

pub(super) fn interrupted(id: u64, member: &str, cause: &str) -> Error {
    Error::internal(format!(
        "operation {id} was interrupted on {member}, because {cause}; it may have done any part of its work, so check \
         that before you send it with a new key"
    ))
}

/// The earlier record of the same request. Any other obstacle is an error.
pub(super) fn earlier(obstacle: Obstacle, new: &NewRecord, sees_all: bool) -> Result<KeyRecord, Error> {
    Err(match obstacle {
        Obstacle::Known(known) if known.digest == new.digest => return Ok(known),
        Obstacle::Known(KeyRecord { record: OperationRecord { id, request, .. }, .. }) => Error::new(
            StatusCode::UNPROCESSABLE_ENTITY,
            format!(
                "this Idempotency-Key belongs to operation {id} ({request}), which has another method, path, query or \
                 body; use a new key for each request"
            ),
        ),
        Obstacle::Locked { holder: OperationRecord { id, lock, member, request, caller, started_at, .. }, owner } => {
            let is_own = owner == new.owner && owner != super::owner::ANONYMOUS;
            let details = if sees_all || is_own { format!(" ({request} from {caller})") } else { String::new() };
            Error::conflict(format!(
                "the lock {:?} is held by operation {id}{details}, on {member} since {started_at}; try again when it \
                 has finished, or see `microctl operations`",
                lock.unwrap_or_default()
            ))
        }
        Obstacle::Full => {
            let OperationLimits { records, bytes, retention } = new.limits;
            Error::throttled(format!(
                "this caller has reached the limit of {records} recorded operations or {bytes} bytes; each record \
                 expires after {retention:?}, and the application can raise the limit with `operation_limits`"
            ))
            .retry_after(60)
        }
        Obstacle::Removed => Error::unavailable("this member is no longer in the cluster; use another member"),
    })
}
