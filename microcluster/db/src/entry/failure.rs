//! Why a request has failed, in the form that members store and send.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::error::Error;
use super::shortage::{Shortage, rejection};

/// The text in the error of a fence's statement, as 0.2.0 and earlier have logged it, if the fence's condition is
/// false. It decides whether a replica has diverged, so it must not change.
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
    /// Like `Unmet`, in the entries of 0.2.0 and earlier.
    AccessChanged,
    /// The request has succeeded in its first run, and failed on this member.
    Diverged,
    /// Replaces the stored outcome of a keyed write that a restore has undone.
    Undone(Undone),
    /// The write's precondition at this position was false. Only in a `Body::Rejected`.
    Unmet(usize),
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
            Failure::AccessChanged | Failure::Unmet(_) => {
                Error::Busy { detail: "the caller's permissions keep changing" }
            }
            Failure::Conflict => Error::Conflict { attempts: 1 },
            Failure::ResultLost => Error::ResultLost,
            Failure::TooLong { limit } => Error::TooLong { what: "the write", limit },
            Failure::Cancelled { reason } => Error::Cancelled { reason },
            Failure::Forbidden { message } => Error::Forbidden { message },
            // Other members may have applied the request.
            Failure::Diverged => Error::OutcomeUnknown { waited: Duration::ZERO },
            Failure::KeyReused => Error::other(KeyReused),
            Failure::Undone(undone) => Error::other(undone),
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

/// A write with an idempotency key was committed, and a later restore has brought tables without a record of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("a restore has replaced the tables since the write with this key")]
pub struct Undone {
    /// False if the restored file is not from this cluster, and so may have the write anyway.
    pub is_certain: bool,
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    /// A new wording would turn a retryable error into a final one while versions are mixed.
    #[test]
    fn the_texts_that_members_compare_never_change() {
        let sent = |message: &str| Failure::Refused { message: message.to_owned() };
        for (shortage, message) in [
            (
                Shortage::MemoryBudgetInUse,
                "other requests are using this client's share of the member's --memory-budget",
            ),
            (
                Shortage::TempFilesInUse,
                "other requests are using this client's share of the member's --temp-file-limit",
            ),
            (Shortage::Io, "a member failed to read or write a database file, and has logged the cause"),
            (Shortage::Shutdown, "the member that ran the write is shutting down"),
        ] {
            assert_eq!(Failure::from(shortage), sent(message));
            assert_matches!(Error::from(sent(message)), Error::Busy { .. }, "{message}");
        }
        let lasting = sent("insufficient resources: the reason");
        assert_eq!(Failure::from(Shortage::Lasting("the reason")), lasting);
        assert_matches!(Error::from(lasting), Error::NoRoom { .. });
        assert_eq!(CLOSED_FENCE, "microcluster: closed fence");
    }

    /// The log, the stored outcomes and the calls between members rely on postcard's encoding, and on the order of the
    /// variants.
    #[test]
    fn the_encoding_never_changes() {
        let failure = Failure::Constraint { unique: true, message: "é".to_owned() };
        let value = (failure, 300u64, -2i64, 1.5f64, Some([7u8; 2]), vec![None::<u8>], Duration::new(1, 2));
        let bytes = b"\x00\x01\x02\xc3\xa9\xac\x02\x03\0\0\0\0\0\0\xf8\x3f\x01\x07\x07\x01\x00\x01\x02";
        assert_eq!(postcard::to_vec(&value).ok().as_deref(), Some(&bytes[..]));
        assert_eq!(postcard::from_bytes(bytes), Ok(value));
    }
}
