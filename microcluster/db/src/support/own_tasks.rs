//! The database's own tasks. They run on Raft's runtime, where no application code does.
//!
//! A caller may stop polling its future, or block its runtime. So whatever others wait for, such as a lease, a request
//! number or a place in a queue, belongs to one of these tasks.
//!
//! | resource | owner |
//! |---|---|
//! | the lease, and the timeouts of a transaction | the member's transaction task |
//! | a request number, and a slot in the queue to the leader | the write's task, or the leader's sequencer |
//! | a place in the queue for a closure's or a read's thread | a task, if the caller has to wait |
//! | the turn of a membership change or a leadership transfer | a task for each change |
//! | a reader, its memory, and its hold on the write-ahead log | the thread that runs the query |

use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::supervisor::{Supervisor, Task};
use super::tasks::run_on;

#[derive(Clone)]
pub(crate) struct OwnTasks {
    pub supervisor: Supervisor,
    tracker: TaskTracker,
    runtime: Handle,
    #[cfg(test)]
    machine: u64,
}

impl OwnTasks {
    /// The owner of `tracker` joins the tasks.
    pub fn new(tracker: TaskTracker, runtime: Handle, supervisor: Supervisor) -> OwnTasks {
        OwnTasks {
            supervisor,
            tracker,
            runtime,
            #[cfg(test)]
            machine: crate::tests::virtual_time::machine(),
        }
    }

    /// Starts a task, which must end when the database shuts down.
    pub fn spawn(&self, task: impl Future<Output: Send> + Send + 'static) {
        self.spawn_boxed(task.map(drop).boxed());
    }

    /// Not generic, so that tokio's task is compiled once.
    fn spawn_boxed(&self, task: BoxFuture<'static, ()>) {
        self.tracker.spawn_on(self.adopt(task), &self.runtime);
    }

    /// Starts a background task that restarts after a panic, until `stop` cancels it.
    pub fn spawn_restarting<C: Clone + Send + 'static, F: Future<Output = ()> + Send + 'static>(
        &self,
        name: &str,
        stop: &CancellationToken,
        context: &C,
        start: impl Fn(C, Arc<Task>) -> F + Send + 'static,
    ) {
        let task = self.supervisor.restarting(name, context, start);
        self.spawn(stop.clone().run_until_cancelled_owned(task));
    }

    /// Like [`OwnTasks::spawn`], for a background task whose panic stops Raft and the daemon.
    pub fn spawn_critical(&self, name: &str, task: impl Future<Output: Send> + Send + 'static) {
        self.spawn_boxed(self.supervisor.critical(name, Box::pin(async { drop(task.await) })));
    }

    /// Runs `work` for the caller, whether or not that polls. Dropping the call cancels the work. `None` if the runtime
    /// has shut down.
    pub async fn run<T: Send + 'static>(&self, work: impl Future<Output = T> + Send + 'static) -> Option<T> {
        run_on(&self.runtime, self.adopt(work)).await
    }

    pub fn runtime(&self) -> &Handle {
        &self.runtime
    }

    /// On virtual time, `task` stands still together with this member.
    pub fn adopt<F: Future>(&self, task: F) -> impl Future<Output = F::Output> + use<F> {
        #[cfg(test)]
        let task = crate::tests::virtual_time::as_task_of(self.machine, task);
        task
    }
}
