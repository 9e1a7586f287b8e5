//! Checks the responses about keys against the order of their versions, and that order against the time.
//!
//! The followers tell which changes there were. A write has its place in that order by its version. Each other response
//! gets the earliest version at which it is true, but none before a response that had come before its request. The
//! earliest choice leaves the most space for later requests, so an order exists only if this one is right.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, HashMap, HashSet};

use super::history::{Action, Call, Change, History, Item, Items};
use crate::histories::clients::Outcome;

/// Calls and followers are named by their positions in the history.
#[derive(Debug, PartialEq, Eq)]
pub enum Violation {
    /// At this version, the follower has skipped, repeated or altered a change.
    Follower { follower: usize, version: u64 },
    /// No request explains the change, or its condition was false, or its response said that it was not done.
    Strange(Change),
    /// The write was acknowledged, and is not among the changes.
    Lost(usize),
    /// The response was not true at any moment after the responses before its request.
    Stale(usize),
}

pub fn violations(History { calls, followers }: &History) -> Vec<Violation> {
    let changes: BTreeMap<u64, &Change> = followers.iter().flatten().map(|change| (change.version, change)).collect();
    let mut violations = Vec::new();
    for (follower, seen) in followers.iter().enumerate() {
        let mut seen = seen.iter();
        let first_wrong = changes.values().copied().find(|change| seen.next() != Some(change)).or_else(|| seen.next());
        violations.extend(first_wrong.map(|change| Violation::Follower { follower, version: change.version }));
    }
    let timeline = Timeline::of(changes.values().copied());
    let written = attribute(calls, changes.values().copied(), &timeline, &mut violations);

    let mut by_begin: Vec<usize> = (0..calls.len()).collect();
    by_begin.sort_by_key(|index| calls[*index].span.begun);
    // The newest version that a response has shown, and the versions of the requests that are under way.
    let (mut shown, mut under_way) = (0, BinaryHeap::new());
    for index in by_begin {
        let Call { span, outcome, action } = &calls[index];
        while let Some(Reverse((ended, version))) = under_way.peek().copied()
            && ended < span.begun
        {
            shown = shown.max(version);
            under_way.pop();
        }
        let version = match (written.get(&index), outcome, action) {
            (Some(version), ..) => Some(*version).filter(|version| *version > shown),
            (None, Outcome::Failed | Outcome::Unknown, _) => continue,
            (None, _, Action::Get { key, item }) => timeline.earliest(key, shown, |held| held == *item),
            (None, _, Action::List { items }) => timeline.earliest_with(items, shown),
            (None, Outcome::Denied, Action::Put { key, expected, .. } | Action::Delete { key, expected }) => {
                timeline.earliest(key, shown, |held| version_of(held) != *expected)
            }
            (None, Outcome::Done, _) => {
                violations.push(Violation::Lost(index));
                continue;
            }
        };
        match version {
            None => violations.push(Violation::Stale(index)),
            Some(version) if outcome.is_certain() => under_way.push(Reverse((span.ended, version))),
            Some(_) => {}
        }
    }
    violations
}

/// Finds the call behind each change, and returns the version of each such call.
fn attribute<'a>(
    calls: &[Call],
    changes: impl Iterator<Item = &'a Change>,
    timeline: &Timeline,
    violations: &mut Vec<Violation>,
) -> HashMap<usize, u64> {
    let mut writers = HashMap::new();
    for (index, call) in calls.iter().enumerate().filter(|(_, call)| call.outcome.may_have_effect()) {
        let write = match &call.action {
            Action::Put { key, expected, value, .. } => (key.as_str(), *expected, Some(*value)),
            Action::Delete { key, expected } => (key.as_str(), *expected, None),
            _ => continue,
        };
        // Several clients can try the same deletion. An acknowledged one has done it, or else the first one can have.
        let rank = |index: usize| (calls[index].outcome != Outcome::Done, calls[index].span.begun);
        let writer = writers.entry(write).or_insert(index);
        *writer = std::cmp::min_by_key(*writer, index, |index| rank(*index));
    }
    let (mut written, mut values) = (HashMap::new(), HashSet::new());
    for change in changes {
        let before = version_of(timeline.at(&change.key, change.version - 1));
        let writer = writers.get(&(change.key.as_str(), before, change.value)).filter(|writer| {
            !matches!(calls[**writer].action, Action::Put { version: Some(version), .. } if version != change.version)
        });
        match writer {
            Some(writer) if change.value.is_none_or(|value| values.insert(value)) => {
                written.insert(*writer, change.version);
            }
            _ => violations.push(Violation::Strange(change.clone())),
        }
    }
    written
}

