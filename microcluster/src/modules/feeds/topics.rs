//! Topics: a subscriber that wants only some changes is not woken for the others.
//!
//! Each topic with subscribers keeps the numbers of its in-memory changes. A subscriber therefore skips directly to its
//! next change, however many others lie in between.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use tokio::sync::Notify;

use super::history::History;

/// The topics that followers on this member wait for.
#[derive(Debug, Default)]
pub(super) struct Topics {
    topics: HashMap<String, Topic>,
    /// The topics with new changes whose followers still sleep.
    changed: Vec<String>,
    /// How many followers there were so far.
    followers: u64,
}

#[derive(Debug, Default)]
struct Topic {
    /// The numbers of its changes in memory after `since`.
    numbers: VecDeque<i64>,
    /// The topic does not know which of the changes up to this number are its own.
    since: i64,
    followers: HashMap<u64, Arc<Notify>>,
    is_changed: bool,
}

impl Topics {
    pub fn is_empty(&self) -> bool {
        self.topics.is_empty()
    }

    /// Adds a follower. `end` is the number of the newest change in memory.
    pub fn add(&mut self, names: &[String], end: i64) -> (u64, Arc<Notify>) {
        self.followers += 1;
        let wake = Arc::new(Notify::new());
        for name in names {
            let topic = self.topics.entry(name.clone()).or_insert_with(|| Topic { since: end, ..Topic::default() });
            topic.followers.insert(self.followers, Arc::clone(&wake));
        }
        (self.followers, wake)
    }

    pub fn remove(&mut self, names: &[String], subscriber: u64) {
        for name in names {
            let Some(topic) = self.topics.get_mut(name) else { continue };
            topic.followers.remove(&subscriber);
            if topic.followers.is_empty() {
                self.topics.remove(name);
            }
        }
    }

    /// A new change is in memory.
    pub fn extend(&mut self, names: Vec<String>, number: i64) {
        for name in names {
            let Some(topic) = self.topics.get_mut(&name) else { continue };
            topic.numbers.push_back(number);
            if !std::mem::replace(&mut topic.is_changed, true) {
                self.changed.push(name);
            }
        }
    }

    /// The oldest change has left the memory.
    pub fn shorten(&mut self, names: &[String], number: i64) {
        for name in names {
            let Some(topic) = self.topics.get_mut(name) else { continue };
            if topic.numbers.front() == Some(&number) {
                topic.numbers.pop_front();
                topic.since = number;
            }
        }
    }

    /// All changes have left the memory.
    pub fn restart(&mut self, end: i64) {
        for topic in self.topics.values_mut() {
            topic.numbers.clear();
            topic.since = end;
        }
    }

    /// The followers to wake for the new changes.
    pub fn take_changed(&mut self) -> Vec<Arc<Notify>> {
        let mut sleeping = Vec::new();
        for name in self.changed.drain(..) {
            if let Some(topic) = self.topics.get_mut(&name) {
                topic.is_changed = false;
                sleeping.extend(topic.followers.values().cloned());
            }
        }
        sleeping
    }

    /// All followers.
    pub fn all(&self) -> Vec<Arc<Notify>> {
        self.topics.values().flat_map(|topic| topic.followers.values().cloned()).collect()
    }

    /// The next change of these topics after a number; `Ok(None)` if there is none yet. An error tells that the
    /// follower has to look at every change.
    pub fn next(&self, names: &[String], after: i64) -> Result<Option<i64>, Unknown> {
        let mut next: Option<i64> = None;
        for name in names {
            let topic = self.topics.get(name).filter(|topic| topic.since <= after).ok_or(Unknown)?;
            let place = topic.numbers.partition_point(|number| *number <= after);
            let number = topic.numbers.get(place).copied();
            next = next.into_iter().chain(number).min();
        }
        Ok(next)
    }
}

/// The topics do not know the changes from there on.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Unknown;

/// The place of a follower in its topics.
pub(super) struct Subscription<T> {
    history: History<T>,
    pub topics: Vec<String>,
    subscriber: u64,
    pub wake: Arc<Notify>,
}

impl<T> Subscription<T> {
    pub fn new(history: History<T>, topics: Vec<String>) -> Subscription<T> {
        let (subscriber, wake) = history.inner().ring.add_subscriber(&topics);
        Subscription { history, topics, subscriber, wake }
    }
}

impl<T> Drop for Subscription<T> {
    fn drop(&mut self) {
        self.history.inner().ring.remove_subscriber(&self.topics, self.subscriber);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(names: &str) -> Vec<String> {
        names.split(' ').map(Into::into).collect()
    }

    #[test]
    fn a_follower_goes_from_one_of_its_changes_to_the_next() {
        let mut topics = Topics::default();
        let (one, _wake) = topics.add(&names("a b"), 10);
        for (name, number) in [("a", 11), ("c", 12), ("b", 13), ("a", 14)] {
            topics.extend(names(name), number);
        }
        assert_eq!(topics.take_changed().len(), 2, "once for each topic");
        let next = |topics: &Topics, wanted: &str, after| topics.next(&names(wanted), after);
        assert_eq!(
            [10, 11, 13, 14].map(|after| next(&topics, "a b", after)),
            [Ok(Some(11)), Ok(Some(13)), Ok(Some(14)), Ok(None)]
        );
        assert_eq!((next(&topics, "a", 9), next(&topics, "c", 14)), (Err(Unknown), Err(Unknown)));
        topics.shorten(&names("a"), 11);
        assert_eq!((next(&topics, "a", 10), next(&topics, "a", 11)), (Err(Unknown), Ok(Some(14))));
        topics.restart(20);
        assert_eq!((next(&topics, "a", 14), next(&topics, "a", 20)), (Err(Unknown), Ok(None)));
        topics.remove(&names("a b"), one);
        assert!(topics.is_empty());
    }
}
