//! Polls the future that serves a group's interactive transactions.
//!
//! A task of the application's runtime does that, so that a statement needs no switch to another thread. But that
//! runtime may be blocked. The future therefore uses the timers and threads of the database's own runtime, and a
//! blocking thread polls it whenever the task is late.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use futures_util::task::AtomicWaker;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use crate::support::own_tasks::OwnTasks;
use crate::support::tasks::spawn_blocking;

/// Completes with the future's output, or with `None` after a panic. Dropping it drops the future, without waiting for
/// a poll that is under way.
pub(super) struct Driver<T> {
    shared: Arc<Shared>,
    output: oneshot::Receiver<T>,
}

struct Shared {
    /// Locked during a poll. `None` once it is over.
    future: Mutex<Option<BoxFuture<'static, ()>>>,
    runtime: Handle,
    task: AtomicWaker,
    /// The future has to be polled.
    is_due: AtomicBool,
    /// It was already due at the last [`Driver::assist`].
    is_late: AtomicBool,
    is_over: AtomicBool,
}

impl<T: Send + 'static> Driver<T> {
    pub fn start(application: &Handle, own: &OwnTasks, future: impl Future<Output = T> + Send + 'static) -> Driver<T> {
        let (done, output) = oneshot::channel();
        let future = std::panic::AssertUnwindSafe(future).catch_unwind();
        let future = own.adopt(future.map(|ended| drop(ended.map(|output| done.send(output)))));
        let shared = Arc::new(Shared {
            future: Mutex::new(Some(Box::pin(future))),
            runtime: own.runtime().clone(),
            task: AtomicWaker::new(),
            is_due: AtomicBool::new(true),
            is_late: AtomicBool::new(false),
            is_over: AtomicBool::new(false),
        });
        let polled = Arc::clone(&shared);
        // The task ends when the driver is dropped.
        application.spawn(std::future::poll_fn(move |context| {
            polled.task.register(context.waker());
            polled.poll();
            if polled.is_over.load(Ordering::SeqCst) { Poll::Ready(()) } else { Poll::Pending }
        }));
        Driver { shared, output }
    }

    /// Has a blocking thread poll the future, if that has been due since the previous call.
    pub fn assist(&self) {
        let Shared { future, is_due, is_late, .. } = &*self.shared;
        if is_due.load(Ordering::SeqCst) && is_late.swap(true, Ordering::SeqCst) && !future.is_locked() {
            let shared = Arc::clone(&self.shared);
            spawn_blocking(Box::new(move || shared.poll()));
        }
    }
}

impl<T> Future for Driver<T> {
    type Output = Option<T>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<T>> {
        self.output.poll_unpin(context).map(Result::ok)
    }
}

impl<T> Drop for Driver<T> {
    fn drop(&mut self) {
        self.shared.is_over.store(true, Ordering::SeqCst);
        self.shared.clean_up();
    }
}

impl Shared {
    fn poll(self: &Arc<Self>) {
        // Otherwise another thread is polling, and takes the steps below afterwards.
        let Some(mut slot) = self.future.try_lock() else { return };
        self.is_due.store(false, Ordering::SeqCst);
        self.is_late.store(false, Ordering::SeqCst);
        if let Some(future) = slot.as_mut().filter(|_| !self.is_over.load(Ordering::SeqCst)) {
            let (_entered, waker) = (self.runtime.enter(), Waker::from(Arc::clone(self)));
            if future.as_mut().poll(&mut Context::from_waker(&waker)).is_ready() {
                self.is_over.store(true, Ordering::SeqCst);
            }
        }
        drop(slot);
        if self.is_over.load(Ordering::SeqCst) {
            self.clean_up();
        } else if self.is_due.load(Ordering::SeqCst) {
            self.task.wake();
        }
    }

    fn clean_up(&self) {
        let _entered = self.runtime.enter();
        drop(self.future.try_lock().and_then(|mut slot| slot.take()));
        self.task.wake();
    }
}

impl Wake for Shared {
    fn wake(self: Arc<Self>) {
        self.is_due.store(true, Ordering::SeqCst);
        self.task.wake();
    }
}
