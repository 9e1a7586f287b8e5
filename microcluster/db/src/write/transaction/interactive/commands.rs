//! The messages from an [`AsyncTransaction`](super::AsyncTransaction) to its group.

use std::sync::Arc;

use tokio::sync::{mpsc, oneshot};

use crate::entry::Error;
use crate::state::work_unit::WorkUnit;
use crate::write::transaction::run::Run;

/// The group's end of a transaction.
pub(in crate::write::transaction) struct Commands {
    /// Unbounded, because a caller waits for each result before it sends the next command.
    pub(super) receiver: mpsc::UnboundedReceiver<Command>,
    pub(super) started: Option<oneshot::Sender<Arc<WorkUnit>>>,
}

pub(in crate::write::transaction) enum Command {
    Run(Box<dyn Call>),
    /// The daemon works for the transaction, from when `started` is dropped until the sender of `done` is. The
    /// predecessors are committed first.
    Wait {
        started: oneshot::Sender<()>,
        done: oneshot::Receiver<()>,
    },
    Commit,
}

/// Work inside a transaction. It may run several times, and responds once.
pub(in crate::write::transaction) trait Call: Send {
    /// The size of its SQL and its parameters.
    fn bytes(&self) -> usize;
    /// Returns whether it has succeeded.
    fn run(&mut self, run: &Run) -> bool;
    /// Sends the result of the last run.
    fn respond(&mut self);
    fn fail(self: Box<Self>, error: Error);
}

/// A result, and the last inserted rowid after it.
pub(super) type Response<T> = (Result<T, Error>, i64);

struct ClosureCall<T, F> {
    work: F,
    bytes: usize,
    response: Option<Response<T>>,
    sender: Option<oneshot::Sender<Response<T>>>,
}

impl Commands {
    /// Lets `begin()` return. If its caller has given up, the commands end.
    pub fn start(&mut self, work_unit: &Arc<WorkUnit>) {
        drop(self.started.take().map(|started| started.send(Arc::clone(work_unit))));
    }

    /// `None` once the transaction is dropped.
    pub async fn next(&mut self) -> Option<Command> {
        self.receiver.recv().await
    }
}

impl Command {
    pub(super) fn run<T: Send + 'static>(
        bytes: usize,
        work: impl Fn(&Run) -> Result<T, Error> + Send + 'static,
    ) -> (Command, oneshot::Receiver<Response<T>>) {
        let (sender, receiver) = oneshot::channel();
        (Command::Run(Box::new(ClosureCall { work, bytes, response: None, sender: Some(sender) })), receiver)
    }
}

impl<T: Send, F: Fn(&Run) -> Result<T, Error> + Send> Call for ClosureCall<T, F> {
    fn bytes(&self) -> usize {
        self.bytes
    }

    fn run(&mut self, run: &Run) -> bool {
        let result = (self.work)(run);
        let is_ok = result.is_ok();
        self.response = self.sender.is_some().then(|| (result, run.last_insert_rowid.get()));
        is_ok
    }

    fn respond(&mut self) {
        drop(self.sender.take().zip(self.response.take()).map(|(sender, response)| sender.send(response)));
    }

    fn fail(mut self: Box<Self>, error: Error) {
        self.response = Some((Err(error), 0));
        self.respond();
    }
}
