//! A ring buffer of a history's newest changes, shared by all subscribers on this member.

use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use super::topics::Topics;

/// The most changes in memory.
pub(super) const CHANGES_MAX: usize = 4096;
/// The most bytes of them. The newest change stays, however long it is.
const BYTES_MAX: usize = 8 << 20;

/// The newest changes, without a gap between their numbers.
pub(super) struct Ring<T> {
    content: Mutex<Content<T>>,
    /// Wakes the followers of all changes.
    head: watch::Sender<Head>,
    topics_of: OnceLock<Box<TopicsOf<T>>>,
}

/// The topics of a change.
pub(super) type TopicsOf<T> = dyn Fn(&T) -> Vec<String> + Send + Sync;

/// What followers wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Head {
    /// The reader has not begun.
    Unknown,
    /// The number of the newest change that was read.
    At(i64),
    /// The reader has stopped.
    Closed,
}

#[derive(Debug)]
struct Content<T> {
    /// With their sizes.
    changes: VecDeque<(Arc<T>, usize)>,
    bytes: usize,
    /// The number of the last change.
    end: i64,
    topics: Topics,
}

/// Where a follower is that has seen the changes up to a number.
#[derive(Debug)]
pub(super) enum BufferPosition<T> {
    /// The next change, with its number.
    Next(i64, Arc<T>),
    /// The next change has this number, and none of the follower's topics.
    Other(i64),
    /// There is no newer change for the follower up to this number.
    End(i64),
    /// The next change is not in memory any more.
    Behind,
    /// This member has not read that far.
    Ahead,
}

impl<T> Default for Ring<T> {
    fn default() -> Self {
        let content = Content { changes: VecDeque::new(), bytes: 0, end: 0, topics: Topics::default() };
        Ring { content: Mutex::new(content), head: watch::Sender::new(Head::Unknown), topics_of: OnceLock::new() }
    }
}

impl<T> Ring<T> {
    /// Says what the topics of a change are.
    pub fn describe_topics(&self, topics_of: Box<TopicsOf<T>>) {
        // The first description stays.
        self.topics_of.set(topics_of).unwrap_or_default();
    }

    /// The topics of a change.
    fn topics(&self, change: &T) -> Vec<String> {
        self.topics_of.get().map(|topics_of| topics_of(change)).unwrap_or_default()
    }

    pub fn has_topic(&self, change: &T, topics: &[String]) -> bool {
        self.topics(change).iter().any(|topic| topics.contains(topic))
    }

    /// Makes subscribers wait for the reader, even if an earlier reader has stopped.
    pub fn open(&self) {
        self.head.send_if_modified(|head| {
            let was_closed = *head == Head::Closed;
            if was_closed {
                *head = Head::Unknown;
            }
            was_closed
        });
    }

    /// Drops all changes. The next one follows the number `end`.
    pub fn restart(&self, end: i64) {
        let mut content = self.content.lock();
        (content.changes, content.bytes, content.end) = (VecDeque::new(), 0, end);
        content.topics.restart(end);
        drop(content);
        self.tell_all(Head::At(end));
    }

    /// Adds the changes that follow the last one, with their sizes. Returns how many followers it has woken.
    pub fn extend(&self, changes: Vec<(Arc<T>, usize)>) -> usize {
        let mut content = self.content.lock();
        for (change, size) in changes {
            let number = content.end + 1;
            // First, because the application's function may panic.
            if !content.topics.is_empty() {
                content.topics.extend(self.topics(&change), number);
            }
            (content.end, content.bytes) = (number, content.bytes + size);
            content.changes.push_back((change, size));
            while content.changes.len() > CHANGES_MAX || (content.bytes > BYTES_MAX && content.changes.len() > 1) {
                self.shorten(&mut content);
            }
        }
        let (end, sleeping) = (content.end, content.topics.take_changed());
        drop(content);
        self.head.send_replace(Head::At(end));
        sleeping.iter().for_each(|subscriber| subscriber.notify_one());
        sleeping.len() + self.head.receiver_count()
    }

