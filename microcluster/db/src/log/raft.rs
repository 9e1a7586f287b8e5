//! Implements openraft's log storage traits.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};

use futures_util::{Stream, stream};
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::{LogIdOptionExt, OptionalSend, RaftLogReader};

use super::format::Mark;
use super::state::LogInMemory;
use super::writer::{Change, Done};
use super::{LogReader, LogStore};
use crate::entry::{Entry, LogId, TypeConfig, Vote};

impl RaftLogReader<TypeConfig> for LogReader {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        Ok(self.entries(indices(&range), u64::MAX).await?)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        Ok(self.entries(start..end, self.read_bytes_max).await?)
    }

    /// The entries for the state machine, once they are durable here. Other members can commit an entry before that,
    /// but a state that is ahead of its log after a crash would look like a log that has lost acknowledged entries.
    async fn entries_stream<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = io::Result<Entry>> + OptionalSend {
        let (entries, error) = match self.synced_entries(indices(&range)).await {
            Ok(entries) => (entries, None),
            Err(error) => (Vec::new(), Some(Err(error.into()))),
        };
        stream::iter(entries.into_iter().map(Ok).chain(error))
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.shared.lock().vote())
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = LogReader;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let (last_purged_log_id, last_log_id) = self.ends();
        Ok(LogState { last_purged_log_id, last_log_id })
    }

    async fn get_log_reader(&mut self) -> LogReader {
        self.reader()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        Ok(self.change(|state: &mut LogInMemory| Ok(Some((Mark::Vote(*vote), state.ticket())))).await?)
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        self.note_committed(committed.map_or(0, |log_id| log_id.index));
        Ok(())
    }

    async fn append<I>(&mut self, entries: I, flushed: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut entries = entries.into_iter().collect();
        let queued = self.queue(|state| {
            let ticket = state.append(&mut entries)?;
            Ok(Some((Change::Append(entries), ticket, Done::Flushed(flushed))))
        });
        Ok(queued.await.map(drop)?)
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        Ok(self.truncate_since(last.next_index()).await?)
    }

    /// Does not wait for the sync, because openraft sends no heartbeats meanwhile. A purge that a crash undoes leaves a
    /// longer log, and undoes all later changes too.
    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        Ok(self.queue_purge(log_id).await.map(drop)?)
    }
}

fn indices(range: &impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(&start) => start,
        Bound::Excluded(&before) => before.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(&last) => last.saturating_add(1),
        Bound::Excluded(&end) => end,
        Bound::Unbounded => u64::MAX,
    };
    start..end
}
