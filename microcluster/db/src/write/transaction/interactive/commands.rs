//! The messages from an [`AsyncTransaction`](super::AsyncTransaction) to its group.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::loan::Loan;
use crate::entry::Error;
use crate::state::work_unit::WorkUnit;
use crate::write::transaction::run::Run;

/// The group's end of a transaction.
pub(in crate::write::transaction) struct Commands {
    /// Unbounded, because a caller waits for each result before it sends the next command.
    receiver: mpsc::UnboundedReceiver<Command>,
    started: Option<oneshot::Sender<Arc<WorkUnit>>>,
    loan: Arc<Mutex<Loan>>,
}

/// The caller's end of a transaction. Dropping it rolls the transaction back.
pub(super) struct CommandSender {
    sender: mpsc::UnboundedSender<Command>,
    loan: Weak<Mutex<Loan>>,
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

impl CommandSender {
    /// If the transaction is over, the command is dropped.
    pub fn send(&self, command: Command) {
        self.loan.upgrade().inspect(|loan| loan.lock().commands += 1);
        drop(self.sender.send(command));
    }

    /// See [`Loan::with`].
    pub fn with_lent<T>(&self, work: impl FnOnce(&Run) -> Option<T>) -> Option<T> {
        self.loan.upgrade()?.lock().with(work)
    }
}

impl Commands {
    pub(super) fn channel(started: oneshot::Sender<Arc<WorkUnit>>) -> (CommandSender, Commands) {
        let ((sender, receiver), loan) = (mpsc::unbounded_channel(), Arc::new(Mutex::new(Loan::new())));
        (CommandSender { sender, loan: Arc::downgrade(&loan) }, Commands { receiver, started: Some(started), loan })
    }

    /// Lets `begin()` return. If its caller has given up, the commands end.
    pub fn start(&mut self, work_unit: &Arc<WorkUnit>) {
        drop(self.started.take().map(|started| started.send(Arc::clone(work_unit))));
    }

    /// `None` once the transaction is dropped.
    pub async fn next(&mut self) -> Option<Command> {
        let command = self.receiver.recv().await?;
        self.loan.lock().commands -= 1;
        Some(command)
    }

    /// Like [`Commands::next`], but the caller may use the run meanwhile. Gives up with the result of `idle`, which
    /// gets the time of the last use. There is no run after a panic of the caller.
    pub async fn next_lending<I: Future>(
        &mut self,
        run: Run,
        idle: impl Fn(Instant) -> I,
    ) -> Option<(Run, Result<Option<Command>, I::Output>)> {
        self.loan.lock().lend(run);
        let next = loop {
            let used_at = self.loan.lock().used_at;
            tokio::select! {
                biased;
                command = self.receiver.recv() => break Ok(command),
                reason = idle(used_at) => if self.loan.lock().used_at == used_at { break Err(reason) },
            }
        };
        let mut loan = self.loan.lock();
        loan.commands -= usize::from(matches!(next, Ok(Some(_))));
        Some((loan.run.take()?, next))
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
