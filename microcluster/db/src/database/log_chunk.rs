//! Reads committed log entries for shipping to S3. `db::point_in_time_replay` applies them to a backup.

use bytes::Bytes;
use sha2::{Digest, Sha256};

use super::Database;
use crate::entry::{EntryOutline, Error, TEST_WRITE, chunk, is_restore};
use crate::raft::LogHold;
use crate::support::internal_handle::Internal;

/// Consecutive log entries in their binary form.
#[derive(Debug)]
#[allow(missing_docs)]
pub struct LogChunk {
    pub bytes: Vec<u8>,
    /// The index of the last entry; if there is none, that of the preceding entry.
    pub last: u64,
    /// The SHA-256 of that entry.
    pub last_digest: [u8; 32],
    /// The time of the last entry that has one, in milliseconds since 1970.
    pub last_time_ms: Option<i64>,
    /// The time of the restore that follows these entries. Its entry cannot be applied without its file.
    pub restore_time_ms: Option<i64>,
}

impl LogChunk {
    /// The statement of a test write, which changes nothing.
    pub const TEST_WRITE: &str = TEST_WRITE;

    /// Outlines the entries in the `bytes` of a chunk. `None` if they cannot be decoded.
    pub fn outline(bytes: Bytes) -> Option<Vec<EntryOutline>> {
        Some(chunk::decode(bytes).ok()?.iter().map(EntryOutline::of).collect())
    }
}

/// Reads the Raft log for point-in-time recovery.
impl Internal<Database> {
    /// The entries after the index `after` up to `until`, as far as they fit into about `bytes_max`, and up to the next
    /// restore. `None` if the log lacks the entry at `after`.
    pub async fn log_chunk(&self, after: u64, until: u64, bytes_max: u64) -> Result<Option<LogChunk>, Error> {
        let log = &self.inner.log;
        let failed = |error| Error::Fatal(crate::support::errors::chain(&error));
        let previous = log.entries(after..after + 1).await.map_err(failed)?;
        let entries = log.entries_within(after + 1..until.max(after) + 1, bytes_max).await.map_err(failed)?;
        let is_next_missing = until > after && entries.first().is_none_or(|entry| entry.log_id.index != after + 1);
        let Some(previous) = previous.into_iter().next().filter(|_| !is_next_missing) else { return Ok(None) };
        super::blocking(move || {
            let (entries, rest) = entries.split_at(entries.iter().position(is_restore).unwrap_or(entries.len()));
            let last = entries.last().unwrap_or(&previous);
            Ok(Some(LogChunk {
                bytes: chunk::encode(entries),
                last: last.log_id.index,
                last_digest: Sha256::digest(chunk::encode(std::slice::from_ref(last))).into(),
                last_time_ms: entries.iter().rev().find_map(chunk::time_ms),
                restore_time_ms: rest.first().map(|restore| chunk::time_ms(restore).unwrap_or_default()),
            }))
        })
        .await
    }

    /// Outlines the entries after the index `after` up to `until`, as far as they fit into about `bytes_max`. Empty if
    /// the log lacks the first one.
    pub async fn log_outline(&self, after: u64, until: u64, bytes_max: u64) -> Result<Vec<EntryOutline>, Error> {
        let entries = self.inner.log.entries_within(after + 1..until.max(after) + 1, bytes_max).await;
        let entries = entries.map_err(|error| Error::Fatal(crate::support::errors::chain(&error)))?;
        if entries.first().is_none_or(|entry| entry.log_id.index != after + 1) {
            return Ok(Vec::new());
        }
        super::blocking(move || Ok(entries.iter().map(EntryOutline::of).collect())).await
    }

    /// Protects unshipped entries from compaction, within the size limit of the log, until the result is dropped.
    pub fn hold_log(&self) -> LogHold {
        self.inner.consensus.held.hold()
    }
}
