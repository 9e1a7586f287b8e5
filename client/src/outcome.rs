//! What the cluster knows about a recorded request, as the header `Microcluster-Outcome` states it.

use http::{HeaderMap, HeaderValue, StatusCode};

use crate::key_headers::OUTCOME;

/// The outcome of a tracked request, or of a write with an idempotency key. Every outcome is final: a repetition with
/// the same key never takes effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Outcome {
    /// The handler has returned this response, with any status.
    Finished,
    /// The request has finished, but its response was a stream or too large to be stored. Also a server error that a
    /// handler returns after the commit of its `Once`.
    FinishedWithoutBody,
    /// The request has started, and may have done any part of its work.
    Interrupted,
    /// The write was committed, and then undone by a restore.
    Undone,
    /// The write was committed, but a restore has replaced the tables with ones that may lack it.
    PossiblyUndone,
    /// A value from a later version.
    Unknown,
}

impl Outcome {
    const ALL: [Outcome; 6] = [
        Outcome::Finished,
        Outcome::FinishedWithoutBody,
        Outcome::Interrupted,
        Outcome::Undone,
        Outcome::PossiblyUndone,
        Outcome::Unknown,
    ];

    /// The outcome that a response states. `None` if it concerns only this attempt, or if the route keeps no records.
    #[must_use]
    pub fn of(_status: StatusCode, headers: &HeaderMap) -> Option<Outcome> {
        let value = headers.get(OUTCOME)?;
        Some(Outcome::ALL.into_iter().find(|known| value == known.as_str()).unwrap_or(Outcome::Unknown))
    }

    /// The value of the header.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Outcome::Finished => "finished",
            Outcome::FinishedWithoutBody => "finished-without-body",
            Outcome::Interrupted => "interrupted",
            Outcome::Undone => "undone",
            Outcome::PossiblyUndone => "possibly-undone",
            Outcome::Unknown => "unknown",
        }
    }

    /// Whether the request may have taken effect, although its response is an error.
    pub(crate) fn may_hide_effects(self) -> bool {
        !matches!(self, Outcome::Finished | Outcome::Undone)
    }
}

impl From<Outcome> for HeaderValue {
    fn from(outcome: Outcome) -> HeaderValue {
        HeaderValue::from_static(outcome.as_str())
    }
}
