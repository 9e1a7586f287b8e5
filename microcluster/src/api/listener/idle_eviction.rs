//! A pool of connections in which a new connection replaces the oldest idle one, so that stalled or leaked connections
//! cannot lock other clients out.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::connection_drain::ConnectionActivity;

/// Clones share the pool.
#[derive(Clone, Debug)]
pub(super) struct EvictingPool(Arc<Mutex<Holders>>);

#[derive(Debug)]
struct Holders {
    max: usize,
    next_number: u64,
    /// Oldest first.
    by_number: BTreeMap<u64, (ConnectionActivity, CancellationToken)>,
}

/// A slot in the pool. Dropping it frees the slot.
#[derive(Debug)]
pub(super) struct Lease {
    pool: EvictingPool,
    number: u64,
}

impl EvictingPool {
    pub fn new(max: usize) -> EvictingPool {
        EvictingPool(Arc::new(Mutex::new(Holders { max, next_number: 0, by_number: BTreeMap::new() })))
    }

    /// Takes a slot, unless the pool is full of busy connections. `evicted` is cancelled on eviction.
    pub fn take(&self, running: &ConnectionActivity, evicted: &CancellationToken) -> Option<Lease> {
        let mut holders = self.0.lock();
        if holders.by_number.len() >= holders.max {
            let (&oldest_idle, _) = holders.by_number.iter().find(|(_, (running, _))| !running.is_busy())?;
            holders.by_number.remove(&oldest_idle)?.1.cancel();
        }
        let number = holders.next_number;
        holders.next_number += 1;
        holders.by_number.insert(number, (running.clone(), evicted.clone()));
        Some(Lease { pool: self.clone(), number })
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.pool.0.lock().by_number.remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn evicts_the_oldest_idle_connection_and_no_busy_one() {
        let pool = EvictingPool::new(2);
        let connections: [(ConnectionActivity, CancellationToken); 4] = Default::default();
        let take = |index: usize| pool.take(&connections[index].0, &connections[index].1);
        let _request = connections[0].0.begin();
        let leases = [take(0), take(1), take(2)];
        assert!(leases.iter().all(Option::is_some));
        assert_eq!(connections.each_ref().map(|(_, evicted)| evicted.is_cancelled()), [false, true, false, false]);
        let _request = connections[2].0.begin();
        assert!(take(3).is_none());
        drop(leases);
        assert!(take(3).is_some());
    }
}
