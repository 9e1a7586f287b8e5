//! Blocks a thread on a future. The future runs on a runtime of the adapter, so it needs nothing from the caller's.

use std::panic::resume_unwind;
use std::sync::{LazyLock, mpsc};

use tokio::runtime::{Builder, Handle, Runtime};

/// Runs the calls of all connections. It runs no application code, so no caller can block it.
pub(crate) static CALLS: LazyLock<Runtime> = LazyLock::new(|| start("rusqlite"));
/// Runs daemons, whose hooks, jobs and handlers may use connections.
pub(crate) static DAEMONS: LazyLock<Runtime> = LazyLock::new(|| start("microcluster"));

#[allow(clippy::expect_used, reason = "`std::thread::spawn` panics in the same situation")]
fn start(name: &str) -> Runtime {
    Builder::new_multi_thread().thread_name(name).enable_all().build().expect("cannot start the threads of a runtime")
}

/// Runs a call of a connection. A thread outside any runtime polls it itself, which saves two thread switches.
pub(crate) fn run_call<T: Send + 'static>(future: impl Future<Output = T> + Send + 'static) -> T {
    let is_plain_thread = Handle::try_current().is_err_and(|error| error.is_missing_context());
    // The guards in a future that is polled during a panic would take that panic for their own.
    if is_plain_thread && !std::thread::panicking() { CALLS.block_on(future) } else { wait_for(&CALLS, future) }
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
    use std::thread;

    use super::*;

    #[test]
    fn a_call_switches_threads_only_inside_a_runtime() {
        let stays = || run_call(async { thread::current().id() }) == thread::current().id();
        assert!(stays());
        assert!(!Builder::new_current_thread().build().unwrap().block_on(async { stays() }));
    }
}
