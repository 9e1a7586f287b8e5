//! Detects log divergence by comparing this member's log with that of each new leader.
//!
//! Raft guarantees that the leader's log contains every committed entry. The guarantee breaks if machines are restored
//! from snapshots taken at different times, or if disks lose synced data. A majority then continues from an older
//! state, while the member with the newest copy has committed entries that the others lack. openraft would truncate
//! those that this member has not applied, and append the leader's later entries after the rest.
//!
//! A leader's message therefore changes the log only after the comparison. It covers the entries up to Raft's commit
//! index, and those that the [log proves](proven_commit) to be committed. One common log id is enough, because it
//! implies that all earlier entries match. A member whose log has diverged is treated as corrupt: it is rebuilt from
//! its peers, and its log and its database are preserved in `database.damaged`. Until the comparison, the replica
//! serves only `Consistency::Local` reads.

use std::time::Duration;

use super::Service;
use crate::entry::{Entry, Execution, LogId, Vote, command_of};
use crate::log::LogStore;
use crate::raft::network::message::AppendResponse;
use crate::raft::{AppendRequest, Reply};
use crate::state::disk::condemnation;

/// How long to delay the response that the logs differ, because the leader asks again immediately.
const RESPONSE_DELAY: Duration = Duration::from_millis(50);

/// This member has a committed entry that the leader's log does not have.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "this member has the committed log entry {} of term {}, and the leader's log has entry {} of term {}: one of \
     them was restored from an older copy, such as a machine snapshot; delete none of this member's files, because \
     only they may have the later writes; its rebuild moves them to database.damaged",
    .local.index, .local.leader_id.term, .leaders.index, .leaders.leader_id.term
)]
pub(crate) struct LogDivergence {
    local: LogId,
    leaders: LogId,
}

/// The result of comparing one log id of the leader.
#[derive(Debug, PartialEq, Eq)]
enum Compared {
    /// The leader's log has all entries that are committed here.
    Same,
    Different(LogDivergence),
    /// The logs differ after the committed entries, and perhaps earlier too.
    Conflict,
    /// This log id does not show it. A later message of the leader will.
    Unknown,
}

impl Service {
    /// Passes a leader's message to Raft, unless that could cost entries which the leader should have.
    pub(crate) async fn append(&self, request: AppendRequest, has_next: bool) -> Reply {
        match self.agree(request.vote, |committed| telling(&request, committed.index)).await {
            Err(differs) => Reply::Failed(differs.to_string()),
            // Raft would truncate the log at the conflict, although the rest of the comparison may find a rollback.
            Ok(Compared::Conflict) => {
                let only_vote =
                    AppendRequest { prev_log_id: None, entries: Vec::new(), leader_commit: None, ..request };
                match self.consensus.append(only_vote, has_next).await {
                    Reply::Append(AppendResponse::Success) => Reply::Append(AppendResponse::Conflict),
                    rejection => rejection,
                }
            }
            Ok(_) => self.consensus.append(request, has_next).await,
        }
    }

    /// Compares the log with a snapshot up to `last`. A snapshot beyond the committed entries shows nothing yet.
    ///
    /// # Errors
    /// If the logs differ. Then Raft must not get the snapshot, and this member is rebuilt.
    pub(super) async fn agree_on_snapshot(&self, vote: Vote, last: Option<LogId>) -> Result<(), LogDivergence> {
        self.agree(vote, |_| last).await.map(drop)
    }

    /// The same for the entries that a received snapshot has recorded.
    ///
    /// # Errors
    /// As [`Service::agree_on_snapshot`].
    pub(super) async fn agree_on_history(&self, vote: Vote, history: Vec<LogId>) -> Result<(), LogDivergence> {
        for id in history {
            self.agree(vote, |_| Some(id)).await?;
        }
        Ok(())
    }

