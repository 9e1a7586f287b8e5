//! Wraps the Raft log for openraft, and reports a leader's entries before they are durable, for `direct_replication`.
//!
//! Followers may then have entries that the leader loses in a crash, and new entries of the same term would get the
//! same log ids. So a restarted leader must win an election in a later term: openraft reads its vote as not committed.

use std::fmt::Debug;
use std::ops::RangeBounds;
use std::sync::Arc;

use openraft::storage::{LogFlushed, LogState, RaftLogStorage};
use openraft::{OptionalSend, RaftLogReader};

use crate::entry::{Entry, LogId, NodeId, StorageError, TypeConfig, Vote};
use crate::log::{LogReader, LogStore};

/// The log of the node `node_id`, which may lead.
#[derive(Clone)]
pub(crate) struct LeaderLog {
    log: LogStore,
    node_id: NodeId,
    on_queued: Arc<dyn Fn(Queued<'_>) + Send + Sync>,
}

/// Changes that a leader has queued for its disk.
#[derive(Clone, Copy)]
pub(crate) struct Queued<'a> {
    /// The vote of the leader.
    pub vote: Vote,
    /// The log id before the entries.
    pub previous: LogId,
    /// Empty for a purge.
    pub entries: &'a [Entry],
    /// For [`LogStore::is_writing`].
    pub ticket: u64,
}

impl LeaderLog {
    pub fn new(log: LogStore, node_id: NodeId, on_queued: impl Fn(Queued<'_>) + Send + Sync + 'static) -> LeaderLog {
        LeaderLog { log, node_id, on_queued: Arc::new(on_queued) }
    }

    /// The vote of this node and its last log id, if it is the leader. Only openraft's task changes them.
    fn position_as_leader(&self) -> Option<(Vote, LogId)> {
        self.log.vote().filter(|vote| self.is_elected_by(vote)).zip(self.log.ends().1)
    }

    fn is_elected_by(&self, vote: &Vote) -> bool {
        vote.is_committed() && vote.leader_id.node_id == self.node_id
    }
}

impl RaftLogReader<TypeConfig> for LeaderLog {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, StorageError> {
        self.log.try_get_log_entries(range).await
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<Entry>, StorageError> {
        self.log.limited_get_log_entries(start, end).await
    }
}

impl RaftLogStorage<TypeConfig> for LeaderLog {
    type LogReader = LogReader;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, StorageError> {
        self.log.get_log_state().await
    }

    async fn get_log_reader(&mut self) -> LogReader {
        self.log.get_log_reader().await
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), StorageError> {
        self.log.save_vote(vote).await
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), StorageError> {
        self.log.note_committed(committed.map_or(0, |log_id| log_id.index));
        Ok(())
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, StorageError> {
        Ok(self.log.vote().map(|vote| match self.is_elected_by(&vote) {
            true => Vote::new(vote.leader_id.term, self.node_id),
            false => vote,
        }))
    }

    async fn append<I>(&mut self, entries: I, callback: LogFlushed<TypeConfig>) -> Result<(), StorageError>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        let has_made_them = |vote: &Vote| entries.iter().all(|entry| entry.log_id.leader_id == vote.leader_id);
        let Some((vote, previous)) = self.position_as_leader().filter(|(vote, _)| has_made_them(vote)) else {
            return self.log.append(entries, callback).await;
        };
        if let Some(ticket) = self.log.queue_entries(entries.clone(), callback).await? {
            (self.on_queued)(Queued { vote, previous, entries: &entries, ticket });
        }
        Ok(())
    }

    async fn truncate(&mut self, log_id: LogId) -> Result<(), StorageError> {
        self.log.truncate(log_id).await
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), StorageError> {
        let report = |ticket| {
            if let Some((vote, previous)) = self.position_as_leader() {
                (self.on_queued)(Queued { vote, previous, entries: &[], ticket });
            }
        };
        self.log.purge_and_tell(log_id, report).await
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
