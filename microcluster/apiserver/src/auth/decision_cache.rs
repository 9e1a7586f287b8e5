//! A bounded cache with a time to live, for the results of authentication and authorization.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};
use tokio::time::Instant;

/// A full cache starts again empty.
const ENTRIES_MAX: usize = 8192;

/// The digest of what a result depends on, so that the cache holds no tokens and its entries have a fixed size.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct DecisionKey([u8; 32]);

#[derive(Debug)]
pub(crate) struct Cache<V> {
    lifetime: Duration,
    entries: Mutex<HashMap<DecisionKey, (Instant, V)>>,
}

impl DecisionKey {
    pub fn of(parts: impl IntoIterator<Item = impl AsRef<[u8]>>) -> DecisionKey {
        let mut digest = Sha256::new();
        for part in parts {
            digest.update(part.as_ref().len().to_be_bytes());
            digest.update(part);
        }
        DecisionKey(digest.finalize().into())
    }
}

impl<V: Clone> Cache<V> {
    pub fn new(lifetime: Duration) -> Cache<V> {
        Cache { lifetime, entries: Mutex::default() }
    }

    pub fn find(&self, key: &DecisionKey) -> Option<V> {
        self.entries.lock().get(key).filter(|(at, _)| at.elapsed() < self.lifetime).map(|(_, value)| value.clone())
    }

    pub fn insert(&self, key: DecisionKey, value: V) {
        let mut entries = self.entries.lock();
        if entries.len() >= ENTRIES_MAX {
            entries.clear();
        }
        entries.insert(key, (Instant::now(), value));
    }

    /// The cached value, or else the result of `fetch`. Errors are not cached.
    pub async fn or_fetch<E>(&self, key: DecisionKey, fetch: impl Future<Output = Result<V, E>>) -> Result<V, E> {
        if let Some(value) = self.find(&key) {
            return Ok(value);
        }
        let value = fetch.await?;
        self.insert(key, value.clone());
        Ok(value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn values_are_cached_for_their_lifetime_and_errors_never() {
        let (lasting, expiring) = (Cache::new(Duration::MAX), Cache::new(Duration::ZERO));
        for (cache, expected) in [(lasting, 1), (expiring, 2)] {
            let fetch = |result: Result<u8, ()>| cache.or_fetch(DecisionKey::of(["a"]), async move { result });
            assert_eq!([fetch(Err(())).await, fetch(Ok(1)).await, fetch(Ok(2)).await], [Err(()), Ok(1), Ok(expected)]);
        }
        assert_ne!(DecisionKey::of(["ab", "c"]), DecisionKey::of(["a", "bc"]));
    }
}
