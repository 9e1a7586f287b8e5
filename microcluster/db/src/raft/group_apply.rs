//! Group apply: a follower on which nobody waits for entries applies those of a few milliseconds together.
//!
//! An SQLite transaction for each small entry would take a third of a follower's CPU time, and compete with the sync of
//! the next entry. So Raft does not get every commit index during a stream of writes. That is always safe, and needs no
//! timer: a commit index is dropped only if a later one must follow, because the message has uncommitted entries or
//! the next message has already arrived.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::AppendRequest;
use crate::entry::LogId;

/// For how long after one commit index the next ones are dropped.
const INTERVAL: Duration = Duration::from_millis(5);
/// For how long after a call to the leader every commit index is passed on, because the caller may wait for an entry.
const AFTER_CALL: Duration = Duration::from_millis(100);

#[derive(Default)]
pub(crate) struct GroupApply(Mutex<CommitPacing>);

#[derive(Default)]
struct CommitPacing {
    passed: Option<LogId>,
    passed_at: Option<Instant>,
    called_at: Option<Instant>,
}

impl GroupApply {
    /// Notes that this member calls the leader, for a write, the write lock or a linearizable read.
    pub fn note_call(&self, now: Instant) {
        self.0.lock().called_at = Some(now);
    }

    /// Removes the commit index from the request if a later one will do.
    pub(super) fn thin_out(&self, request: &mut AppendRequest, has_next: bool, now: Instant) {
        let mut state = self.0.lock();
        if request.leader_commit <= state.passed {
            return;
        }
        let is_recent = |at: Option<Instant>, limit| at.is_some_and(|at| now.duration_since(at) < limit);
        let is_followed = has_next || request.entries.last().map(|entry| entry.log_id) > request.leader_commit;
        if is_followed && is_recent(state.passed_at, INTERVAL) && !is_recent(state.called_at, AFTER_CALL) {
            request.leader_commit = None;
        } else {
            (state.passed, state.passed_at) = (request.leader_commit, Some(now));
        }
    }
}

#[cfg(test)]
mod tests {
    use openraft::EntryPayload;

    use super::*;
    use crate::entry::{Entry, LeaderId, Vote};

    #[test]
    fn drops_a_commit_index_only_if_another_follows_and_nobody_waits() {
        let (group, start) = (GroupApply::default(), Instant::now());
        let at = |ms| start + Duration::from_millis(ms);
        let passes_with = |ms, committed, entry: Option<u64>, has_next| {
            let id = |index| LogId::new(LeaderId { term: 1, node_id: 1 }, index);
            let entries = entry.map(|index| Entry { log_id: id(index), payload: EntryPayload::Blank });
            let mut request = AppendRequest {
                vote: Vote::new_committed(1, 1),
                prev_log_id: None,
                entries: entries.into_iter().collect(),
                leader_commit: Some(id(committed)),
            };
            group.thin_out(&mut request, has_next, at(ms));
            request.leader_commit.is_some()
        };
        let passes = |ms, committed, entry| passes_with(ms, committed, entry, false);
        assert!(passes(0, 1, Some(2)));
        assert!(!passes_with(1, 2, None, true), "entries have arrived in the same write");
        assert!(!passes(1, 2, Some(3)) && !passes(4, 3, Some(4)));
        assert!(passes(5, 4, Some(5)), "after the interval");
        assert!(passes(6, 5, None), "the end of the stream");
        assert!(passes(7, 6, Some(6)), "a follower that catches up");
        group.note_call(at(7));
        assert!(passes(8, 7, Some(8)) && passes(106, 8, Some(9)), "a caller may wait");
        assert!(!passes(107, 9, Some(10)));
    }
}
