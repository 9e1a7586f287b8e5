//! Executes one hook so that it harms only itself if it blocks.
//!
//! With a multi-threaded runtime, a separate thread polls the hook, in the context of that runtime. Unlike a thread of
//! the runtime, it delays neither other tasks nor the exit of the process. An application with a current-thread runtime
//! may rely on its single thread, so there the caller polls the hook, and blocking is only reported.

use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};
use std::{future, io};

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::oneshot;

use crate::membership::hooks::calls::HookError;

/// A hook blocks if one poll takes this long.
const BLOCKING_MIN: Duration = Duration::from_secs(1);
/// As large as a main thread's stack, because the application may have enlarged those of its runtime.
const STACK_BYTES: usize = 8 << 20;

pub(super) type Call = BoxFuture<'static, Result<(), HookError>>;

/// The thread for hooks. It starts with the first one, and exits when this is dropped and no hook blocks it.
#[derive(Default)]
pub(super) struct HookThread(Mutex<Option<mpsc::Sender<BoxFuture<'static, ()>>>>);

/// Measures how long one call of a hook blocks.
pub(super) struct Stopwatch {
    pub hook: &'static str,
    /// Whether the hook runs on the application's only thread.
    pub is_inline: bool,
    deadline: Instant,
    /// The time in finished polls, and the start of the current one.
    polls: Mutex<(Duration, Option<Instant>)>,
}

impl HookThread {
    /// Starts a call on the thread. Dropping the result drops the call at its next await.
    pub fn start(&self, runtime: &Handle, hook: &'static str, call: Call) -> io::Result<Call> {
        let (mut done, result) = oneshot::channel();
        let job = Box::pin(async move {
            let outcome = tokio::select! {
                biased;
                () = done.closed() => return,
                outcome = call => outcome,
            };
            done.send(outcome).ok();
        });
        let mut jobs = self.0.lock();
        let sender = jobs.take().map_or_else(|| spawn_thread(runtime.clone()), Ok)?;
        sender.send(job).map_err(|_| io::Error::other("the thread has panicked"))?;
        *jobs = Some(sender);
        Ok(Box::pin(async move { result.await.unwrap_or(Err(HookError::Panicked { hook })) }))
    }
}

fn spawn_thread(runtime: Handle) -> io::Result<mpsc::Sender<BoxFuture<'static, ()>>> {
    // The channel holds at most one job, because each holds the runner's lock.
    let (sender, jobs) = mpsc::channel::<BoxFuture<'static, ()>>();
    let thread = std::thread::Builder::new().name("hooks".to_owned()).stack_size(STACK_BYTES);
    thread.spawn(move || jobs.into_iter().for_each(|job| runtime.block_on(job)))?;
    Ok(sender)
}

impl Stopwatch {
    pub fn new(runtime: &Handle, hook: &'static str, timeout: Duration) -> Stopwatch {
        let is_inline = runtime.runtime_flavor() == RuntimeFlavor::CurrentThread;
        Stopwatch { hook, is_inline, deadline: Instant::now() + timeout, polls: Mutex::default() }
    }

    /// The same call, with each poll measured.
    pub fn measure(self: Arc<Self>, mut call: Call) -> Call {
        Box::pin(future::poll_fn(move |context| {
            let started_at = *self.polls.lock().1.insert(Instant::now());
            let polled = call.as_mut().poll(context);
            let mut polls = self.polls.lock();
            *polls = (polls.0 + started_at.elapsed(), None);
            polled
        }))
    }

    /// How long the hook has occupied its thread so far.
    pub fn blocked_time(&self) -> Duration {
        let (finished, current) = *self.polls.lock();
        finished + current.map_or(Duration::ZERO, |started_at| started_at.elapsed())
    }

    /// Describes the harm, if the hook is blocking the whole application, or other hooks beyond its timeout.
    pub fn report(&self) -> Option<String> {
        let blocked = self.polls.lock().1?.elapsed();
        let (hook, seconds) = (self.hook, blocked.as_secs());
        if blocked < BLOCKING_MIN {
            None
        } else if self.is_inline {
            Some(format!("{hook} has blocked the application's only thread for {seconds} s"))
        } else {
            (Instant::now() >= self.deadline)
                .then(|| format!("{hook} has exceeded its timeout, and has blocked for {seconds} s"))
        }
    }

    /// Logs the first report. Must not run on the application's runtime.
    pub async fn warn_of_blocking(self: Arc<Self>) {
        loop {
            tokio::time::sleep(BLOCKING_MIN).await;
            if let Some(report) = self.report() {
                return tracing::warn!("the hook {report}; use tokio::process or spawn_blocking in hooks");
            }
        }
    }
}
