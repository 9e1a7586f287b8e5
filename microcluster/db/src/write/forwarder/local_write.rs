//! A plain write on the leader, which usually needs no task: the caller queues it, and the writer thread releases its
//! request number and responds.
//!
//! If the write is rejected, lost or slow, it is handed over to the same task that a follower's write has. That task
//! continues the first attempt, so deadlines and retries have one implementation.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use super::Forwarder;
use super::forward_to_leader::Queued;
use super::plain_write::PendingWrite;
use crate::entry::{SubmitError, WriteResponse};
use crate::state::{Recipient, ResponseSender};

/// A write gets its task after one to two times this long. That is far below the timeouts that the task enforces.
const SPAWN_DELAY: Duration = Duration::from_millis(50);

/// The writes that may still need a task, oldest first. One timer serves them all.
#[derive(Default)]
pub(super) struct LocalWrites {
    writes: Mutex<VecDeque<(Instant, Weak<LocalWrite>)>>,
    pushed: Notify,
}

struct LocalWrite {
    /// Weak, because the forwarder's sequencer owns the write.
    forwarder: Weak<Forwarder>,
    queued_at: Instant,
    stage: Mutex<Stage>,
}

struct Stage {
    /// `None` once the write is finished, or has a task.
    pending: Option<PendingWrite>,
    /// Passes the sequencer's response to that task.
    task: Option<ResponseSender>,
}

impl Forwarder {
    pub(super) fn queue_locally(self: &Arc<Self>, pending: PendingWrite) {
        let (submission, terms) = (pending.write.submission.clone(), pending.write.terms.clone());
        let stage = Mutex::new(Stage { pending: Some(pending), task: None });
        let write = Arc::new(LocalWrite { forwarder: Arc::downgrade(self), queued_at: Instant::now(), stage });
        self.sequencer.enqueue(submission, terms, ResponseSender::to(Arc::clone(&write) as _));
        self.local_writes.push(&write);
    }
}

impl LocalWrites {
    pub async fn hand_over_slow_writes(self: Arc<Self>) {
        loop {
            self.pushed.notified().await;
            while !self.writes.lock().is_empty() {
                sleep(SPAWN_DELAY).await;
                while let Some(write) = self.pop_slow() {
                    write.upgrade().inspect(|write| write.hand_over());
                }
            }
        }
    }

    fn push(&self, write: &Arc<LocalWrite>) {
        let mut writes = self.writes.lock();
        writes.pop_front_if(|(_, oldest)| oldest.strong_count() == 0);
        writes.push_back((write.queued_at, Arc::downgrade(write)));
        drop(writes);
        self.pushed.notify_one();
    }

    fn pop_slow(&self) -> Option<Weak<LocalWrite>> {
        self.writes.lock().pop_front_if(|(queued_at, _)| queued_at.elapsed() >= SPAWN_DELAY).map(|(_, write)| write)
    }
}

impl LocalWrite {
    /// Gives the write a task, unless it has one or is finished.
    fn hand_over(&self) {
        let mut stage = self.stage.lock();
        let Some(mut pending) = stage.pending.take() else { return };
        let (sender, response) = ResponseSender::channel();
        stage.task = Some(sender);
        drop(stage);
        *pending.write.queued.get_mut() = Some(Queued { at: self.queued_at, response });
        // Without the forwarder, there is no caller and no session either.
        if let Some(forwarder) = self.forwarder.upgrade() {
            forwarder.spawn_sender(pending);
        }
    }
}

impl Recipient for LocalWrite {
    fn receive(&self, response: Result<WriteResponse, SubmitError>) {
        if response.is_err() {
            self.hand_over();
        }
        let mut stage = self.stage.lock();
        let (pending, task) = (stage.pending.take(), stage.task.take());
        drop(stage);
        match (pending, task, response) {
            (Some(pending), _, Ok(response)) => pending.finish(Ok(Some(response))),
            (_, Some(task), response) => task.send(response),
            // A write gets only one response.
            _ => {}
        }
    }
}