    /// Drops the oldest change.
    fn shorten(&self, content: &mut Content<T>) {
        let Some((oldest, size)) = content.changes.pop_front() else { return };
        content.bytes -= size;
        if !content.topics.is_empty() {
            let number = content.end - content.changes.len() as i64;
            content.topics.shorten(&self.topics(&oldest), number);
        }
    }

    /// Tells the followers that no more changes come.
    pub fn close(&self) {
        self.tell_all(Head::Closed);
    }

    fn tell_all(&self, head: Head) {
        self.head.send_replace(head);
        let sleeping = self.content.lock().topics.all();
        sleeping.iter().for_each(|subscriber| subscriber.notify_one());
    }

    pub fn subscribe(&self) -> watch::Receiver<Head> {
        self.head.subscribe()
    }

    pub fn head(&self) -> Head {
        *self.head.borrow()
    }

    /// Adds a follower of some topics, and returns what wakes it.
    pub fn add_subscriber(&self, topics: &[String]) -> (u64, Arc<Notify>) {
        let mut content = self.content.lock();
        let end = content.end;
        content.topics.add(topics, end)
    }

    pub fn remove_subscriber(&self, topics: &[String], subscriber: u64) {
        self.content.lock().topics.remove(topics, subscriber);
    }

    /// What follows the change with a number. A follower of topics is not shown most of the changes of others.
    pub fn after(&self, number: i64, topics: Option<&[String]>) -> BufferPosition<T> {
        let content = self.content.lock();
        if number > content.end {
            return BufferPosition::Ahead;
        }
        let (next, unchecked) = match topics.map(|topics| content.topics.next(topics, number)) {
            Some(Ok(next)) => (next, None),
            Some(Err(_)) | None => (Some(number + 1).filter(|next| *next <= content.end), topics),
        };
        let Some(next) = next else { return BufferPosition::End(content.end) };
        let behind = usize::try_from(content.end - next).map_or(usize::MAX, |behind| behind.saturating_add(1));
        let place = content.changes.len().checked_sub(behind);
        match place.and_then(|place| content.changes.get(place)) {
            Some((change, _)) if unchecked.is_some_and(|topics| !self.has_topic(change, topics)) => {
                BufferPosition::Other(next)
            }
            Some((change, _)) => BufferPosition::Next(next, Arc::clone(change)),
            None => BufferPosition::Behind,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn numbered(numbers: std::ops::RangeInclusive<i64>, size: usize) -> Vec<(Arc<i64>, usize)> {
        numbers.map(|number| (Arc::new(number), size)).collect()
    }

    fn place(ring: &Ring<i64>, number: i64) -> String {
        match ring.after(number, None) {
            BufferPosition::Next(_, change) => change.to_string(),
            BufferPosition::End(_) => "End".into(),
            other => format!("{other:?}"),
        }
    }

    #[test]
    fn each_follower_has_its_place() {
        let ring = Ring::default();
        ring.restart(10);
        ring.extend(numbered(11..=13, 1));
        let places = [-5, 9, 10, 12, 13, 14].map(|number| place(&ring, number));
        assert_eq!(places, ["Behind", "Behind", "11", "13", "End", "Ahead"]);
        ring.restart(20);
        assert_eq!([13, 20, 21].map(|number| place(&ring, number)), ["Behind", "End", "Ahead"]);
    }

    #[test]
    fn count_and_bytes_are_bounded() {
        let ring = Ring::default();
        ring.restart(0);
        ring.extend(numbered(1..=5000, 1));
        assert_eq!([903, 904].map(|number| place(&ring, number)), ["Behind", "905"]);
        ring.extend(numbered(5001..=5009, 1 << 20));
        assert_eq!([5000, 5001].map(|number| place(&ring, number)), ["Behind", "5002"]);
        ring.extend(numbered(5010..=5010, BYTES_MAX * 2));
        assert_eq!([5008, 5009].map(|number| place(&ring, number)), ["Behind", "5010"], "the newest stays");
    }
}
