//! A concurrency limit whose callers wait for a slot, but never behind the backlog of another client.

use std::collections::HashMap;
use std::hash::{BuildHasher, Hash, RandomState};
use std::sync::{Arc, LazyLock, Weak};

use parking_lot::Mutex;
use tokio::sync::Semaphore;

/// Each client has a queue of its own, from which at most 7/8 of the slots can be held or requested.
#[derive(Debug)]
pub(crate) struct FairQueue {
    slots: Semaphore,
    client_slots: usize,
    clients: Mutex<HashMap<ClientId, Weak<Semaphore>>>,
}

/// The owner of a share. The default is the server itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct ClientId(u64);

impl ClientId {
    pub fn of(client: impl Hash) -> ClientId {
        static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);
        ClientId(HASHER.hash_one(client))
    }
}

impl FairQueue {
    pub fn new(slots: usize) -> FairQueue {
        FairQueue { slots: Semaphore::new(slots), client_slots: slots - slots / 8, clients: Mutex::default() }
    }

    /// Waits for a slot. Dropping the result frees it.
    pub async fn take(&self, client: ClientId) -> impl Send {
        (self.queue_of(client).acquire_owned().await, self.slots.acquire().await)
    }

    fn queue_of(&self, client: ClientId) -> Arc<Semaphore> {
        let mut clients = self.clients.lock();
        clients.get(&client).and_then(Weak::upgrade).unwrap_or_else(|| {
            let queue = Arc::new(Semaphore::new(self.client_slots));
            clients.retain(|_, queue| queue.strong_count() > 0);
            clients.insert(client, Arc::downgrade(&queue));
            queue
        })
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn a_quiet_client_overtakes_the_backlog_of_a_busy_one() {
        let queue = FairQueue::new(16);
        let mut backlog: Vec<_> = (0..100).map(|_| Box::pin(queue.take(ClientId::of("busy")))).collect();
        let mut held: Vec<_> = backlog.iter_mut().filter_map(|call| call.now_or_never()).collect();
        assert_eq!(held.len(), 14);
        assert!(queue.take(ClientId::of("quiet")).now_or_never().is_some());
        held.pop();
        assert!(backlog[14].as_mut().now_or_never().is_some());
    }
}