fn version_of(item: Option<Item>) -> u64 {
    item.map_or(0, |item| item.version)
}

/// What each key holds from each of its versions on.
struct Timeline<'a>(HashMap<&'a str, BTreeMap<u64, Option<Item>>>);

impl<'a> Timeline<'a> {
    fn of(changes: impl Iterator<Item = &'a Change>) -> Timeline<'a> {
        let mut keys = HashMap::<_, BTreeMap<_, _>>::new();
        for Change { version, key, value } in changes {
            keys.entry(key.as_str())
                .or_default()
                .insert(*version, value.map(|value| Item { version: *version, value }));
        }
        Timeline(keys)
    }

    fn at(&self, key: &str, version: u64) -> Option<Item> {
        *self.0.get(key)?.range(..=version).next_back()?.1
    }

    /// The first version from `start` on at which the key fits.
    fn earliest(&self, key: &str, start: u64, fits: impl Fn(Option<Item>) -> bool) -> Option<u64> {
        if fits(self.at(key, start)) {
            return Some(start);
        }
        self.0.get(key)?.range(start..).find(|(_, item)| fits(**item)).map(|(version, _)| *version)
    }

    /// The first version from `start` on at which there are exactly these items.
    fn earliest_with(&self, items: &Items, start: u64) -> Option<u64> {
        let mut version = start;
        loop {
            let before = version;
            for key in self.0.keys().copied().chain(items.keys().map(String::as_str)) {
                version = self.earliest(key, version, |held| held == items.get(key).copied())?;
            }
            if version == before {
                return Some(version);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::histories::clients::Span;

    fn put(value: u64, expected: u64, version: Option<u64>) -> Action {
        Action::Put { key: "a".into(), value, expected, version }
    }

    fn get(item: Option<(u64, u64)>) -> Action {
        Action::Get { key: "a".into(), item: item.map(|(version, value)| Item { version, value }) }
    }

    fn change(version: u64, value: Option<u64>) -> Change {
        Change { version, key: "a".into(), value }
    }

    /// Checks calls that come after an acknowledged write of the value 10, which has the version 1.
    fn check<const N: usize>(calls: [(u64, u64, Outcome, Action); N], changes: &[Change]) -> Vec<Violation> {
        let calls = [(0, 1, Outcome::Done, put(10, 0, Some(1)))].into_iter().chain(calls);
        let calls = calls.map(|(begun, ended, outcome, action)| Call { span: Span { begun, ended }, outcome, action });
        violations(&History { calls: calls.collect(), followers: vec![[&[change(1, Some(10))], changes].concat()] })
    }

    #[test]
    fn each_kind_of_violation_is_found() {
        use Outcome::{Denied, Done, Failed, Unknown};
        use Violation::{Lost, Stale, Strange};
        let (second, delete) = ([change(2, Some(20))], || Action::Delete { key: "a".into(), expected: 1 });
        assert_eq!(check([(0, 9, Done, get(None))], &[]), [], "at the same time");
        assert_eq!(check([(2, 3, Done, get(None))], &[]), [Stale(1)], "an old read");
        assert_eq!(check([(2, 3, Done, Action::List { items: Items::new() })], &[]), [Stale(1)], "an old list");
        assert_eq!(check([(2, 3, Denied, put(20, 1, None))], &[]), [Stale(1)], "denied, with the right version");
        assert_eq!(check([(2, 3, Denied, put(20, 0, None))], &[]), [], "denied, with an old version");
        assert_eq!(check([(2, 3, Done, put(20, 1, Some(2)))], &[]), [Lost(1)]);
        assert_eq!(check([(2, 3, Failed, put(20, 1, None))], &second), [Strange(second[0].clone())]);
        assert_eq!(check([(2, 3, Unknown, put(20, 0, None))], &second), [Strange(second[0].clone())], "no condition");
        assert_eq!(check([(2, 3, Unknown, put(20, 1, None)), (4, 5, Done, get(Some((1, 10))))], &second), [], "late");
        let from_the_future = [(2, 3, Done, get(Some((2, 20)))), (4, 5, Done, put(20, 1, Some(2)))];
        assert_eq!(check(from_the_future, &second), [Stale(2)]);
        assert_eq!(check([(2, 9, Done, delete()), (3, 9, Done, delete())], &[change(2, None)]), [Lost(2)], "twice");
    }
}
