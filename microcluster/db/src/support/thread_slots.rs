//! Lets each thread publish what it is doing, so that another thread can name work that never returns.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;

/// Each thread has its own, so that threads do not contend for a lock.
pub type Slot<T> = Mutex<Option<T>>;

/// The slots of all living threads.
pub struct ThreadSlots<T>(Mutex<Vec<Weak<Slot<T>>>>);

impl<T> ThreadSlots<T> {
    pub const fn empty() -> ThreadSlots<T> {
        ThreadSlots(Mutex::new(Vec::new()))
    }

    /// An empty slot, to be kept in a thread-local.
    pub fn add(&self) -> Arc<Slot<T>> {
        let (slot, mut slots) = (Arc::default(), self.0.lock());
        slots.retain(|slot| slot.strong_count() > 0);
        slots.push(Arc::downgrade(&slot));
        slot
    }

    /// Calls `read` with each published value.
    pub fn collect<R>(&self, read: impl Fn(&mut T) -> R) -> Vec<R> {
        self.0.lock().iter().filter_map(|slot| slot.upgrade()?.lock().as_mut().map(&read)).collect()
    }
}
