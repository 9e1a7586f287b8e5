//! Remembers the labels and selectable fields of the objects that a webhook has converted. Without that, hundreds of
//! agents that each list their own objects would each send all objects to the webhook.

use std::collections::HashMap;

use parking_lot::Mutex;

use crate::kind::selector::{Attributes, Selector};

/// A full cache starts again.
const BYTES_MAX: usize = 8 << 20;

/// The index of the API version, and the resource version of the object.
type Key = (usize, u64);

/// Belongs to one revision of a CRD.
#[derive(Debug, Default)]
pub(crate) struct AttributeCache(Mutex<Entries>);

#[derive(Debug, Default)]
struct Entries {
    attributes: HashMap<Key, Attributes>,
    bytes: usize,
}

impl AttributeCache {
    /// Whether the selector is known to reject the object.
    pub fn rules_out(&self, key: Key, selector: &Selector) -> bool {
        self.0.lock().attributes.get(&key).is_some_and(|attributes| !selector.accepts_attributes(attributes))
    }

    pub fn insert(&self, key: Key, attributes: Attributes) {
        let (mut entries, bytes) = (self.0.lock(), attributes.bytes());
        if entries.bytes + bytes > BYTES_MAX {
            *entries = Entries::default();
        }
        if entries.attributes.insert(key, attributes).is_none() {
            entries.bytes += bytes;
        }
    }
}
