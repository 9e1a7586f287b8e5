//! The supervisor of a daemon's background tasks. Each task has a name, a backoff, a last error and a rule for panics.
//!
//! A task that derives its state from the database or from files is [restarted](Supervisor::restarting). A task whose
//! state others rely on, such as a queue or a half-finished join, is [critical](Supervisor::critical): its panic stops
//! Raft and the daemon.
//!
//! A [`Periodic`] task declares its period and triggers, and [`Task::repeat`] runs its loop and records each result.
//!
//! The supervisor only wraps futures. Their owners spawn, cancel and join them.
//!
//! Tasks that only follow events, or that run a protocol such as an upgrade, have their own loops. So do subtasks,
//! which report through their parent. The loop that feeds systemd's watchdog is not supervised, because systemd itself
//! acts on its failure.

mod periodic;
mod task;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock, Weak};

use futures_util::future::BoxFuture;
use microcluster_client::TaskStatus;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::tasks::Tasks;

pub use periodic::{Attempt, FirstRun, Period, Periodic, Schedule};
pub use task::{RetryPolicy, Task};

/// Cheap to clone.
#[derive(Clone, Default)]
pub struct Supervisor(Arc<Registry>);

#[derive(Default)]
struct Registry {
    tasks: Mutex<Vec<Weak<Task>>>,
    /// The first panic of a critical task.
    fatal_panic: OnceLock<String>,
    failed: CancellationToken,
}

type Start<'a> = Box<dyn Fn(Arc<Task>) -> BoxFuture<'a, ()> + Send + 'a>;

impl Supervisor {
    /// Runs a task until it returns, and restarts it after a panic. Each start gets a clone of `context`.
    pub fn restarting<'a, C: Clone + Send + 'a, F: Future<Output = ()> + Send + 'a>(
        &self,
        name: &str,
        context: &C,
        start: impl Fn(C, Arc<Task>) -> F + Send + 'a,
    ) -> BoxFuture<'a, ()> {
        let context = context.clone();
        restart(self.register(name), Box::new(move |task| Box::pin(start(context.clone(), task))))
    }

    /// Spawns a [restarting](Supervisor::restarting) task, which is cancelled when `owner` stops.
    pub fn spawn<C: Clone + Send + 'static, F: Future<Output = ()> + Send + 'static>(
        &self,
        owner: &Tasks,
        name: &str,
        context: &C,
        start: impl Fn(C, Arc<Task>) -> F + Send + 'static,
    ) {
        owner.spawn_until_stop("supervisor", self.restarting(name, context, start));
    }

    /// Runs a task that cannot be restarted. If it panics, [`Supervisor::fatal_panic`] completes.
    pub fn critical(&self, name: &str, work: BoxFuture<'static, ()>) -> BoxFuture<'static, ()> {
        let (task, registry) = (self.register(name), Arc::clone(&self.0));
        Box::pin(async move {
            if let Err(panic) = task.catch_panic(work).await {
                registry.fatal_panic.get_or_init(|| format!("the task {:?} panicked: {panic}", task.name));
                registry.failed.cancel();
            }
        })
    }

    /// Waits until a critical task has panicked, and describes that panic.
    pub async fn fatal_panic(&self) -> String {
        self.0.failed.cancelled().await;
        self.0.fatal_panic.get().cloned().unwrap_or_default()
    }

    /// Makes all failing tasks retry immediately, because an outage that may explain their errors is over.
    pub fn retry_all(&self) {
        self.tasks().iter().for_each(|task| task.retry_now());
    }

    /// The running tasks that have had an error, by name.
    pub fn report(&self) -> BTreeMap<String, TaskStatus> {
        self.tasks().iter().filter_map(|task| Some((task.name.clone(), task.status()?))).collect()
    }

    /// The running tasks.
    pub fn tasks(&self) -> Vec<Arc<Task>> {
        self.0.tasks.lock().iter().filter_map(Weak::upgrade).collect()
    }

    fn register(&self, name: &str) -> Arc<Task> {
        let (task, mut tasks) = (Arc::new(Task::new(name)), self.0.tasks.lock());
        tasks.retain(|task| task.strong_count() > 0);
        tasks.push(Arc::downgrade(&task));
        task
    }
}

/// Not generic, so that it is compiled once.
fn restart(task: Arc<Task>, start: Start<'_>) -> BoxFuture<'_, ()> {
    Box::pin(async move {
        loop {
            let work = start(Arc::clone(&task));
            let Err(panic) = task.catch_panic(work).await else { return };
            tokio::time::sleep_until(task.schedule_restart(&panic)).await;
        }
    })
}
