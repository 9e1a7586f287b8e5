//! Converts between responses and records.

use std::sync::Arc;

use axum::body::Body;
use axum::response::Response;
use http::header::{CONTENT_LENGTH, DATE};
use http::response::Parts;
use http::{HeaderName, HeaderValue, StatusCode};
use microcluster_client::internal::key_headers::{EXECUTED_BY, OPERATION, OUTCOME, REPLAYED};
use microcluster_client::{OperationRecord, Outcome};
use serde::{Deserialize, Serialize};

use crate::config::OperationLimits;
use crate::error::Error;
use crate::membership::tables::request_records::{Certainty, KeyRecord, RecordState, Reply};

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
        let headers =
            head.headers.iter().filter(|(name, _)| ![CONTENT_LENGTH, DATE, OPERATION, EXECUTED_BY].contains(name));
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
    pub fn of(
        KeyRecord { record: OperationRecord { id, member, .. }, state, .. }: KeyRecord,
    ) -> Result<StoredResponse, Error> {
        let Reply { status, content } = match state {
            RecordState::Finished(reply) => reply,
            RecordState::Running => {
                return Err(Error::timeout(format!("operation {id} is still running on {member}; repeat the request")));
            }
            RecordState::Interrupted(cause) => return Err(interrupted(id, &member, &cause)),
            RecordState::Undone(certainty) => return Err(undone(&format!("operation {id}"), certainty)),
        };
        // The status alone would look like a response with an empty result.
        let (head, body) = content.ok_or_else(|| {
            let message = format!(
                "operation {id} has finished with the status {status}, but its response was a stream or too large to \
                 be stored; it does not run again"
            );
            Error::new(StatusCode::GONE, message).with_outcome(Outcome::FinishedWithoutBody)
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

/// The record whose outcome a response is.
pub(super) struct Provenance {
    pub id: u64,
    pub member: String,
    pub is_replayed: bool,
}

impl Provenance {
    pub fn of_replay(KeyRecord { record, .. }: &KeyRecord) -> Provenance {
        Provenance { id: record.id, member: record.member.clone(), is_replayed: true }
    }

    /// Tells the client that this response is final. If the response already states an outcome, that one stays. This
    /// applies to the errors of this module, and to a response that the handler has relayed from another member.
    pub fn mark(&self, mut response: Response) -> Response {
        let headers = response.headers_mut();
        headers.insert(OPERATION, self.id.into());
        headers.entry(OUTCOME).or_insert(Outcome::Finished.into());
        if let Ok(member) = HeaderValue::try_from(&self.member) {
            headers.insert(EXECUTED_BY, member);
        }
        if self.is_replayed {
            headers.insert(REPLAYED, HeaderValue::from_static("true"));
        }
        response
    }
}

pub(super) fn interrupted(id: u64, member: &str, cause: &str) -> Error {
    let message = format!(
        "operation {id} was interrupted on {member}, because {cause}; it may have done any part of its work, so check \
         that before you send it with a new key"
    );
    Error::internal(message).with_outcome(Outcome::Interrupted)
}

/// The error for a write that a restore has undone: 409 if that is certain, and otherwise 500, as for an interrupted
/// request. Neither is 410, because clients read that as a success whose body was not stored.
pub(crate) fn undone(write: &str, certainty: Certainty) -> Error {
    match certainty {
        Certainty::Certain => Error::conflict(format!(
            "{write} was committed, and then undone by a restore; it does not run again, so send it with a new \
             key if you still need it"
        ))
        .with_outcome(Outcome::Undone),
        Certainty::Possible => Error::internal(format!(
            "{write} was committed, and then possibly undone by a restore; it does not run again, so check for \
             its write before you send it with a new key"
        ))
        .with_outcome(Outcome::PossiblyUndone),
    }
}
