//! Blocks a thread on a future. The future runs on a runtime of the adapter, so it needs nothing from the caller's.

use std::panic::resume_unwind;
use std::pin::pin;
use std::sync::{Arc, LazyLock, mpsc};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};

use tokio::runtime::{Builder, Runtime, worker_index};
use tokio::task::coop::unconstrained;

/// Runs the calls of all connections. It runs no application code, so no caller can block it.
pub(crate) static CALLS: LazyLock<Runtime> = LazyLock::new(|| start("rusqlite"));
/// Runs daemons, whose hooks, jobs and handlers may use connections.
pub(crate) static DAEMONS: LazyLock<Runtime> = LazyLock::new(|| start("microcluster"));

#[allow(clippy::expect_used, reason = "`std::thread::spawn` panics in the same situation")]
fn start(name: &str) -> Runtime {
    Builder::new_multi_thread().thread_name(name).enable_all().build().expect("cannot start the threads of a runtime")
}

/// Runs a call of a connection. The calling thread polls it itself, which saves two thread switches. The worker of a
/// runtime does not, because a task that it wakes could not run until the call has returned.
pub(crate) fn run_call<T: Send + 'static>(future: impl Future<Output = T> + Send + 'static) -> T {
    // The guards in a future that is polled during a panic would take that panic for their own.
    if worker_index().is_some() || thread::panicking() {
        return wait_for(&CALLS, future);
    }
    // Not `block_on`, which panics inside another one.
    let (_entered, waker) = (CALLS.enter(), Waker::from(Arc::new(Unpark(thread::current()))));
    let mut future = pin!(unconstrained(future));
    loop {
        match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(output) => return output,
            Poll::Pending => thread::park(),
        }
    }
}

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// Runs `future` on `runtime`, and returns its output or continues its panic.
pub(crate) fn wait_for<T: Send + 'static>(runtime: &Runtime, future: impl Future<Output = T> + Send + 'static) -> T {
    let (sender, receiver) = mpsc::sync_channel(1);
    runtime.spawn(async move { sender.send(tokio::spawn(future).await).ok() });
    match receiver.recv() {
        Ok(Ok(output)) => output,
        Ok(Err(error)) => resume_unwind(error.into_panic()),
        Err(mpsc::RecvError) => unreachable!("the runtimes are never dropped"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_switches_threads_only_on_a_worker() {
        let call = || async {
            for _ in 0..1_000 {
                tokio::task::coop::consume_budget().await;
            }
            tokio::task::yield_now().await;
            tokio::time::sleep(std::time::Duration::from_millis(1)).await;
            thread::current().id()
        };
        let stays = move || run_call(call()) == thread::current().id();
        let runtime = Builder::new_multi_thread().worker_threads(1).build().unwrap();
        assert!(stays() && runtime.block_on(async { stays() }));
        assert!(runtime.block_on(runtime.spawn_blocking(stays)).unwrap());
        assert!(!runtime.block_on(runtime.spawn(async move { stays() })).unwrap());
        assert!(!Builder::new_current_thread().build().unwrap().block_on(async { stays() }));
    }
}
