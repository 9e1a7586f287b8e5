//! Backpressure on replication: delays the leader's entries while this member's state machine lags, which bounds the
//! memory used by committed but unapplied entries.
//!
//! At the limit, new entries wait here for less than a heartbeat interval. The leader is then told that they were not
//! accepted, and resends them, so it sees a slow member rather than a dead one. If the state machine makes no progress
//! at all, the leader periodically gets an error. Otherwise it would retain its log for entries that it believes to be
//! in flight.

use std::collections::VecDeque;
use std::time::Duration;

use openraft::errors::RaftError;
use openraft::raft::AppendEntriesRequest;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::message::AppendResponse;
use crate::entry::{Entry, TypeConfig, payload_bytes};
use crate::raft::Raft;
use crate::state::{DiskSpace, Replica};

/// How many committed entries may wait to be applied.
pub(crate) const ENTRIES_MAX: u64 = 1_024;
/// How many bytes they may have.
const BYTES_MAX: usize = 64 << 20;

/// How long without progress before the leader gets an error.
const STUCK_MAX: Duration = Duration::from_secs(5);

/// The entries that Raft got here and has not applied yet.
pub(crate) struct Backlog {
    /// How long new entries wait.
    hold: Duration,
    state: Mutex<Unapplied>,
}

#[derive(Default)]
struct Unapplied {
    /// Index and bytes of the entries, in order, without those from before a restart.
    entries: VecDeque<(u64, usize)>,
    bytes: usize,
    /// The applied index when entries last had to wait, and since when it is the same. Restarts with each error.
    stuck: Option<(u64, Instant)>,
}

/// Why entries were not appended.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BacklogError {
    #[error(transparent)]
    Raft(Box<RaftError<TypeConfig>>),
    #[error("this member has applied no log entries for {STUCK_MAX:?}, or its disk is full")]
    Stuck,
}

impl From<RaftError<TypeConfig>> for BacklogError {
    fn from(error: RaftError<TypeConfig>) -> Self {
        BacklogError::Raft(Box::new(error))
    }
}

impl Backlog {
    /// Holds entries back for half a `heartbeat`, so that the leader gets a response within a whole one.
    pub fn new(heartbeat: Duration) -> Backlog {
        Backlog { hold: heartbeat / 2, state: Mutex::default() }
    }

    /// Gives the entries to Raft as soon as there is space.
    pub async fn append(
        &self,
        raft: &Raft,
        shared: &Replica,
        request: AppendEntriesRequest<TypeConfig>,
    ) -> Result<AppendResponse, BacklogError> {
        let (vote, leader_commit) = (request.vote, request.leader_commit);
        // This member will apply these entries without another message: the leader has committed them, and they are in
        // the log if the request fits. Commits of an earlier leader do not count, because Raft forgets them too.
        let known = match (leader_commit, request.prev_log_id) {
            (Some(committed), Some(previous)) => committed.index.min(previous.index),
            _ => 0,
        };
        let is_disk_full = || *shared.space.borrow() == DiskSpace::None;
        // Such a member will not apply these entries, and the rebuilds may need it for their quorum.
        let awaits_rebuild = || shared.corruption.is_known() && shared.has_shortage();
        let is_full = || self.is_full(*shared.applied.borrow(), known) && !awaits_rebuild();
        if !request.entries.is_empty() && (is_disk_full() || is_full()) {
            // Raft hears immediately from the leader, learns what is committed, and checks whether the entries fit.
            let prev_log_id = request.prev_log_id;
            let empty = AppendEntriesRequest { vote, prev_log_id, leader_commit, entries: Vec::new() };
            let response = raft.append_entries(empty).await?.into();
            if response != AppendResponse::Success {
                return Ok(response);
            }
            let mut applied = shared.applied.subscribe();
            let space = applied.wait_for(|applied| !is_disk_full() && !self.is_full(*applied, known));
            if !matches!(tokio::time::timeout(self.hold, space).await, Ok(Ok(_))) {
                let now_applied = *shared.applied.borrow();
                return match self.is_stuck(now_applied, Instant::now()) {
                    true => Err(BacklogError::Stuck),
                    false => Ok(AppendResponse::PartialSuccess(prev_log_id)),
                };
            }
        }
        self.note(&request.entries);
        Ok(raft.append_entries(request).await?.into())
    }

