//! Task groups. All tasks are spawned here, so that each has an owner that cancels and joins it.
//!
//! The SDK's compile time follows the number of generic instantiations, not its lines. Each new type in a `BTreeMap`, a
//! `spawn`, a `join_all` or one of tokio's channels compiles that code again. So spawn and join through this module,
//! which boxes the futures first. To measure, use `-Zself-profile` with `RUSTC_BOOTSTRAP=1`, and `nm -C`.
//!
//! An `async fn` is compiled in each crate that polls it. A public one with much code behind it should await a boxed
//! future from a non-generic function. A generic function should erase the types of its closure and result before it
//! calls much code, as `caught` does.
//!
//! rustc proves `Send` and `Sync` again for each future, through all nested fields of the values that it holds. Wrap
//! large, widely shared structs in `Opaque`, which ends that search.
//!
//! For the simulator, this crate reads tokio's clock, and starts blocking work and threads only through this module and
//! `worker`. No blocking job may wait for a task, because the simulator runs both on one thread.

use std::any::Any;
use std::io;
use std::mem::DropGuard;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::{AbortOnDropHandle, TaskTracker};

use super::thread_slots::{Slot, ThreadSlots};

/// How long aborted tasks may take to end. They end at their next await, so this is generous.
const ABORT_WAIT: Duration = Duration::from_secs(5);

/// A group of tasks with one owner. Clones are handles on the same group, and cheap: each request has one.
#[derive(Clone, Debug)]
pub struct Tasks(Arc<TaskSet>);

#[derive(Debug)]
struct TaskSet {
    /// What the tasks do, for the log.
    purpose: &'static str,
    tracker: TaskTracker,
    /// Asks the tasks to finish what they do and end.
    stop: CancellationToken,
    /// Drops the tasks at their next await.
    abort: CancellationToken,
}

/// Why a task has no result.
#[derive(Debug, thiserror::Error)]
pub enum TaskLost {
    #[error("the task {task} panicked")]
    Panicked { task: &'static str },
    /// The shutdown of its group dropped the task.
    #[error("the task {task} was cancelled")]
    CutOff { task: &'static str },
}

impl Tasks {
    pub fn new(purpose: &'static str) -> Self {
        let (stop, abort) = (CancellationToken::new(), CancellationToken::new());
        Tasks(Arc::new(TaskSet { purpose, tracker: TaskTracker::new(), stop, abort }))
    }

    /// Starts a task. If it panics, the panic is logged and the other tasks continue. Background work also needs the
    /// supervisor.
    pub fn spawn(&self, name: &'static str, future: impl Future<Output = ()> + Send + 'static) {
        drop(self.run(name, Box::pin(future)));
    }

    /// Spawns a task that is cancelled as soon as the group stops.
    pub fn spawn_until_stop(&self, name: &'static str, future: impl Future<Output = ()> + Send + 'static) {
        let stopped = self.0.stop.clone().run_until_cancelled_owned(Box::pin(future));
        self.spawn(name, stopped.map(drop));
    }

    /// Like [`Tasks::spawn`], on another runtime.
    pub fn spawn_on(&self, runtime: &Handle, name: &'static str, future: impl Future<Output = ()> + Send + 'static) {
        let _entered = runtime.enter();
        self.spawn(name, future);
    }

    /// Starts a task and waits for its result. The task continues when the caller is dropped.
    pub fn detached<T, F>(&self, name: &'static str, future: F) -> impl Future<Output = Result<T, TaskLost>> + use<T, F>
    where
        T: Send + 'static,
        F: Future<Output = T> + Send + 'static,
    {
        // Started before the result is awaited, so that the caller's future does not have to store this one.
        let task = self.run(name, Box::pin(future));
        async move { task.await.unwrap_or(Err(TaskLost::CutOff { task: name })) }
    }

    /// Returns when the tasks are asked to end. Every long task selects on this.
    pub async fn stopping(&self) {
        self.0.stop.cancelled().await;
    }

    /// Whether the tasks are asked to end.
    pub fn is_stopping(&self) -> bool {
        self.0.stop.is_cancelled()
    }

    /// Runs work of the caller and counts it as one of the tasks: a shutdown waits for it, and drops it after the drain
    /// time.
    pub async fn counted<T>(&self, name: &'static str, work: impl Future<Output = T>) -> Result<T, TaskLost> {
        let _counted = self.0.tracker.token();
        tokio::select! {
            biased;
            done = work => Ok(done),
            () = self.0.abort.cancelled() => Err(TaskLost::CutOff { task: name }),
        }
    }

    /// Asks the tasks to end and waits up to `drain`. Then drops the tasks that are left, and waits until they are
    /// gone.
    pub async fn shutdown(&self, drain: Duration) {
        self.0.stop.cancel();
        self.0.tracker.close();
        if tokio::time::timeout(drain, self.0.tracker.wait()).await.is_ok() {
            return;
        }
        let TaskSet { purpose, tracker, abort, .. } = &*self.0;
        tracing::debug!(purpose, tasks = tracker.len(), "cancelling tasks that have not finished after {drain:?}");
        abort.cancel();
        if tokio::time::timeout(ABORT_WAIT, tracker.wait()).await.is_err() {
            tracing::error!(purpose, tasks = tracker.len(), "some tasks did not stop; a thread is blocked");
        }
    }

    /// Takes a boxed future, so that the compiler generates this code only once for each result type, and the task does
    /// not reserve space for the future twice.
    fn run<T: Send + 'static>(
        &self,
        name: &'static str,
        future: Pin<Box<dyn Future<Output = T> + Send>>,
    ) -> JoinHandle<Result<T, TaskLost>> {
        let abort = self.0.abort.clone();
        self.0.tracker.spawn(async move {
            // Unwind-safe: the future's data is dropped with it, so no other code sees a half-changed value.
            let caught = AssertUnwindSafe(future).catch_unwind();
            tokio::select! {
                biased;
                outcome = caught => outcome.map_err(|panic| {
                    tracing::error!(task = name, panic = panic_message(&*panic), "a task panicked");
                    TaskLost::Panicked { task: name }
                }),
                () = abort.cancelled() => Err(TaskLost::CutOff { task: name }),
            }
        })
    }
}

/// Like [`futures_util::future::join_all`], which compiles about 200 functions for each type of future. This one costs
/// two allocations for each future instead.
pub fn join_all<'a, T: Send + 'static>(
    futures: impl IntoIterator<Item: Future<Output = T> + Send + 'a>,
) -> BoxFuture<'a, Vec<T>> {
    let mut erased: Vec<BoxFuture<'a, Erased>> = Vec::new();
    for future in futures {
        erased.push(Box::pin(async { Box::new(future.await) as Erased }));
    }
    join_erased(erased)
}

fn join_erased<T: Send + 'static>(futures: Vec<BoxFuture<'_, Erased>>) -> BoxFuture<'_, Vec<T>> {
    let joined = futures_util::future::join_all(futures);
    Box::pin(async {
        let mut outputs = Vec::new();
        for output in joined.await {
            outputs.push(unerase(output));
        }
        outputs
    })
}

