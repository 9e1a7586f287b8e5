//! Finds the last entry that the log itself proves to be committed.
//!
//! The commit index is not stored, so after a power loss it falls back to the last sync of the database. But a leader's
//! sequencer executes a write only once it has applied the previous one. A write that another write of the same leader
//! follows is therefore committed, and so is everything before it.
//!
//! The number of entries proves nothing. Each new leader adds an entry without waiting for a commit, membership changes
//! bypass the sequencer, and a delayed write can enter the log in a later term, behind uncommitted entries.

use crate::entry::{Entry, Execution, LogId, command_of};
use crate::log::LogStore;

/// `None` if no entry after the index `applied` has a proof. Usually reads at most two entries.
pub(super) async fn last_in(log: &LogStore, applied: u64) -> Option<LogId> {
    let mut search = Search::default();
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
struct Search {
    later_write: Option<LogId>,
}

impl Search {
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
        let (entries, mut search) = ((1..).zip(kinds).map(entry).collect::<Vec<_>>(), Search::default());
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
