//! The names of the blocking work that is running, so that an exit can say what it waits for.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;

/// Each thread has its own, so that threads do not contend for a lock.
type Slot = Mutex<Option<&'static str>>;

static THREADS: Mutex<Vec<Weak<Slot>>> = Mutex::new(Vec::new());

thread_local! {
    static CURRENT: Arc<Slot> = {
        let (slot, mut threads) = (Arc::default(), THREADS.lock());
        threads.retain(|slot| slot.strong_count() > 0);
        threads.push(Arc::downgrade(&slot));
        slot
    };
}

/// Lists a name for the current thread until it is dropped.
pub(super) struct Listed(());

/// One name for each thread of this process that runs [`blocking`](super::tasks::blocking) work.
pub fn running() -> Vec<&'static str> {
    THREADS.lock().iter().filter_map(|slot| *slot.upgrade()?.lock()).collect()
}

impl Listed {
    pub fn new(name: &'static str) -> Listed {
        CURRENT.with(|slot| *slot.lock() = Some(name));
        Listed(())
    }
}

impl Drop for Listed {
    fn drop(&mut self) {
        CURRENT.with(|slot| *slot.lock() = None);
    }
}