static BLOCKING_NAMES: ThreadSlots<&str> = ThreadSlots::empty();

thread_local! {
    static BLOCKING_NAME: Arc<Slot<&'static str>> = BLOCKING_NAMES.add();
}

/// One name for each thread of this process that runs [`blocking`] work, so that an exit can say what it waits for.
pub fn blocking_names() -> Vec<&'static str> {
    BLOCKING_NAMES.collect(|name| *name)
}

/// Runs blocking work, such as file access, off the runtime's threads. The work continues when the caller is dropped.
pub async fn blocking<T: Send + 'static>(
    name: &'static str,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, TaskLost> {
    let listed = move || -> Erased {
        BLOCKING_NAME.with(|slot| *slot.lock() = Some(name));
        let _unlist = DropGuard::new((), |()| BLOCKING_NAME.with(|slot| *slot.lock() = None));
        Box::new(work())
    };
    match caught_erased(&Handle::current(), Box::new(listed)).await {
        Ok(value) => Ok(unerase(value)),
        Err(_) => Err(TaskLost::Panicked { task: name }),
    }
}

/// Like [`blocking`], for file access.
pub(crate) async fn io<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    blocking("file access", work).await.map_err(io::Error::other)?
}

/// Like [`blocking`], but returns the panic itself.
pub async fn caught<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> std::thread::Result<T> {
    caught_on(&Handle::current(), work).await
}

/// Like [`caught`], on a blocking thread of `runtime`.
pub(crate) async fn caught_on<T: Send + 'static>(
    runtime: &Handle,
    work: impl FnOnce() -> T + Send + 'static,
) -> std::thread::Result<T> {
    Ok(unerase(caught_erased(runtime, Box::new(move || Box::new(work()))).await?))
}

/// Not generic, so that it is compiled once instead of for each caller.
async fn caught_erased(runtime: &Handle, work: Box<dyn FnOnce() -> Erased + Send>) -> std::thread::Result<Erased> {
    let (done, result) = oneshot::channel();
    // Unwind-safe: the work's data is dropped with it, so no other code sees a half-changed value.
    spawn_blocking_on(runtime, Box::new(move || drop(done.send(catch_unwind(AssertUnwindSafe(work))))));
    result.await.unwrap_or_else(|_| Err(Box::new("the runtime has shut down")))
}

