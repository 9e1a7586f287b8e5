//! The local lock for writes to the state file, which the writer thread and this member's transactions take in turn.
//!
//! A transaction runs only while its member holds the cluster's write lock, so nothing is applied meanwhile. If the
//! writer thread needs the file anyway, the lease has been lost or the file is being replaced, and the transaction is
//! rolled back.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

/// How long a transaction may keep the lock once another thread waits for it.
const GRACE: Duration = Duration::from_millis(20);

/// A holder of the lock that can be preempted.
pub trait Preemptible: Send + Sync {
    /// Rolls the holder's transaction back. SQLite's write lock is free when this returns.
    fn preempt(&self);
}

#[derive(Default)]
pub struct FileLock {
    state: Mutex<Ownership>,
    released: Condvar,
}

#[derive(Default)]
struct Ownership {
    holder: Option<Holder>,
    /// Counts the holders, so that a guard releases only its own lock.
    entered: u64,
}

enum Holder {
    Writer,
    Transaction(Arc<dyn Preemptible>),
}

/// Holds the lock until it is dropped or preempted.
pub struct Entered {
    lock: Arc<FileLock>,
    ticket: u64,
}

impl FileLock {
    /// Takes the lock for the writer thread. Waits for at most [`GRACE`] and one rollback.
    pub fn enter_as_writer(self: &Arc<Self>) -> Entered {
        loop {
            if let Some(entered) = self.enter(Holder::Writer, GRACE) {
                return entered;
            }
        }
    }

    /// Takes the lock for transactions. `None` if the writer thread holds it for longer than `limit`.
    pub fn enter_as_transaction(self: &Arc<Self>, holder: Arc<dyn Preemptible>, limit: Duration) -> Option<Entered> {
        self.enter(Holder::Transaction(holder), limit)
    }

    fn enter(self: &Arc<Self>, holder: Holder, limit: Duration) -> Option<Entered> {
        let mut state = self.state.lock();
        let mut deadline = None;
        while let Some(current) = &state.holder {
            let Holder::Transaction(transaction) = current else {
                let deadline = *deadline.get_or_insert_with(|| Instant::now() + limit);
                if self.released.wait_until(&mut state, deadline).timed_out() {
                    return None;
                }
                continue;
            };
            let (transaction, ticket) = (Arc::clone(transaction), state.entered);
            let is_held = |state: &mut Ownership| state.holder.is_some() && state.entered == ticket;
            self.released.wait_while_for(&mut state, is_held, GRACE);
            if is_held(&mut state) {
                drop(state);
                transaction.preempt();
                state = self.state.lock();
                if is_held(&mut state) {
                    state.holder = None;
                }
            }
        }
        state.holder = Some(holder);
        state.entered += 1;
        Some(Entered { lock: Arc::clone(self), ticket: state.entered })
    }
}

impl Drop for Entered {
    fn drop(&mut self) {
        let mut state = self.lock.state.lock();
        if state.entered == self.ticket {
            state.holder = None;
        }
        drop(state);
        self.lock.released.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    #[derive(Default)]
    struct Closure(AtomicBool);

    impl Preemptible for Closure {
        fn preempt(&self) {
            self.0.store(true, Ordering::SeqCst);
        }
    }

    #[test]
    fn the_writer_thread_preempts_a_slow_closure() {
        let lock = Arc::new(FileLock::default());
        let closure = Arc::new(Closure::default());
        let entered = lock.enter_as_transaction(closure.clone(), Duration::ZERO).unwrap();
        let writer = lock.enter_as_writer();
        assert!(closure.0.load(Ordering::SeqCst));
        drop(entered);
        // The closure's late release must not release the writer thread's lock.
        assert!(lock.enter_as_transaction(Arc::new(Closure::default()), Duration::from_millis(1)).is_none());
        drop(writer);
        assert!(lock.enter_as_transaction(closure, Duration::ZERO).is_some());
    }

    #[test]
    fn a_quick_closure_is_not_preempted() {
        let lock = Arc::new(FileLock::default());
        let closure = Arc::new(Closure::default());
        let entered = lock.enter_as_transaction(closure.clone(), Duration::ZERO).unwrap();
        let other = Arc::clone(&lock);
        let writer = std::thread::spawn(move || drop(other.enter_as_writer()));
        drop(entered);
        writer.join().unwrap();
        assert!(!closure.0.load(Ordering::SeqCst));
    }
}
