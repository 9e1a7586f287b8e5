//! This member's cache of one computed kind, with the changes that watches may still need.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use microcluster::changes::Kept;

use crate::store::objects::{ObjectEvent, Stored};

/// The namespace and the name of an object.
pub(super) type FullName = (String, String);
pub(super) type Objects = BTreeMap<FullName, Arc<Stored>>;

/// The lower bits of a version are random for each run of a member, so that no member takes the versions of another
/// one for its own. The upper ones are the time in milliseconds, so later versions are larger.
const RUN_BITS: u32 = 20;

#[derive(Debug)]
pub(super) struct CachedComputation {
    run: u64,
    /// That of the newest change; 0 before the first list.
    version: u64,
    objects: Arc<Objects>,
    /// The oldest first.
    changes: VecDeque<Entry>,
    bytes: u64,
    /// The version before the oldest change.
    first: u64,
}

#[derive(Debug)]
struct Entry {
    change: Arc<ObjectEvent>,
    replaced: Option<Arc<Stored>>,
    at: Instant,
}

impl Default for CachedComputation {
    fn default() -> Self {
        let run = u64::from(rand::random::<u32>()) & ((1 << RUN_BITS) - 1);
        CachedComputation { run, version: 0, objects: Arc::default(), changes: VecDeque::new(), bytes: 0, first: 0 }
    }
}

impl CachedComputation {
    pub fn version(&self) -> u64 {
        self.version
    }

    pub fn objects(&self) -> Arc<Objects> {
        self.objects.clone()
    }

    /// The objects at an earlier version; `None` if this member has lost it, or never gave it.
    pub fn objects_at(&self, version: u64) -> Option<Arc<Objects>> {
        let later = self.index_after(version)?;
        if later == self.changes.len() {
            return Some(self.objects());
        }
        let mut objects = Objects::clone(&self.objects);
        for Entry { change, replaced, .. } in self.changes.range(later..).rev() {
            let key = (change.namespace.clone(), change.name.clone());
            match replaced {
                Some(replaced) => drop(objects.insert(key, replaced.clone())),
                None => drop(objects.remove(&key)),
            }
        }
        Some(Arc::new(objects))
    }

    /// The first change after a version. The error says that this member has lost the version, or never gave it.
    pub fn change_after(&self, version: u64) -> Result<Option<Arc<ObjectEvent>>, ()> {
        let index = self.index_after(version).ok_or(())?;
        Ok(self.changes.get(index).map(|entry| entry.change.clone()))
    }

    /// Compares the present objects with a new list, and notes the differences.
    pub fn take_over(&mut self, resource: &str, listed: BTreeMap<FullName, String>, kept: &Kept) {
        let is_first = self.version == 0;
        if is_first {
            self.version = self.next();
            self.first = self.version;
        }
        let before = self.objects();
        for (key, replaced) in before.iter().filter(|(key, _)| !listed.contains_key(*key)) {
            self.version = self.next();
            self.note(resource, key, None, Some(replaced));
        }
        let mut objects = Objects::new();
        for (key, body) in listed {
            let replaced = before.get(&key);
            if let Some(same) = replaced.filter(|replaced| replaced.body == body) {
                objects.insert(key, same.clone());
                continue;
            }
            if !is_first {
                self.version = self.next();
                self.note(resource, &key, Some(&body), replaced);
            }
            let (namespace, name) = key.clone();
            objects.insert(key, Arc::new(Stored { version: self.version, namespace, name, body }));
        }
        self.objects = Arc::new(objects);
        self.shorten(kept);
    }

    fn next(&self) -> u64 {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64;
        // Several changes can have the same time, and clocks go back.
        ((now << RUN_BITS) | self.run).max(self.version + (1 << RUN_BITS))
    }

    fn note(&mut self, resource: &str, key: &FullName, body: Option<&String>, replaced: Option<&Arc<Stored>>) {
        let previous = replaced.map(|replaced| replaced.body.clone());
        let change = Arc::new(ObjectEvent::computed(self.version, resource, key, body.cloned(), previous));
        self.bytes += change.bytes();
        self.changes.push_back(Entry { change, replaced: replaced.cloned(), at: Instant::now() });
    }

    fn shorten(&mut self, kept: &Kept) {
        let is_over = |known: &CachedComputation, oldest: &Entry| {
            oldest.at.elapsed() > kept.age || known.changes.len() as u64 > kept.changes || known.bytes > kept.bytes
        };
        while self.changes.front().is_some_and(|oldest| is_over(self, oldest)) {
            let Some(Entry { change, .. }) = self.changes.pop_front() else { return };
            self.first = change.version;
            self.bytes -= change.bytes();
        }
    }

    /// The key of the first change after a version that clients can have from this member.
    fn index_after(&self, version: u64) -> Option<usize> {
        if version == self.first {
            return Some(0);
        }
        let position = self.changes.binary_search_by_key(&version, |entry| entry.change.version);
        position.ok().map(|index| index + 1)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const KEPT: Kept = Kept { age: Duration::from_hours(1), changes: 100, bytes: 1 << 20 };

    fn listed(objects: &[(&str, &str)]) -> BTreeMap<FullName, String> {
        objects.iter().map(|(name, body)| ((String::new(), (*name).to_owned()), (*body).to_owned())).collect()
    }

    fn shown(objects: &Objects) -> Vec<(&str, &str)> {
        objects.values().map(|object| (object.name.as_str(), object.body.as_str())).collect()
    }

    #[test]
    fn every_version_can_be_shown_and_followed() {
        let mut known = CachedComputation::default();
        let lists = [
            &[("a", "1"), ("b", "1")][..],
            &[("a", "2"), ("b", "1"), ("c", "1")],
            &[("c", "1")],
            &[("c", "1")],
            &[("a", "2"), ("c", "3")],
        ];
        let versions = lists.map(|list| {
            known.take_over("r", listed(list), &KEPT);
            known.version()
        });
        assert!(versions.is_sorted() && versions[2] == versions[3], "{versions:?}");
        for (version, list) in versions.into_iter().zip(lists) {
            assert_eq!(shown(&known.objects_at(version).unwrap()), list);
            // A watch from there ends with the newest objects.
            let mut objects = listed(list);
            let mut at = version;
            while let Some(change) = known.change_after(at).unwrap() {
                assert_eq!(objects.remove(&(String::new(), change.name.clone())), change.previous);
                objects.extend(change.body.clone().map(|body| ((String::new(), change.name.clone()), body)));
                at = change.version;
            }
            assert_eq!((at, objects), (known.version(), listed(lists[4])));
        }
    }

    #[test]
    fn lost_and_foreign_versions_are_rejected() {
        let (mut known, mut other) = (CachedComputation::default(), CachedComputation::default());
        let kept = Kept { changes: 2, ..KEPT };
        let versions = ["1", "2", "3", "4"].map(|body| {
            known.take_over("r", listed(&[("a", body)]), &kept);
            other.take_over("r", listed(&[("a", body)]), &kept);
            known.version()
        });
        let is_known = versions.map(|version| known.change_after(version).is_ok());
        assert_eq!(is_known, [false, true, true, true]);
        other.run = known.run ^ 1;
        other.take_over("r", listed(&[]), &kept);
        for foreign in [0, 5, other.version(), versions[3] + 1] {
            assert!(known.objects_at(foreign).is_none(), "{foreign}");
        }
    }
}
