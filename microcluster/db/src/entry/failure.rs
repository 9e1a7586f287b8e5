//! Why a request has failed, in the form that members store and send.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::error::Error;
use super::shortage::{Shortage, rejection};

/// The text in the error of a fence's statement if the fence's condition is false.
pub(crate) const CLOSED_FENCE: &str = "microcluster: closed fence";

/// An error in the replicated state. The same on every member, including its message.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Failure {
    Constraint {
        unique: bool,
        message: String,
    },
    Sql {
        message: String,
    },
    Refused {
        message: String,
    },
    ResultTooLarge {
        size: u64,
        limit: u64,
    },
    TooManySteps {
        limit: u64,
    },
    /// The interactive transaction must run again on newer state.
    Conflict,
    /// The request came again after its origin had marked it as complete.
    Stale,
    /// The request was applied, but its result was too large to keep for a retry.
    ResultLost,
    /// The request ran past its deadline. Only in a `Body::Rejected`.
    TooLong {
        limit: Duration,
    },
    /// The request was cancelled while it ran. Only in a `Body::Rejected`.
    Cancelled {
        reason: String,
    },
    /// The client's permissions do not allow the SQL. Only in a `Body::Rejected`.
    Forbidden {
        message: String,
    },
    /// See [`KeyReused`].
    KeyReused,
    /// A premise of the write was false. Only in a `Body::Rejected`, from
    /// [`Level::ACCESS_CHECKS`](crate::Level::ACCESS_CHECKS) on.
    AccessChanged,
    /// The request has succeeded in its first run, and failed on this member. From
    /// [`Level::OUTCOME_CHECKS`](crate::Level::OUTCOME_CHECKS) on.
    Diverged,
}

impl Failure {
    pub(crate) fn is_closed_fence(&self) -> bool {
        matches!(self, Failure::Sql { message } if message.contains(CLOSED_FENCE))
    }

    /// The failure with `place` before its message.
    #[must_use]
    pub fn at(self, place: &str) -> Failure {
        let put = |message: String| format!("{place}{message}");
        match self {
            Failure::Constraint { unique, message } => Failure::Constraint { unique, message: put(message) },
            Failure::Sql { message } => Failure::Sql { message: put(message) },
            Failure::Refused { message } => Failure::Refused { message: put(message) },
            Failure::Forbidden { message } => Failure::Forbidden { message: put(message) },
            other => other,
        }
    }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Constraint { unique, message } => Error::Constraint { unique, message },
            Failure::Sql { message } => Error::Sql { message },
            Failure::Refused { message } => rejection(message),
            Failure::ResultTooLarge { size, limit } => {
                Error::TooLarge { what: "the result", size: size as usize, limit: limit as usize }
            }
            Failure::TooManySteps { limit } => Error::TooManySteps { limit },
            // No caller waits for this response, because the origin has given up the request.
            Failure::Stale => Error::Conflict { attempts: 1 },
            Failure::AccessChanged => Error::Busy { detail: "the caller's permissions keep changing" },
            Failure::Conflict => Error::Conflict { attempts: 1 },
            Failure::ResultLost => Error::ResultLost,
            Failure::TooLong { limit } => Error::TooLong { what: "the write", limit },
            Failure::Cancelled { reason } => Error::Cancelled { reason },
            Failure::Forbidden { message } => Error::Forbidden { message },
            // Other members may have applied the request.
            Failure::Diverged => Error::OutcomeUnknown { waited: Duration::ZERO },
            Failure::KeyReused => Error::other(KeyReused),
        }
    }
}

impl From<Shortage<'_>> for Failure {
    fn from(shortage: Shortage<'_>) -> Failure {
        Failure::Refused { message: shortage.message() }
    }
}

/// An idempotency key without a number was already used for different statements.
#[derive(Debug, thiserror::Error)]
#[error(
    "an earlier request has used this Idempotency-Key for different statements, so these did not run; a new key may \
     repeat the effect of that request, so use one only for another write"
)]
pub struct KeyReused;
