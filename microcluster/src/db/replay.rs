//! Applies pieces of a log to the database of a backup, without Raft.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use rusqlite::Connection;

use super::entry::{CodecError, is_restore, piece};
use super::state::{Applier, ApplyError, Level, level};

/// The write-ahead log is emptied after so many bytes of entries.
const CHECKPOINT_BYTES: usize = 1 << 20;

/// A database that follows a log.
pub(crate) struct Replay {
    path: PathBuf,
    applier: Applier,
    /// The highest version of the cluster's own tables that this program knows.
    internal_max: u64,
    bytes_since_checkpoint: usize,
}

/// Why a piece was not applied.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReplayError {
    #[error(transparent)]
    Codec(#[from] CodecError),
    #[error("it lacks the log entry {index}")]
    Lacks { index: u64 },
    #[error(
        "the cluster had {level} then, and statements can have other results in this program; use the microctl of the \
         release that the cluster ran then"
    )]
    Level { level: Level },
    #[error(transparent)]
    Apply(#[from] ApplyError),
    #[error(transparent)]
    Sqlite(#[from] rusqlite::Error),
}

impl Replay {
    pub fn open(path: &Path, internal_max: u64) -> Result<Replay, ReplayError> {
        Ok(Replay { path: path.to_owned(), applier: Applier::open(path)?, internal_max, bytes_since_checkpoint: 0 })
    }

    /// Applies the entries of a piece that the database lacks, up to the first one that is later than `until_ms`.
    /// Returns whether there is such an entry.
    pub fn apply(&mut self, piece: Bytes, until_ms: Option<i64>) -> Result<bool, ReplayError> {
        self.bytes_since_checkpoint += piece.len();
        let mut entries = piece::decode(piece)?;
        let next = self.position().1 + 1;
        entries.retain(|entry| entry.log_id.index >= next);
        let wrong = (next..).zip(&entries).find(|(index, entry)| entry.log_id.index != *index || is_restore(entry));
        if let Some((index, _)) = wrong {
            return Err(ReplayError::Lacks { index });
        }
        let later = until_ms.and_then(|until| entries.iter().position(|entry| piece::time_ms(entry) > Some(until)));
        entries.truncate(later.unwrap_or(entries.len()));
        if !entries.is_empty() {
            self.check_level()?;
            self.applier.apply(&entries)?;
            // An entry of this piece may have changed the level.
            self.check_level()?;
        }
        if self.bytes_since_checkpoint >= CHECKPOINT_BYTES {
            self.applier.connection().query_row("PRAGMA wal_checkpoint(RESTART)", [], |_| Ok(()))?;
            self.bytes_since_checkpoint = 0;
        }
        Ok(later.is_some())
    }

    /// The term and the index of the last applied entry.
    pub fn position(&self) -> (u64, u64) {
        self.applier.position().last_applied.map_or((0, 0), |log_id| (log_id.leader_id.term, log_id.index))
    }

    /// Makes the database a single file, and reads from it.
    pub fn finish<T>(self, read: impl FnOnce(&Connection) -> rusqlite::Result<T>) -> Result<T, ReplayError> {
        drop(self.applier);
        let connection = Connection::open(&self.path)?;
        connection.execute_batch("PRAGMA journal_mode = DELETE")?;
        Ok(read(&connection)?)
    }

    fn check_level(&self) -> Result<(), ReplayError> {
        let level = level(self.applier.connection())?;
        let is_known = level.sqlite == u64::from(rusqlite::version_number().unsigned_abs());
        if is_known && level.internal <= self.internal_max { Ok(()) } else { Err(ReplayError::Level { level }) }
    }
}
