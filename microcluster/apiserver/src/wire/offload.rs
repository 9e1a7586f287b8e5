//! Keeps CPU-heavy requests from blocking the runtime, which has only one worker thread on a small machine.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::pin;

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::{block_in_place, yield_now};

/// The size of an object that takes about a millisecond to read, check and store.
const LARGE: usize = 32 << 10;

tokio::task_local! {
    /// Whether the work of this task is large from now on.
    static IS_LARGE: Cell<bool>;
}

/// Does the work of a request. Once it has announced much, other tasks run concurrently.
pub(crate) async fn spare<T>(work: impl Future<Output = T>) -> T {
    let mut work = pin!(work);
    let poll = poll_fn(|context| match IS_LARGE.with(Cell::get) && has_other_threads() {
        true => block_in_place(|| work.as_mut().poll(context)),
        false => work.as_mut().poll(context),
    });
    IS_LARGE.scope(Cell::new(false), poll).await
}

/// Announces that the request is about to work on `bytes` bytes.
pub(crate) async fn announce(bytes: usize) {
    if bytes >= LARGE && IS_LARGE.try_with(|is_large| !is_large.replace(true)).unwrap_or(false) {
        // The next poll is the one that leaves its thread to others.
        yield_now().await;
    }
}

/// A runtime of one thread has no other one that could continue.
fn has_other_threads() -> bool {
    Handle::try_current().is_ok_and(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread)
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use super::*;

    #[test]
    fn others_continue_during_a_large_request() {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).build().unwrap();
        let (sender, receiver) = channel();
        // The work blocks its thread until the other task has run, which needs the only thread of the runtime.
        let large = runtime.spawn(spare(async move {
            announce(LARGE).await;
            receiver.recv().unwrap()
        }));
        runtime.spawn(async move { sender.send("done").unwrap() });
        assert_eq!(runtime.block_on(large).unwrap(), "done");
    }

    #[tokio::test]
    async fn a_runtime_of_one_thread_does_the_work_itself() {
        spare(announce(LARGE)).await;
        // Outside of a request nothing happens.
        announce(LARGE).await;
    }
}
