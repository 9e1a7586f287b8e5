//! Runs a test on one thread and on tokio's paused clock, which jumps to the next timer whenever all tasks wait.
//!
//! The jobs of the database's threads become tasks of that thread. A job runs in one step, after the latency that the
//! test has set for its machine. So the load of the real machine changes nothing. A statement can [spend] time, and a
//! machine can be [frozen](freeze).

mod entropy;

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::task::{Poll, Waker, ready};
use std::time::Duration;

use futures_util::FutureExt;
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until};

use crate::NodeId;
use crate::support::worker::{Serve, step};

/// The thread that writes and syncs the Raft log.
pub(crate) const LOG: &str = "raft-log";
/// The thread that executes and applies entries.
pub(crate) const WRITER: &str = "sqlite-writer";
/// In place of a thread's name: marks a machine whose threads spend their latency computing.
const COMPUTING: &str = "computing";
/// The wall clock at the start, in milliseconds since 1970.
const START_MS: i64 = 1_800_000_000_000;
/// How much of the time that a statement spends passes for all machines at once.
const SHARED_STEP_MAX: Duration = Duration::from_millis(15);

type Latencies = BTreeMap<(NodeId, &'static str), RangeInclusive<Duration>>;

struct Simulation {
    started: Instant,
    latencies: watch::Sender<Latencies>,
}

thread_local! {
    static SIMULATION: OnceCell<Simulation> = const { OnceCell::new() };
    /// The frozen machines, with the tasks that wait for them.
    static FROZEN: RefCell<BTreeMap<NodeId, Vec<Waker>>> = const { RefCell::new(BTreeMap::new()) };
    /// How long the current task has to stand still after this poll.
    static SPENT: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

tokio::task_local! {
    static MACHINE: NodeId;
}

/// Runs a test with the first of the [seeds](super::seeds).
pub(crate) fn run<T: Send>(test: impl AsyncFnOnce() -> T + Send) -> T {
    run_seeded(super::seeds::seeds(1)[0], test)
}

pub(crate) fn run_seeded<T: Send>(seed: u64, test: impl AsyncFnOnce() -> T + Send) -> T {
    // A new thread has drawn no random numbers yet.
    let run = move || {
        entropy::seed_this_thread(seed);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
        runtime.block_on(async {
            let simulation = Simulation { started: Instant::now(), latencies: watch::Sender::default() };
            SIMULATION.with(|cell| drop(cell.set(simulation)));
            Box::pin(test()).await
        })
    };
    std::thread::scope(|scope| scope.spawn(run).join()).unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// When the test began. `None` on real time.
pub(crate) fn started() -> Option<Instant> {
    SIMULATION.try_with(|cell| Some(cell.get()?.started)).ok().flatten()
}

/// The wall clock. `None` on real time.
pub(crate) fn now_ms() -> Option<i64> {
    Some(START_MS + started()?.elapsed().as_millis() as i64)
}

/// The threads that `opening` starts belong to this machine.
pub(crate) async fn on_machine<T>(id: NodeId, opening: impl Future<Output = T>) -> T {
    MACHINE.scope(id, opening).await
}

/// Sets how long each job of a machine's thread takes, also the current one.
pub(crate) fn set_latency(id: NodeId, thread: &'static str, latency: RangeInclusive<Duration>) {
    latencies().send_modify(|latencies| _ = latencies.insert((id, thread), latency));
}

/// Makes each sync of a machine's log take this long.
pub(crate) fn slow_down_log(id: NodeId, latency: Duration) {
    set_latency(id, LOG, latency..=latency);
}

/// Makes each job of a machine's writer thread compute for this long, as for an index build.
pub(crate) fn keep_writer_busy(id: NodeId, time: Duration) {
    [WRITER, COMPUTING].into_iter().for_each(|thread| set_latency(id, thread, time..=time));
}

/// Lets `time` pass within a step of SQLite. The clock advances enough to end a trial. For the rest, only the current
/// task stands still, after the step, because all tasks share the thread.
pub(crate) fn spend(time: Duration) {
    if started().is_some() {
        // The first poll moves the clock.
        tokio::time::advance(time.min(SHARED_STEP_MAX)).now_or_never();
        SPENT.set(SPENT.get() + time.saturating_sub(SHARED_STEP_MAX));
    }
}

/// Stops or resumes the threads and the tasks of a machine, except those inside openraft.
pub(crate) fn freeze(id: NodeId, is_frozen: bool) {
    if is_frozen {
        FROZEN.with_borrow_mut(|frozen| _ = frozen.entry(id).or_default());
    } else {
        FROZEN.with_borrow_mut(|frozen| frozen.remove(&id)).into_iter().flatten().for_each(Waker::wake);
    }
}

/// Makes `task` stand still while its machine is frozen, and for the time that its statements spend.
pub(crate) fn as_task_of<F: Future>(id: NodeId, task: F) -> impl Future<Output = F::Output> {
    let (mut task, mut stall) = (Box::pin(MACHINE.scope(id, task)), None::<std::pin::Pin<Box<tokio::time::Sleep>>>);
    std::future::poll_fn(move |context| {
        if let Some(sleep) = &mut stall {
            ready!(sleep.poll_unpin(context));
            stall = None;
        }
        if FROZEN
            .with_borrow_mut(|frozen| frozen.get_mut(&id).map(|tasks| tasks.push(context.waker().clone())).is_some())
        {
            return Poll::Pending;
        }
        // Other tasks do not stand still for what they have spent.
        SPENT.take();
        let (polled, spent) = (task.as_mut().poll(context), SPENT.take());
        if !spent.is_zero() {
            stall = Some(Box::pin(sleep(spent)));
            context.waker().wake_by_ref();
        }
        polled
    })
}

/// In place of a blocking thread.
pub(crate) fn spawn_blocking(work: Box<dyn FnOnce() + Send>) {
    tokio::spawn(as_task_of(machine(), async {
        if rand::random_ratio(1, 4) {
            sleep(Duration::from_millis(1)).await;
        }
        work();
    }));
}

/// In place of a worker's thread. Returns the function that joins it.
pub(crate) fn spawn_worker<S: Serve>(server: S, jobs: mpsc::Receiver<S::Job>) -> Box<dyn FnOnce() + Send + Sync> {
    let (pace, id, started) = (server.pace(), machine(), Instant::now());
    let is_computing = move || latencies().borrow().contains_key(&(id, COMPUTING));
    pace.set_clock(Box::new(move || if is_computing() { started.elapsed() } else { Duration::ZERO }));
    let queue = Arc::new(Mutex::new(Queue { server: Some(Box::new(server)), current: None, jobs }));
    let (serving, key) = (Arc::clone(&queue), (machine(), S::NAME));
    let task = tokio::spawn(as_task_of(id, async move {
        while std::future::poll_fn(|context| serving.lock().poll_next(context)).await {
            pace.start_job();
            wait_for_latency(key).await;
            serving.lock().run_current();
            pace.finish_job();
        }
        serving.lock().server = None;
    }));
    Box::new(move || {
        task.abort();
        let mut queue = queue.lock();
        queue.run_current();
        while let Ok(job) = queue.jobs.try_recv() {
            queue.current = Some(job);
            queue.run_current();
        }
        queue.server = None;
    })
}

struct Queue<S: Serve> {
    server: Option<Box<S>>,
    /// The job that waits for its latency.
    current: Option<S::Job>,
    jobs: mpsc::Receiver<S::Job>,
}

impl<S: Serve> Queue<S> {
    /// `false` once the queue is closed.
    fn poll_next(&mut self, context: &mut std::task::Context<'_>) -> Poll<bool> {
        self.current = ready!(self.jobs.poll_recv(context));
        Poll::Ready(self.current.is_some())
    }

    fn run_current(&mut self) {
        if let Some(job) = self.current.take() {
            step(&mut self.server, job, &mut self.jobs);
        }
    }
}

async fn wait_for_latency(key: (NodeId, &'static str)) {
    let (begun, share, mut latencies) = (Instant::now(), rand::random(), latencies().subscribe());
    loop {
        let Some(range) = latencies.borrow_and_update().get(&key).cloned() else { return };
        let latency = *range.start() + (*range.end() - *range.start()).mul_f64(share);
        // A timer waits for at least a millisecond.
        if latency < Duration::from_millis(1) {
            return;
        }
        tokio::select! {
            () = sleep_until(begun + latency) => return,
            _ = latencies.changed() => {}
        }
    }
}

pub(crate) fn machine() -> NodeId {
    MACHINE.try_with(|id| *id).unwrap_or_default()
}

fn latencies() -> watch::Sender<Latencies> {
    SIMULATION.with(|cell| cell.get().expect("the test runs on virtual time").latencies.clone())
}
