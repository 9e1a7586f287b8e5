//! What a member keeps for a client between two requests, such as an SQL session.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::oneshot;

/// Each key must be used only once.
pub struct ExpiringMap<K, V>(Arc<Mutex<HashMap<K, Timed<V>>>>);

/// Dropping the sender ends the timer.
type Timed<V> = (V, oneshot::Sender<()>);

/// Removes a value when its timer ends, or is dropped with the runtime.
struct Removal<K: Hash + Eq, V>(ExpiringMap<K, V>, K);

impl<K, V> Default for ExpiringMap<K, V> {
    fn default() -> Self {
        ExpiringMap(Arc::default())
    }
}

impl<K: Hash + Eq + Clone, V> ExpiringMap<K, V> {
    /// Keeps a value until it is taken, or `expiry` completes. Returns the timer, which the caller spawns.
    pub fn hold<F: Future>(&self, key: K, value: V, expiry: F) -> impl Future<Output = ()> + use<K, V, F> {
        let (sender, taken) = oneshot::channel();
        self.0.lock().insert(key.clone(), (value, sender));
        let removal = Removal(ExpiringMap(Arc::clone(&self.0)), key);
        async move {
            let _removal = removal;
            tokio::select! {
                _ = taken => {}
                _ = expiry => {}
            }
        }
    }

    /// Whether there is a value that passes the test.
    pub fn has(&self, key: &K, test: impl FnOnce(&V) -> bool) -> bool {
        self.0.lock().get(key).is_some_and(|(value, _)| test(value))
    }

    pub fn take(&self, key: &K) -> Option<V> {
        self.0.lock().remove(key).map(|(value, _)| value)
    }
}

impl<K: Hash + Eq, V> Drop for Removal<K, V> {
    fn drop(&mut self) {
        // Dropped after the lock is released.
        let _expired = self.0.0.lock().remove(&self.1);
    }
}
