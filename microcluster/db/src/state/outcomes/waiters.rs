//! Tracks callers that are waiting for the outcome of a request. The writer thread notifies them once the request's
//! transaction has committed.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::entry::{CompletedWrite, RequestId, SubmitError, WriteResponse};

/// Takes the response to a request on the thread that has it. It must not block, or call the sequencer.
pub(crate) trait Recipient: Send + Sync {
    fn receive(&self, response: Result<WriteResponse, SubmitError>);
}

/// Where the response to a request goes. Dropping it means [`SubmitError::Lost`].
pub(crate) struct ResponseSender(Option<Target>);

enum Target {
    Channel(oneshot::Sender<Result<WriteResponse, SubmitError>>),
    Recipient(Arc<dyn Recipient>),
}

impl ResponseSender {
    pub fn to(recipient: Arc<dyn Recipient>) -> ResponseSender {
        ResponseSender(Some(Target::Recipient(recipient)))
    }

    pub fn channel() -> (ResponseSender, oneshot::Receiver<Result<WriteResponse, SubmitError>>) {
        let (sender, receiver) = oneshot::channel();
        (ResponseSender(Some(Target::Channel(sender))), receiver)
    }

    pub fn send(mut self, response: Result<WriteResponse, SubmitError>) {
        match self.0.take() {
            // The receiver is gone if the caller has given up. The session keeps the outcome.
            Some(Target::Channel(sender)) => drop(sender.send(response)),
            Some(Target::Recipient(recipient)) => recipient.receive(response),
            None => {}
        }
    }
}

impl Drop for ResponseSender {
    fn drop(&mut self) {
        if let Some(Target::Recipient(recipient)) = &self.0 {
            recipient.receive(Err(SubmitError::Lost));
        }
    }
}

/// The callers of the entry in flight, in the order of its requests.
#[derive(Default)]
pub struct Waiters(Mutex<VecDeque<(RequestId, ResponseSender)>>);

impl Waiters {
    /// Registers callers before their requests are proposed. Each copy of a request gets its own response.
    pub(crate) fn register(&self, callers: impl IntoIterator<Item = (RequestId, ResponseSender)>) {
        self.0.lock().extend(callers);
    }

    /// Sends the outcomes of applied requests to their callers on this member.
    pub fn respond(&self, responded: Vec<CompletedWrite>) {
        let mut waiters = self.0.lock();
        if waiters.is_empty() {
            return;
        }
        for (id, index, outcome) in responded {
            let position = waiters.iter().position(|(awaited, _)| *awaited == id);
            if let Some((_, waiter)) = position.and_then(|position| waiters.remove(position)) {
                waiter.send(Ok(WriteResponse { index, outcome }));
            }
        }
    }

    /// Drops all callers. They see [`SubmitError::Lost`], which leaves the outcome open.
    pub fn close(&self) {
        self.0.lock().clear();
    }
}
