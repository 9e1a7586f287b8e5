//! What the cluster knows about a recorded request, as the header `Microcluster-Outcome` states it.

use http::{HeaderMap, HeaderValue, StatusCode};

use crate::key_headers::{OPERATION, OUTCOME};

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
    /// A value from a later version. [`Outcome::of`] also returns this for a 410 or 500 of 0.1.16, because only its
    /// body tells an interruption from a handler's error.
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
    pub fn of(status: StatusCode, headers: &HeaderMap) -> Option<Outcome> {
        if let Some(value) = headers.get(OUTCOME) {
            return Some(Outcome::ALL.into_iter().find(|known| value == known.as_str()).unwrap_or(Outcome::Unknown));
        }
        // 0.1.16 marks an outcome, but does not say which.
        let is_ambiguous = matches!(status, StatusCode::INTERNAL_SERVER_ERROR | StatusCode::GONE);
        headers.contains_key(OPERATION).then_some(if is_ambiguous { Outcome::Unknown } else { Outcome::Finished })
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

    /// Appends the outcome to an error's message, because [`Error::Status`](crate::Error::Status) is released, and
    /// cannot get another field. The message of a handler's own error stays unchanged, because programs may compare it.
    /// The exception is a keyed request whose status invites a repetition, because a retry loop would never end.
    pub(crate) fn note(outcome: Option<Outcome>, status: StatusCode, is_keyed: bool, message: &mut String) {
        // Remove any note that is already there: the message may quote the caller, or relay another request's error.
        while let Some((length, _)) = Outcome::noted_in(message) {
            message.truncate(length);
        }
        let invites_repetition = is_keyed && matches!(status.as_u16(), 408 | 429 | 502..=504);
        if let Some(outcome) = outcome.filter(|outcome| *outcome != Outcome::Finished || invites_repetition) {
            message.extend([NOTE_START, outcome.as_str(), NOTE_END]);
        }
    }

    /// Finds the [note](Outcome::note) in a message. Returns the length of the text before it, and its outcome.
    pub(crate) fn noted_in(message: &str) -> Option<(usize, Outcome)> {
        let (text, value) = message.strip_suffix(NOTE_END)?.rsplit_once(NOTE_START)?;
        Some((text.len(), Outcome::ALL.into_iter().find(|known| known.as_str() == value)?))
    }
}

/// Like [`Outcome::of`], but also reads the errors with which 0.1.16 reports an outcome other than the handler's
/// response. It searches the whole body, because an application may render errors in its own format.
#[must_use]
pub fn outcome_of_error(status: StatusCode, headers: &HeaderMap, body: &[u8]) -> Option<Outcome> {
    let outcome = Outcome::of(status, headers)?;
    if outcome != Outcome::Unknown || headers.contains_key(OUTCOME) {
        return Some(outcome);
    }
    let text = String::from_utf8_lossy(body);
    Some(match status {
        StatusCode::INTERNAL_SERVER_ERROR if text.contains(" was interrupted on ") => Outcome::Interrupted,
        StatusCode::GONE if text.contains(" has finished with the status ") => Outcome::FinishedWithoutBody,
        _ => Outcome::Finished,
    })
}

/// Removes the notes of outcomes from a message that a daemon sends. They describe the requests that its handler has
/// made, and not the one that gets this message.
pub fn remove_outcome_notes(message: &mut String) {
    if message.contains(NOTE_START) {
        for outcome in Outcome::ALL {
            *message = message.replace(&[NOTE_START, outcome.as_str(), NOTE_END].concat(), "");
        }
    }
}

const NOTE_START: &str = " (final outcome: ";
const NOTE_END: &str = ")";

impl From<Outcome> for HeaderValue {
    fn from(outcome: Outcome) -> HeaderValue {
        HeaderValue::from_static(outcome.as_str())
    }
}
