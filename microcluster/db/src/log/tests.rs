//! Tests of the Raft log, on real files and on an in-memory disk that can fail and lose data.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod corruption;
mod disk;
mod faults;
mod injection;
mod power_loss;
mod restart;

use bytes::Bytes;
use openraft::storage::{RaftLogStorage, RaftLogStorageExt};
use openraft::{EntryPayload, RaftLogReader};

use super::{LogError, LogOptions, LogStore};
use crate::entry::{Command, Entry, LeaderId, LogId, Vote};
pub(crate) use disk::{Disk, FileOperation};
pub(crate) use injection::{Injection, StorageFault};

/// Small sizes, so that a few entries fill groups, segments and the cache.
pub(crate) fn tiny() -> LogOptions {
    LogOptions { segment_bytes: 2000, allocate_bytes: 512, cache_bytes: 600, read_bytes: 500 }
}

/// Opens the log on a disk in memory.
pub(crate) fn open(disk: &Disk, options: LogOptions) -> Result<LogStore, LogError> {
    LogStore::open_in(Box::new(disk.clone()), options)
}

pub(crate) fn log_id(term: u64, index: u64) -> LogId {
    LogId::new(LeaderId { term, node_id: 7 }, index)
}

/// An entry with `bytes` of payload, which repeats its term and index.
pub(crate) fn entry(term: u64, index: u64, bytes: usize) -> Entry {
    let pattern = format!("{term}/{index} ").into_bytes();
    let mut payload = pattern.repeat(bytes.div_ceil(pattern.len()));
    payload.truncate(bytes);
    let payload = EntryPayload::Normal(Command(Bytes::from(payload)));
    Entry { log_id: log_id(term, index), payload }
}

async fn append(log: &LogStore, term: u64, indices: impl IntoIterator<Item = u64>) {
    let entries: Vec<Entry> = indices.into_iter().map(|index| entry(term, index, 100)).collect();
    log.clone().blocking_append(entries).await.unwrap();
}

#[derive(Debug, Clone, Default, PartialEq)]
struct Content {
    vote: Option<Vote>,
    purged: Option<LogId>,
    last: Option<LogId>,
    entries: Vec<Entry>,
}

async fn content(log: &LogStore) -> Content {
    let mut log = log.clone();
    let vote = log.reader().read_vote().await.unwrap();
    let state = log.get_log_state().await.unwrap();
    let entries = log.reader().try_get_log_entries(..).await.unwrap();
    Content { vote, purged: state.last_purged_log_id, last: state.last_log_id, entries }
}
