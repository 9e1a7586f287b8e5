//! Implements openraft's log storage traits.

use std::fmt::Debug;
use std::ops::{Bound, Range, RangeBounds};

use openraft::storage::{LogFlushed, LogState, RaftLogStorage};
use openraft::{AnyError, OptionalSend, RaftLogReader};

use super::error::LogError;
use super::format::Mark;
use super::state::LogInMemory;
use super::writer::{Change, Done};
use super::{LogReader, LogStore};
use crate::entry::{Entry, LogId, StorageError, StorageIOError, TypeConfig, Vote};

impl RaftLogReader<TypeConfig> for LogReader {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, StorageError> {
        Ok(self.entries(indices(&range), u64::MAX).await.map_err(read_error)?)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<Entry>, StorageError> {
        Ok(self.entries(start..end, self.read_bytes_max).await.map_err(read_error)?)
    }
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, StorageError> {
        self.reader().try_get_log_entries(range).await
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<Entry>, StorageError> {
        self.reader().limited_get_log_entries(start, end).await
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = LogReader;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, StorageError> {
        let (last_purged_log_id, last_log_id) = self.shared().lock().ends();
        Ok(LogState { last_purged_log_id, last_log_id })
    }

    async fn get_log_reader(&mut self) -> LogReader {
        self.reader()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), StorageError> {
        let change = |state: &mut LogInMemory| Ok(Some((Mark::Vote(*vote), state.ticket())));
        Ok(self.change(change).await.map_err(|error| StorageIOError::write_vote(AnyError::new(&error)))?)
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, StorageError> {
        Ok(self.vote())
    }

    async fn append<I>(&mut self, entries: I, callback: LogFlushed<TypeConfig>) -> Result<(), StorageError>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        self.queue_entries(entries.into_iter().collect(), callback).await.map(drop)
    }

    async fn truncate(&mut self, log_id: LogId) -> Result<(), StorageError> {
        Ok(self.truncate_since(log_id.index).await.map_err(write_error)?)
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), StorageError> {
        self.purge_and_tell(log_id, |_| ()).await
    }
}

impl LogStore {
    /// Queues entries for the disk, and returns their ticket for [`LogStore::is_writing`].
    pub(crate) async fn queue_entries(
        &self,
        mut entries: Vec<Entry>,
        flushed: LogFlushed<TypeConfig>,
    ) -> Result<Option<u64>, StorageError> {
        let queue = self.queue(|state| {
            let ticket = state.append(&mut entries)?;
            Ok(Some((Change::Append(entries), ticket, Done::Flushed(flushed))))
        });
        Ok(queue.await.map_err(write_error)?)
    }

    /// Drops the entries up to `log_id`. Calls `on_queued` with the ticket of that change before it is durable.
    pub(crate) async fn purge_and_tell(&self, log_id: LogId, on_queued: impl FnOnce(u64)) -> Result<(), StorageError> {
        // openraft may purge the log while a snapshot is still being installed. Without this wait, a crash could lose
        // both the entries and the state.
        self.wait_applied(log_id.index).await.map_err(write_error)?;
        let purge = |state: &mut LogInMemory| Ok(state.purge(log_id).map(|ticket| (Mark::Purge(log_id), ticket)));
        let Some((ticket, durable)) = self.queue_mark(purge).await.map_err(write_error)? else { return Ok(()) };
        on_queued(ticket);
        Ok(durable.wait().await.map_err(write_error)?)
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

fn read_error(error: LogError) -> StorageIOError {
    StorageIOError::read_logs(AnyError::new(&error))
}

fn write_error(error: LogError) -> StorageIOError {
    StorageIOError::write_logs(AnyError::new(&error))
}
