//! Divides a limited resource among clients, so that a busy client reaches its limit before a quiet one is affected.

use std::collections::BTreeMap;
use std::hash::Hash;
use std::sync::Arc;

pub(crate) use microcluster_db::internal::support::client_key::ClientKey;
use parking_lot::Mutex;

/// A client may hold this many times the free slots. A single client therefore gets 8/9 of a pool, and some slots stay
/// free however many clients are busy.
const HELD_PER_FREE: usize = 8;

/// A concurrency limit that one client cannot exhaust: it gets at most 8/9 of the slots that the others leave. Clones
/// share the slots.
///
/// ```
/// let exports = microcluster::FairShare::new(90);
/// let busy: Vec<_> = std::iter::from_fn(|| exports.try_take("alice")).collect();
/// assert_eq!(busy.len(), 80);
/// assert!(exports.try_take("bob").is_some());
/// ```
#[derive(Clone, Debug)]
pub struct FairShare(Arc<Mutex<Usage>>);

#[derive(Debug)]
struct Usage {
    free: usize,
    held: BTreeMap<ClientKey, usize>,
}

/// A slot of a [`FairShare`]. Dropping it frees the slot.
#[derive(Debug)]
pub struct Share {
    pool: FairShare,
    pub(crate) client: ClientKey,
}

impl FairShare {
    /// Creates a pool with this many slots.
    #[must_use]
    pub fn new(slots: usize) -> FairShare {
        FairShare(Arc::new(Mutex::new(Usage { free: slots, held: BTreeMap::new() })))
    }

    /// Takes a slot, unless the pool is empty or `client` has its share.
    pub fn try_take(&self, client: impl Hash) -> Option<Share> {
        self.take(ClientKey::of(client))
    }

    pub(crate) fn take(&self, client: ClientKey) -> Option<Share> {
        let mut usage = self.0.lock();
        if usage.held.get(&client).copied().unwrap_or(0) >= usage.free.saturating_mul(HELD_PER_FREE) {
            return None;
        }
        usage.free -= 1;
        *usage.held.entry(client).or_default() += 1;
        Some(Share { pool: self.clone(), client })
    }
}

impl Usage {
    fn release(&mut self, client: ClientKey) {
        match self.held.get_mut(&client) {
            Some(held) if *held > 1 => *held -= 1,
            _ => drop(self.held.remove(&client)),
        }
    }
}

impl Share {
    /// Counts the slot against another client. `false` if that client could not have taken it.
    pub(crate) fn transfer(&mut self, client: ClientKey) -> bool {
        if client == self.client {
            return true;
        }
        let mut usage = self.pool.0.lock();
        if usage.held.get(&client).copied().unwrap_or(0) >= (usage.free + 1).saturating_mul(HELD_PER_FREE) {
            return false;
        }
        usage.release(std::mem::replace(&mut self.client, client));
        *usage.held.entry(client).or_default() += 1;
        true
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        let mut usage = self.pool.0.lock();
        usage.free += 1;
        usage.release(self.client);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn take_all(pool: &FairShare, name: &str) -> Vec<Share> {
        std::iter::from_fn(|| pool.take(ClientKey::of(name))).collect()
    }

    #[test]
    fn busy_clients_leave_slots_for_a_quiet_one() {
        let pool = FairShare::new(900);
        let busy = [take_all(&pool, "a"), take_all(&pool, "b")];
        assert_eq!((busy[0].len(), busy[1].len()), (800, 89));
        assert!(pool.take(ClientKey::of("quiet")).is_some());
        drop(busy);
        assert!(pool.0.lock().held.is_empty());
        assert_eq!(take_all(&pool, "b").len(), 800);
    }

    #[test]
    fn a_transferred_slot_counts_against_its_new_client_only() {
        let (pool, proxy) = (FairShare::new(90), ClientKey::of("proxy"));
        let through_proxy = |name: &str| {
            let mut share = pool.take(proxy).unwrap();
            share.transfer(ClientKey::of(name)).then_some(share)
        };
        let busy: Vec<_> = std::iter::from_fn(|| through_proxy("busy")).collect();
        assert_eq!(busy.len(), 80);
        assert!(through_proxy("quiet").is_some());
        drop(busy);
        assert!(pool.0.lock().held.is_empty());
    }

    #[test]
    fn one_client_can_use_all_of_a_small_pool() {
        for slots in 0..=8 {
            assert_eq!(take_all(&FairShare::new(slots), "a").len(), slots);
        }
    }
}