/// A type-erased result, which non-generic code can pass along.
pub(crate) type Erased = Box<dyn Any + Send>;

/// Restores the type of a result that the caller itself has erased.
pub(crate) fn unerase<T: 'static>(value: Erased) -> T {
    match value.downcast() {
        Ok(value) => *value,
        Err(_) => unreachable!("a result changed its type"),
    }
}

/// Starts blocking work. It is boxed, so that the compiler generates the runtime's code for it only once.
pub(crate) fn spawn_blocking(work: Box<dyn FnOnce() + Send>) {
    spawn_blocking_on(&Handle::current(), work);
}

/// Like [`spawn_blocking`], on a thread of `runtime`.
pub(crate) fn spawn_blocking_on(runtime: &Handle, work: Box<dyn FnOnce() + Send>) {
    #[cfg(test)]
    if crate::tests::virtual_time::started().is_some() {
        return crate::tests::virtual_time::spawn_blocking(work);
    }
    drop(runtime.spawn_blocking(work));
}

/// Runs `work` on `runtime`, as if the caller had awaited it: dropping the call cancels the work, and a panic
/// propagates. Returns `None` if the runtime has shut down.
pub async fn run_on<T: Send + 'static>(runtime: &Handle, work: impl Future<Output = T> + Send + 'static) -> Option<T> {
    let ended = AbortOnDropHandle::new(runtime.spawn(work)).await;
    ended.map_err(|error| error.try_into_panic().map(|panic| resume_unwind(panic))).ok()
}

/// The message of a panic.
pub fn panic_message(panic: &(dyn Any + Send)) -> &str {
    let literal = panic.downcast_ref::<&str>().copied();
    literal.or_else(|| panic.downcast_ref::<String>().map(String::as_str)).unwrap_or("no message")
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[tokio::test]
    async fn shutdown_waits_for_a_task_that_finishes_its_work() {
        let tasks = Tasks::new("test");
        let (done, wait) = oneshot::channel();
        let own = tasks.clone();
        tasks.spawn("worker", async move {
            own.stopping().await;
            tokio::task::yield_now().await;
            done.send(7).ok();
        });
        tasks.shutdown(Duration::from_secs(10)).await;
        assert_eq!(wait.await.unwrap(), 7);
    }

    #[tokio::test]
    async fn shutdown_drops_a_task_that_does_not_end() {
        let tasks = Tasks::new("test");
        let (done, wait) = oneshot::channel::<()>();
        tasks.spawn("stuck", async move {
            std::future::pending::<()>().await;
            done.send(()).ok();
        });
        tasks.shutdown(Duration::from_millis(20)).await;
        assert!(wait.await.is_err());
    }

    #[tokio::test]
    async fn the_caller_learns_that_its_task_was_cut_off() {
        let tasks = Tasks::new("test");
        let own = tasks.clone();
        let (started, begun) = oneshot::channel();
        let waiting = tokio::spawn(async move {
            let task = async move {
                started.send(()).ok();
                std::future::pending::<()>().await;
            };
            own.detached("stuck", task).await
        });
        begun.await.unwrap();
        tasks.shutdown(Duration::from_millis(1)).await;
        assert_matches!(waiting.await.unwrap(), Err(TaskLost::CutOff { task: "stuck" }));
    }

    #[tokio::test]
    async fn the_group_continues_after_a_panic() {
        let tasks = Tasks::new("test");
        let lost = tasks.detached("bad", async { panic!("on purpose") }).await;
        assert_matches!(lost.map(|(): ()| ()), Err(TaskLost::Panicked { task: "bad" }));
        assert_eq!(tasks.detached("good", async { 1 }).await.unwrap(), 1);
    }

    #[tokio::test]
    async fn a_detached_task_continues_without_its_caller() {
        let tasks = Tasks::new("test");
        let (started, begun) = oneshot::channel();
        let (go, wait) = oneshot::channel();
        let (done, result) = oneshot::channel();
        let call = tasks.detached("write", async move {
            started.send(()).ok();
            wait.await.ok();
            done.send("written").ok();
        });
        let mut call = Box::pin(call);
        tokio::select! {
            _ = &mut call => unreachable!("the task waits"),
            begun = begun => begun.unwrap(),
        }
        drop(call);
        go.send(()).unwrap();
        assert_eq!(result.await.unwrap(), "written");
    }
}
