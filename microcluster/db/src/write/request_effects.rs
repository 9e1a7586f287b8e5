//! Reports to the current request whether a write may have been committed, so that its response does not invite a
//! repetition. Plain writes, closures and interactive transactions all report here.

pub(super) use microcluster_client::internal::Effect;

use crate::entry::Error;
use crate::support::requester::Requester;

/// `outcome` is whether the write has committed a change, or its error.
pub(super) fn settle(effect: Effect, outcome: Result<bool, &Error>) {
    match outcome {
        Ok(true) | Err(Error::OutcomeUnknown { .. } | Error::ResultLost | Error::ResultMismatch { .. }) => {}
        Ok(false) => effect.withdraw(),
        Err(_) => {
            Requester::note_failure();
            effect.withdraw();
        }
    }
}