    /// Compares this member's log with that of the leader of `vote`, until both are known to agree.
    ///
    /// `leaders` gets the last committed log id here, and returns the log id of the leader to compare.
    async fn agree(&self, vote: Vote, leaders: impl FnOnce(LogId) -> Option<LogId>) -> Result<Compared, LogDivergence> {
        if *self.consensus.leadership.agreed.borrow() == Some(vote) {
            return Ok(Compared::Same);
        }
        let applied = *self.shared.applied.borrow();
        // Before the vote is read, because an earlier leader may lack what a later one appends meanwhile.
        let proven = last_proven_commit(&self.log, applied).await;
        // Raft itself rejects the messages of an earlier leader, and all messages once it has stopped.
        let position = self.consensus.vote_and_committed().await;
        let Some((_, committed)) = position.filter(|(stored, _)| vote >= *stored) else { return Ok(Compared::Unknown) };
        let committed = committed.max(proven);
        let compared = match committed {
            None => Compared::Same,
            Some(committed) => match leaders(committed) {
                Some(leaders) => compare(committed, leaders, self.log.id_at(leaders.index).await),
                None => Compared::Unknown,
            },
        };
        match compared {
            Compared::Same => _ = self.consensus.leadership.agreed.send_replace(Some(vote)),
            Compared::Conflict | Compared::Unknown => {}
            Compared::Different(differs) => {
                let last = self.log.ends().1.unwrap_or(differs.local);
                let detail = format!("up to log entry {} of term {}", last.index, last.leader_id.term);
                if let Err(error) = condemnation::note_log_divergence(&self.dir, &detail) {
                    tracing::error!(%error, "cannot record that this member's log has diverged");
                }
                if self.shared.condemnation.borrow().is_none() {
                    self.condemn(&differs.to_string());
                }
                tokio::time::sleep(RESPONSE_DELAY).await;
                return Err(differs);
            }
        }
        Ok(compared)
    }
}

/// The log id in a leader's message that shows most about the log up to `committed`.
fn telling(request: &AppendRequest, committed: u64) -> Option<LogId> {
    let previous = request.prev_log_id;
    let ids = request.entries.iter().map(|entry| entry.log_id);
    previous.filter(|id| id.index >= committed).or(ids.take_while(|id| id.index <= committed).last()).or(previous)
}

/// `local` is this member's log id at the index of `leaders`; `None` if its log does not have that entry.
fn compare(committed: LogId, leaders: LogId, local: Option<LogId>) -> Compared {
    let is_committed = leaders.index <= committed.index;
    match local {
        Some(local) if local == leaders && leaders.index >= committed.index => Compared::Same,
        // Both logs agree up to here, but the later committed entries are still to be compared.
        Some(local) if local == leaders => Compared::Unknown,
        Some(local) if is_committed => Compared::Different(LogDivergence { local, leaders }),
        Some(_) => Compared::Conflict,
        // Log ids grow within a log, so the leader's cannot come before the last committed one here.
        None if is_committed && leaders > committed => Compared::Different(LogDivergence { local: committed, leaders }),
        // Raft asks for missing entries.
        None => Compared::Unknown,
    }
}

// Finds the last entry that the log itself proves to be committed.
//
// The commit index is not stored, so after a power loss it falls back to the last sync of the database. But a leader's
// sequencer executes a write only once it has applied the previous one. A write that another write of the same leader
// follows is therefore committed, and so is everything before it.
//
// The number of entries proves nothing. Each new leader adds an entry without waiting for a commit, membership changes
// bypass the sequencer, and a delayed write can enter the log in a later term, behind uncommitted entries.

/// `None` if no entry after the index `applied` has a proof. Usually reads at most two entries.
async fn last_proven_commit(log: &LogStore, applied: u64) -> Option<LogId> {
    let mut search = CommitSearch::default();
    for index in (applied + 1..=log.ends().1?.index).rev() {
        let entries = log.entries(index..index + 1).await.ok()?;
        if let Some(entry) = entries.first().filter(|entry| search.proves(entry)) {
            return Some(entry.log_id);
        }
    }
    None
}

/// Visits a log from its end.
#[derive(Default)]
struct CommitSearch {
    later_write: Option<LogId>,
}

impl CommitSearch {
    /// Whether the entries so far prove that `entry` is committed.
    fn proves(&mut self, entry: &Entry) -> bool {
        // Early releases had several entries in flight, but did not execute them first.
        let is_write = command_of(entry).and_then(Execution::of).is_some();
        is_write && self.later_write.replace(entry.log_id).is_some_and(|it| it.leader_id == entry.log_id.leader_id)
    }
}

#[cfg(test)]
mod tests {
    use openraft::EntryPayload;

    use super::*;
    use crate::entry::{Batch, LeaderId};

