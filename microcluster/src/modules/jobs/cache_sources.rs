//! Records which caches each member job and each load has read. A reader depends on the tables of its sources too.

use std::sync::Arc;

use parking_lot::Mutex;

/// Pairs of a reader and a cache, by name.
#[derive(Default)]
pub(super) struct Sources(Mutex<Vec<(Arc<str>, Arc<str>)>>);

impl Sources {
    /// Notes a read. Returns whether the cache depends on the reader in turn, so that neither can wait for the other.
    pub fn add(&self, reader: &Arc<str>, cache: &Arc<str>) -> bool {
        let mut reads = self.0.lock();
        if !reads.iter().any(|read| read.0 == *reader && read.1 == *cache) {
            reads.push((reader.clone(), cache.clone()));
        }
        reachable(&reads, cache).contains(reader)
    }

    /// The caches that `reader` reads, directly or through others.
    pub fn of(&self, reader: &str) -> Vec<Arc<str>> {
        reachable(&self.0.lock(), reader)
    }

    /// The direct readers of a cache, except those that form a cycle with it.
    pub fn readers_of(&self, cache: &str) -> Vec<Arc<str>> {
        let reads = self.0.lock();
        let sources = reachable(&reads, cache);
        let is_reader = |read: &&(Arc<str>, Arc<str>)| *read.1 == *cache && !sources.contains(&read.0);
        reads.iter().filter(is_reader).map(|read| read.0.clone()).collect()
    }
}

fn reachable(reads: &[(Arc<str>, Arc<str>)], start: &str) -> Vec<Arc<str>> {
    let mut found = Vec::new();
    while let Some((_, cache)) =
        reads.iter().find(|(reader, cache)| (**reader == *start || found.contains(reader)) && !found.contains(cache))
    {
        found.push(cache.clone());
    }
    found
}
