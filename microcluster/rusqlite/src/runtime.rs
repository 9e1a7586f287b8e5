//! Blocks a thread on a future. The future runs on other threads, so it needs nothing from the caller's runtime.

use std::panic::resume_unwind;
use std::sync::{LazyLock, mpsc};

use tokio::runtime::{Builder, Runtime};

/// Runs the calls of all connections. It runs no application code, so no caller can block it.
pub(crate) static CALLS: LazyLock<Runtime> = LazyLock::new(|| start("rusqlite"));
/// Runs daemons, whose hooks, jobs and handlers may use connections.
pub(crate) static DAEMONS: LazyLock<Runtime> = LazyLock::new(|| start("microcluster"));

#[allow(clippy::expect_used, reason = "`std::thread::spawn` panics in the same situation")]
fn start(name: &str) -> Runtime {
    Builder::new_multi_thread().thread_name(name).enable_all().build().expect("cannot start the threads of a runtime")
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
