//! A hash map whose clones share all shards that neither has changed, so that a new snapshot of the roles is cheap.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, Hash, RandomState};
use std::sync::Arc;

const SHARDS: usize = 256;

#[derive(Clone, Debug)]
pub(super) struct ShardedMap<K, V> {
    hasher: RandomState,
    /// Empty until the first insertion, so that an empty map allocates nothing.
    shards: Vec<Arc<HashMap<K, V>>>,
}

impl<K, V> Default for ShardedMap<K, V> {
    fn default() -> Self {
        ShardedMap { hasher: RandomState::new(), shards: Vec::new() }
    }
}

impl<K: Clone + Eq + Hash, V: Clone> ShardedMap<K, V> {
    pub fn is_empty(&self) -> bool {
        self.shards.iter().all(|shard| shard.is_empty())
    }

    pub fn get(&self, key: &K) -> Option<&V> {
        self.shards.get(self.index(key))?.get(key)
    }

    /// The shard for a key, copied first if another map shares it.
    pub fn shard_mut(&mut self, key: &K) -> &mut HashMap<K, V> {
        self.shards.resize_with(SHARDS, Arc::default);
        let index = self.index(key);
        Arc::make_mut(&mut self.shards[index])
    }

    fn index(&self, key: &K) -> usize {
        self.hasher.hash_one(key) as usize % SHARDS
    }
}
