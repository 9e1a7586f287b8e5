//! Tracks callers that are waiting for the outcome of a request. The writer thread notifies them once the request's
//! transaction has committed.

use std::collections::HashMap;

use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::entry::{CompletedWrite, RequestId, SubmitError, WriteResponse};

pub(crate) type ResponseSender = oneshot::Sender<Result<WriteResponse, SubmitError>>;

/// The callers of the entry in flight.
#[derive(Default)]
pub struct Waiters(Mutex<HashMap<RequestId, ResponseSender>>);

impl Waiters {
    /// Registers callers before their requests are proposed. A later copy of a request replaces the earlier one.
    pub fn register(&self, callers: impl IntoIterator<Item = (RequestId, ResponseSender)>) {
        self.0.lock().extend(callers);
    }

    /// Sends the outcomes of applied requests to their callers on this member.
    pub fn answer(&self, answered: Vec<CompletedWrite>) {
        let mut waiters = self.0.lock();
        if waiters.is_empty() {
            return;
        }
        for (id, index, outcome) in answered {
            if let Some(waiter) = waiters.remove(&id) {
                // The receiver is gone if the caller has given up. The session keeps the outcome.
                let _ = waiter.send(Ok(WriteResponse { index, outcome }));
            }
        }
    }

    /// Drops all callers. They see [`SubmitError::Lost`], which leaves the outcome open.
    pub fn close(&self) {
        self.0.lock().clear();
    }
}
