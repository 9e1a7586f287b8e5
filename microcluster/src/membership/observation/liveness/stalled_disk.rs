//! Detects members with stalled disks, which respond to heartbeats but persist nothing. Such a voter
//! does not contribute to a quorum.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::{Duration, Instant};

use crate::db::{AsInternal, Database, NodeId};
use crate::supervisor::Task;

/// For how many consecutive heartbeats a member must persist nothing to count as stalled.
const ROUNDS: u32 = 2;
/// The minimum duration of a stall. A disk that is merely slow finishes a sync sooner.
const STALL_DURATION_MIN: Duration = Duration::from_secs(8);
/// The longest time between two probes of a member's disk.
const PROBE_INTERVAL_MAX: Duration = Duration::from_secs(10);

/// Probes this member's disk periodically, because an idle cluster has no write that would reveal a fault.
pub(crate) async fn probe_disk(db: &Database, heartbeat_interval: Duration, task: &Task) {
    task.every(heartbeat_interval.min(PROBE_INTERVAL_MAX), || db.internal().probe_disk()).await;
}

/// A member's position in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogProgress {
    /// The last entry on its disk.
    pub stored: u64,
    /// The last entry that it has applied.
    pub applied: u64,
}

/// The results of the heartbeats in one term.
#[derive(Debug, Default)]
pub struct StalledDisks {
    term: u64,
    members: HashMap<NodeId, Stall>,
}

/// Heartbeats without progress.
#[derive(Debug)]
struct Stall {
    at: LogProgress,
    /// The last entry of the leader at that time.
    last: u64,
    since: Instant,
    is_long: bool,
    rounds: u32,
}

impl StalledDisks {
    /// Records one round: the leader's last entry, and the progress of the members that have responded.
    pub fn note(&mut self, term: u64, last: u64, responses: &BTreeMap<NodeId, LogProgress>, now: Instant) {
        if self.term != term {
            *self = StalledDisks { term, members: HashMap::new() };
        }
        self.members.retain(|id, _| responses.contains_key(id));
        for (id, progress) in responses {
            let begin = || Stall { at: *progress, last, since: now, is_long: false, rounds: 0 };
            let stall = self.members.entry(*id).or_insert_with(begin);
            if stall.at != *progress || stall.at.stored >= stall.last {
                *stall = begin();
            } else {
                stall.rounds += 1;
                stall.is_long =
                    stall.rounds >= ROUNDS && now.saturating_duration_since(stall.since) >= STALL_DURATION_MIN;
            }
        }
    }

    /// The members that count as stalled in this term.
    pub fn members(&self, term: u64) -> BTreeSet<NodeId> {
        let hang = self.members.iter().filter(|(_, stall)| self.term == term && stall.is_long);
        hang.map(|(id, _)| *id).collect()
    }

    /// The same, without those whose last `stored` entry has changed since the last round.
    pub fn members_without_progress(&self, term: u64, stored: &BTreeMap<NodeId, u64>) -> BTreeSet<NodeId> {
        let is_unchanged = |id: &NodeId| stored.get(id) == self.members.get(id).map(|stall| &stall.at.stored);
        self.members(term).into_iter().filter(is_unchanged).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_hangs_that_lacks_entries_and_stores_none() {
        let (mut stalled, start) = (StalledDisks::default(), Instant::now());
        let mut round = |term, seconds, last, stored, applied| {
            let responses = [(3, LogProgress { stored, applied })].into();
            stalled.note(term, last, &responses, start + Duration::from_secs(seconds));
            stalled.members(term)
        };
        assert_eq!(round(1, 0, 10, 10, 10), [].into());
        assert_eq!(round(1, 100, 10, 10, 10), [].into(), "there is nothing to store");
        assert_eq!(round(1, 110, 20, 10, 10), [].into());
        assert_eq!(round(1, 120, 30, 10, 10), [].into());
        assert_eq!(round(1, 130, 40, 10, 10), [3].into());
        assert_eq!(round(1, 140, 50, 10, 11), [].into(), "it still applies entries");
        assert_eq!(round(1, 141, 50, 10, 11), [].into());
        assert_eq!(round(1, 142, 50, 10, 11), [].into(), "a slow disk");
        assert_eq!(round(1, 149, 50, 10, 11), [3].into());
        assert_eq!(round(2, 150, 50, 10, 11), [].into(), "a new leader begins to count");
    }

    #[test]
    fn a_silent_member_is_no_case_of_a_disk() {
        let (mut stalled, start) = (StalledDisks::default(), Instant::now());
        for second in [0, 10, 20] {
            let responses = [(3, LogProgress { stored: 1, applied: 1 })].into();
            stalled.note(1, 9, &responses, start + Duration::from_secs(second));
        }
        assert_eq!(stalled.members(1), [3].into());
        assert_eq!([1, 2].map(|stored| stalled.members_without_progress(1, &[(3, stored)].into()).len()), [1, 0]);
        stalled.note(1, 9, &BTreeMap::new(), start + Duration::from_secs(30));
        assert_eq!(stalled.members(1), [].into());
    }
}