    fn id((term, index): (u64, u64)) -> LogId {
        LogId::new(LeaderId { term, node_id: 1 }, index)
    }

    /// Compares a message with a member that has entries 5 to 30: term 1 up to entry 9, then term 2. Entries up to 20
    /// are committed.
    fn compared(previous: Option<(u64, u64)>, sent: &[(u64, u64)]) -> Compared {
        let entries = sent.iter().map(|at| Entry { log_id: id(*at), payload: EntryPayload::Blank }).collect();
        let vote = Vote::new_committed(3, 2);
        let request = AppendRequest { vote, prev_log_id: previous.map(id), entries, leader_commit: None };
        let Some(leaders) = telling(&request, 20) else { return Compared::Unknown };
        let term = if leaders.index < 10 { 1 } else { 2 };
        let local = (5..=30).contains(&leaders.index).then(|| id((term, leaders.index)));
        compare(id((2, 20)), leaders, local)
    }

    #[test]
    fn one_log_id_shows_that_the_logs_agree() {
        for (previous, sent) in [
            (Some((2, 20)), &[][..]),
            (Some((2, 25)), &[(3, 26)]),
            (Some((2, 18)), &[(2, 19), (2, 20), (3, 21)]),
            (Some((2, 19)), &[(2, 20)]),
        ] {
            assert_eq!(compared(previous, sent), Compared::Same, "{previous:?}, {sent:?}");
        }
    }

    #[test]
    fn different_uncommitted_entries_are_no_difference() {
        for (previous, sent) in [
            (None, &[][..]),
            (Some((2, 40)), &[(2, 41)]),
            (Some((2, 12)), &[(2, 13)]),
            // The log no longer has these entries.
            (Some((1, 2)), &[(1, 3)]),
            (None, &[(1, 0), (1, 1)]),
        ] {
            assert_eq!(compared(previous, sent), Compared::Unknown, "{previous:?}, {sent:?}");
        }
        assert_eq!(compared(Some((3, 25)), &[]), Compared::Conflict);
    }

    #[test]
    fn a_different_committed_entry_is_a_difference() {
        for (previous, sent, local, leaders) in [
            (Some((3, 20)), &[][..], (2, 20), (3, 20)),
            (Some((3, 15)), &[], (2, 15), (3, 15)),
            (Some((1, 9)), &[(1, 10), (3, 11)], (2, 11), (3, 11)),
            (Some((1, 4)), &[(3, 5)], (1, 5), (3, 5)),
            (Some((2, 18)), &[(2, 19), (3, 20), (3, 21)], (2, 20), (3, 20)),
            // The log no longer has this entry.
            (Some((3, 2)), &[], (2, 20), (3, 2)),
        ] {
            let differs = LogDivergence { local: id(local), leaders: id(leaders) };
            assert_eq!(compared(previous, sent), Compared::Different(differs), "{previous:?}, {sent:?}");
        }
    }

    /// Each word has the entries of one leader: `w` is an executed write, `u` an unexecuted one, and `-` has no write.
    fn proven_index(log: &str) -> Option<u64> {
        let batch = Batch { requests: Vec::new() };
        let kinds = (1..).zip(log.split(' ')).flat_map(|(term, word)| word.chars().map(move |kind| (term, kind)));
        let entry = |(index, (term, kind))| {
            let payload = match kind {
                'w' => EntryPayload::Normal(batch.encode_executed(Execution::default()).unwrap()),
                'u' => EntryPayload::Normal(batch.encode().unwrap()),
                _ => EntryPayload::Blank,
            };
            Entry { log_id: LogId::new(LeaderId { term, node_id: 1 }, index), payload }
        };
        let (entries, mut search) = ((1..).zip(kinds).map(entry).collect::<Vec<_>>(), CommitSearch::default());
        entries.iter().rev().find(|entry| search.proves(entry)).map(|entry| entry.log_id.index)
    }

    #[test]
    fn only_a_later_write_of_the_same_leader_proves_a_commit() {
        for (log, expected) in [
            ("-www", Some(3)),
            ("-w-w-", Some(2)),
            ("-ww - -w -", Some(2)),
            ("-w", None),
            ("-w-- - -", None),
            ("-w -w -w", None),
            ("-uuuw", None),
        ] {
            assert_eq!(proven_index(log), expected, "{log}");
        }
    }
}
