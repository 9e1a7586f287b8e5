//! Remembers the labels and selectable fields of the objects that a webhook has converted. Without that, hundreds of
//! agents that each list their own objects would each send all objects to the webhook.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;

use crate::kind::selector::{Attributes, Selector};

/// A full cache starts again.
const BYTES_MAX: usize = 8 << 20;
/// How long a list waits for the conversions of others, which may fail or stall.
const WAIT_MAX: Duration = Duration::from_secs(10);

/// The index of the API version, and the resource version of the object.
type Key = (usize, u64);

/// Belongs to one revision of a CRD.
#[derive(Debug, Default)]
pub(crate) struct AttributeCache(Mutex<Entries>);

#[derive(Debug, Default)]
struct Entries {
    attributes: HashMap<Key, Attributes>,
    bytes: usize,
    /// The objects that a list is converting. The channel closes when it has finished.
    converting: HashMap<Key, watch::Receiver<()>>,
}

/// Lets other lists wait for these objects until it is dropped.
pub(crate) struct Claim<'a> {
    cache: &'a AttributeCache,
    keys: Vec<Key>,
    _done: watch::Sender<()>,
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        let mut entries = self.cache.0.lock();
        self.keys.iter().for_each(|key| drop(entries.converting.remove(key)));
    }
}

impl AttributeCache {
    /// Waits until no other list converts one of these objects, and claims the unknown ones.
    pub async fn claim(&self, keys: &[Key]) -> Option<Claim<'_>> {
        let claim = async {
            loop {
                match self.try_claim(keys) {
                    Ok(claim) => return claim,
                    Err(mut other) => drop(other.changed().await),
                }
            }
        };
        tokio::time::timeout(WAIT_MAX, claim).await.ok()
    }

    fn try_claim(&self, keys: &[Key]) -> Result<Claim<'_>, watch::Receiver<()>> {
        let mut entries = self.0.lock();
        let keys: Vec<Key> = keys.iter().copied().filter(|key| !entries.attributes.contains_key(key)).collect();
        if let Some(other) = keys.iter().find_map(|key| entries.converting.get(key)) {
            return Err(other.clone());
        }
        let done = watch::Sender::new(());
        entries.converting.extend(keys.iter().map(|key| (*key, done.subscribe())));
        Ok(Claim { cache: self, keys, _done: done })
    }

    /// Whether the selector is known to reject the object.
    pub fn rules_out(&self, key: Key, selector: &Selector) -> bool {
        self.0.lock().attributes.get(&key).is_some_and(|attributes| !selector.accepts_attributes(attributes))
    }

    pub fn get(&self, key: Key) -> Option<Attributes> {
        self.0.lock().attributes.get(&key).cloned()
    }

    pub fn insert(&self, key: Key, attributes: Attributes) {
        let (mut entries, bytes) = (self.0.lock(), attributes.bytes());
        if entries.bytes + bytes > BYTES_MAX {
            (entries.attributes, entries.bytes) = Default::default();
        }
        if entries.attributes.insert(key, attributes).is_none() {
            entries.bytes += bytes;
        }
    }
}
