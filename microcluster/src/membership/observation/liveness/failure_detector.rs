//! Tracks which members have stopped responding to the leader's heartbeats.
//!
//! A member counts as unreachable after several missed heartbeats. The count restarts in each term, so
//! that a new leader does not change roles immediately.

use std::collections::{BTreeSet, HashMap};
use std::time::{Duration, Instant};

use crate::db::NodeId;

/// How many consecutive heartbeats a member must miss to count as unreachable.
const ROUNDS: u32 = 3;
/// The minimum time that the missed heartbeats must span, because operators can start rounds at any time.
const UNRESPONSIVE_DURATION_MIN: Duration = Duration::from_secs(1);

/// The results of the heartbeats in one term.
#[derive(Debug, Default)]
pub struct FailureDetector {
    term: u64,
    unresponsive: HashMap<NodeId, MissedHeartbeats>,
}

/// Heartbeats without a response.
#[derive(Debug)]
struct MissedHeartbeats {
    since: Instant,
    last: Instant,
    rounds: u32,
}

impl MissedHeartbeats {
    fn is_long(&self) -> bool {
        self.rounds >= ROUNDS && self.last.saturating_duration_since(self.since) >= UNRESPONSIVE_DURATION_MIN
    }
}

impl FailureDetector {
    /// Records one round: the members that were asked, and those that responded. Returns whether the set of unreachable
    /// members has changed.
    pub fn note(&mut self, term: u64, pinged: &[NodeId], alive: &[NodeId], now: Instant) -> bool {
        let before = self.unreachable(self.term);
        if self.term != term {
            *self = FailureDetector { term, unresponsive: HashMap::new() };
        }
        self.unresponsive.retain(|id, _| pinged.contains(id) && !alive.contains(id));
        for id in pinged.iter().filter(|id| !alive.contains(id)) {
            let silence = self.unresponsive.entry(*id).or_insert(MissedHeartbeats { since: now, last: now, rounds: 0 });
            silence.rounds += 1;
            silence.last = now;
        }
        self.unreachable(term) != before
    }

    /// Counts a member as unreachable until it responds to a heartbeat.
    pub fn note_unresponsive(&mut self, term: u64, id: NodeId, now: Instant) {
        if self.term != term {
            *self = FailureDetector { term, unresponsive: HashMap::new() };
        }
        let since = now.checked_sub(UNRESPONSIVE_DURATION_MIN).unwrap_or(now);
        self.unresponsive.insert(id, MissedHeartbeats { since, last: now, rounds: ROUNDS });
    }

    /// The members that count as unreachable in this term.
    pub fn unreachable(&self, term: u64) -> BTreeSet<NodeId> {
        let is_of_term = self.term == term;
        let long = self.unresponsive.iter().filter(|(_, silence)| is_of_term && silence.is_long());
        long.map(|(id, _)| *id).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_is_unreachable_after_several_missed_heartbeats() {
        let (mut liveness, start) = (FailureDetector::default(), Instant::now() + UNRESPONSIVE_DURATION_MIN);
        liveness.note_unresponsive(1, 3, start);
        assert_eq!(liveness.unreachable(1), BTreeSet::from([3]), "before any heartbeat");
        assert!(liveness.note(1, &[1, 2, 3], &[3], start), "it has answered");
        assert_eq!(liveness.unreachable(1), BTreeSet::new());
        let mut round = |term, alive: &[NodeId], seconds| {
            let changed = liveness.note(term, &[1, 2, 3], alive, start + Duration::from_secs(seconds));
            (changed, liveness.unreachable(term))
        };
        assert_eq!(round(1, &[1, 2], 0), (false, [].into()));
        assert_eq!(round(1, &[1, 2], 10), (false, [].into()));
        assert_eq!(round(1, &[1, 2], 20), (true, [3].into()));
        assert_eq!(round(1, &[1, 2], 30), (false, [3].into()));
        assert_eq!(round(1, &[1, 2, 3], 40), (true, [].into()), "it is back");
        assert_eq!(round(1, &[1, 3], 50), (false, [].into()));
        assert_eq!(round(1, &[1, 2, 3], 60), (false, [].into()));
        assert_eq!(round(1, &[1, 3], 70), (false, [].into()), "the count begins again");
    }

    #[test]
    fn missed_heartbeats_count_only_over_time() {
        let (mut liveness, start) = (FailureDetector::default(), Instant::now());
        for _ in 0..ROUNDS {
            assert!(!liveness.note(1, &[1, 2], &[1], start));
        }
        assert!(liveness.note(1, &[1, 2], &[1], start + UNRESPONSIVE_DURATION_MIN));
    }

    #[test]
    fn a_new_term_starts_from_zero() {
        let (mut liveness, start) = (FailureDetector::default(), Instant::now());
        for round in 0..ROUNDS {
            liveness.note(1, &[1, 2], &[1], start + UNRESPONSIVE_DURATION_MIN * round);
        }
        assert_eq!(liveness.unreachable(1), [2].into());
        assert_eq!(liveness.unreachable(2), [].into());
        assert!(liveness.note(2, &[1, 2], &[1], start + UNRESPONSIVE_DURATION_MIN * ROUNDS));
        assert_eq!(liveness.unreachable(2), [].into());
    }
}