    /// Whether nothing was applied for [`STUCK_MAX`], and no error was returned for as long.
    fn is_stuck(&self, applied: u64, now: Instant) -> bool {
        let mut state = self.state.lock();
        let since = state.stuck.filter(|(at, _)| *at == applied).map_or(now, |(_, since)| since);
        let is_stuck = now.saturating_duration_since(since) >= STUCK_MAX;
        state.stuck = Some((applied, if is_stuck { now } else { since }));
        is_stuck
    }

    fn note(&self, entries: &[Entry]) {
        let mut state = self.state.lock();
        for entry in entries {
            let index = entry.log_id.index;
            // The entry replaces those that an earlier leader has left.
            while let Some(&(last, bytes)) = state.entries.back()
                && last >= index
            {
                state.entries.pop_back();
                state.bytes -= bytes;
            }
            let bytes = payload_bytes(entry);
            state.entries.push_back((index, bytes));
            state.bytes += bytes;
        }
    }

    /// Whether too many entries wait, if those up to `applied` are applied and those up to `known` are committed.
    fn is_full(&self, applied: u64, known: u64) -> bool {
        let mut state = self.state.lock();
        while let Some((_, bytes)) = state.entries.pop_front_if(|(first, _)| *first <= applied) {
            state.bytes -= bytes;
        }
        if known.saturating_sub(applied) > ENTRIES_MAX {
            return true;
        }
        if state.bytes <= BYTES_MAX {
            return false;
        }
        // Uncommitted entries do not count, because they may never be applied.
        let open = state.entries.iter().rev().take_while(|(index, _)| *index > known);
        state.bytes - open.map(|(_, bytes)| bytes).sum::<usize>() > BYTES_MAX
    }
}

#[cfg(test)]
mod tests {
    use openraft::EntryPayload;

    use super::*;
    use crate::entry::{Command, LeaderId, LogId};

    fn entries(indices: std::ops::RangeInclusive<u64>, bytes: usize) -> Vec<Entry> {
        let payload = || EntryPayload::Normal(Command(vec![0; bytes].into()));
        indices
            .map(|index| Entry { log_id: LogId::new(LeaderId { term: 1, node_id: 1 }, index), payload: payload() })
            .collect()
    }

    #[test]
    fn committed_entries_and_their_bytes_are_counted_until_they_are_applied() {
        let backlog = Backlog::new(Duration::ZERO);
        backlog.note(&entries(1..=80, 1 << 20));
        assert!(!backlog.is_full(0, 64), "uncommitted entries do not count");
        assert!(backlog.is_full(0, 65));
        assert!(backlog.is_full(10, 80));
        assert!(!backlog.is_full(16, 80));
        // The entries of another leader replace the uncommitted ones.
        backlog.note(&entries(70..=140, 0));
        assert_eq!(backlog.state.lock().bytes, (69 - 16) << 20);
        assert!(!backlog.is_full(16, 140));
        assert_eq!(backlog.state.lock().entries.len(), 140 - 16);
        assert!(!backlog.is_full(140, 140));
        assert!(backlog.state.lock().entries.is_empty());
        assert_eq!(backlog.state.lock().bytes, 0);
        // After a restart, only the number of entries is known.
        assert!(backlog.is_full(140, 141 + ENTRIES_MAX));
        assert!(!backlog.is_full(141, 141 + ENTRIES_MAX));
    }

    #[test]
    fn reports_now_and_then_that_nothing_is_applied() {
        let (backlog, now) = (Backlog::new(Duration::ZERO), Instant::now());
        assert!(!backlog.is_stuck(7, now));
        assert!(!backlog.is_stuck(7, now + STUCK_MAX / 2));
        assert!(backlog.is_stuck(7, now + STUCK_MAX));
        assert!(!backlog.is_stuck(7, now + STUCK_MAX * 3 / 2), "just reported");
        assert!(backlog.is_stuck(7, now + STUCK_MAX * 2));
        assert!(!backlog.is_stuck(8, now + STUCK_MAX * 4), "there is progress");
        assert!(!backlog.is_stuck(9, now + STUCK_MAX * 9));
    }
}
