//! Replays log segments on the database of a backup, without Raft.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use rusqlite::Connection;

use super::entry::{
    Batch, Body, CodecError, CompletedWrite, Entry, Execution, Failure, Outcome, chunk, command_of, is_restore,
};
use super::state::{Applier, ApplyError, Level, level, state_file};
use crate::state::execution::determinism::unknown_name;

/// The write-ahead log is checkpointed after this many bytes of entries.
const CHECKPOINT_BYTES: usize = 1 << 20;

/// A database that follows a log.
pub struct Replay {
    path: PathBuf,
    applier: Applier,
    /// The highest version of the cluster's own tables that this binary knows.
    internal_max: u64,
    bytes_since_checkpoint: usize,
    /// Fail at SQL with an unknown name. Only a log of 0.1.6 or earlier has SQL that failed so in the cluster too.
    pub requires_all_names: bool,
}

/// Why a segment was not applied.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs)]
pub enum ReplayError {
    #[error(transparent)]
    Codec(#[from] CodecError),
    #[error("it lacks the log entry {index}")]
    Lacks { index: u64 },
    #[error(
        "at that time the cluster had {level}, which is newer than this binary; use the microctl of that release or a \
         later one"
    )]
    Level { level: Level },
    #[error(
        "the log entry {index} needs a definition that this binary lacks ({message}); use the application's own \
         command line, with its SQL functions registered and declared"
    )]
    Undefined { index: u64, message: String },
    #[error(transparent)]
    Apply(#[from] ApplyError),
    #[error(transparent)]
    Sqlite(#[from] rusqlite::Error),
}

#[allow(missing_docs)]
impl Replay {
    pub fn open(path: &Path, internal_max: u64) -> Result<Replay, ReplayError> {
        let applier = Applier::open(path)?;
        Ok(Replay {
            path: path.to_owned(),
            applier,
            internal_max,
            bytes_since_checkpoint: 0,
            requires_all_names: false,
        })
    }

    /// Applies the entries of a segment that the database lacks, up to the first one that is later than `until_ms`.
    /// Returns whether there is such an entry.
    pub fn apply(&mut self, piece: Bytes, until_ms: Option<i64>) -> Result<bool, ReplayError> {
        self.bytes_since_checkpoint += piece.len();
        let mut entries = chunk::decode(piece)?;
        let next = self.position().1 + 1;
        entries.retain(|entry| entry.log_id.index >= next);
        let wrong = (next..).zip(&entries).find(|(index, entry)| entry.log_id.index != *index || is_restore(entry));
        if let Some((index, _)) = wrong {
            return Err(ReplayError::Lacks { index });
        }
        let later = until_ms.and_then(|until| entries.iter().position(|entry| chunk::time_ms(entry) > Some(until)));
        entries.truncate(later.unwrap_or(entries.len()));
        if !entries.is_empty() {
            self.check_level()?;
            let responses = self.applier.apply(&entries)?;
            if self.requires_all_names {
                responses.into_iter().try_for_each(|response| check_names(&entries, response))?;
            }
            // An entry of this segment may have changed the level.
            self.check_level()?;
        }
        if self.bytes_since_checkpoint >= CHECKPOINT_BYTES {
            self.applier.connection().query_row("PRAGMA wal_checkpoint(RESTART)", [], |_| Ok(()))?;
            self.bytes_since_checkpoint = 0;
        }
        Ok(later.is_some())
    }

    /// The times of the entries of a segment that have one, in log order.
    pub fn times_ms(piece: Bytes) -> Result<Vec<i64>, ReplayError> {
        Ok(chunk::decode(piece)?.iter().filter_map(chunk::time_ms).collect())
    }

    /// The term and the index of the last applied entry.
    pub fn position(&self) -> (u64, u64) {
        self.applier.position().last_applied.map_or((0, 0), |log_id| (log_id.leader_id.term, log_id.index))
    }

    /// Makes the database a single file, and reads from it.
    pub fn finish<T>(self, read: impl FnOnce(&Connection) -> rusqlite::Result<T>) -> Result<T, ReplayError> {
        drop(self.applier);
        let connection = Connection::open(&self.path)?;
        state_file::set_journal_mode(&connection, "delete")?;
        Ok(read(&connection)?)
    }

    /// Accepts the log of an older SQLite: otherwise an upgrade would make all earlier points in time unrecoverable.
    fn check_level(&self) -> Result<(), ReplayError> {
        let level = level(self.applier.connection())?;
        let is_known = level.sqlite <= u64::from(rusqlite::version_number().unsigned_abs());
        if is_known && level.internal <= self.internal_max { Ok(()) } else { Err(ReplayError::Level { level }) }
    }
}

/// Fails if a write has failed only here, because the application defines a function that this binary lacks. The
/// applier itself checks the entries that say that they have succeeded.
fn check_names(entries: &[Entry], (id, index, outcome): CompletedWrite) -> Result<(), ReplayError> {
    let Outcome::Failed(Failure::Sql { message }) = outcome else { return Ok(()) };
    let entry = entries.iter().find(|entry| entry.log_id.index == index && unknown_name(&message).is_some());
    let Some(command) = entry.and_then(command_of) else { return Ok(()) };
    let requests = Batch::decode(command).map_err(|source| ApplyError::Entry { index, source })?.requests;
    let has_sql = requests.iter().any(|request| request.id == id && !matches!(request.body.sql(), Body::Rejected(_)));
    if has_sql && Execution::of(command).is_some() { Err(ReplayError::Undefined { index, message }) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use openraft::{EntryPayload, LogId};

    use super::*;
    use crate::entry::{LeaderId, Request, RequestId, Scope};

    /// Replays one entry on a database whose cluster had an SQLite that is this much newer than the linked one.
    fn replay_with_sqlite(newer_by: i32) -> Result<bool, ReplayError> {
        let directory = tempfile::tempdir().unwrap();
        let mut replay = Replay::open(&directory.path().join("state.db"), u64::MAX).unwrap();
        let version = rusqlite::version_number() + newer_by;
        let level = format!(
            "CREATE TABLE IF NOT EXISTS core_schema (kind TEXT PRIMARY KEY, version INTEGER);
             INSERT OR REPLACE INTO core_schema VALUES ('sqlite', {version})"
        );
        Connection::open(&replay.path).unwrap().execute_batch(&level).unwrap();
        let entry = Entry { log_id: LogId::new(LeaderId { term: 1, node_id: 1 }, 1), payload: EntryPayload::Blank };
        replay.apply(chunk::encode(&[entry]).into(), None)
    }

    #[test]
    fn the_log_of_an_older_sqlite_is_replayed_and_that_of_a_newer_one_is_not() {
        replay_with_sqlite(-1000).unwrap();
        replay_with_sqlite(0).unwrap();
        assert!(matches!(replay_with_sqlite(1000), Err(ReplayError::Level { .. })));
    }

    #[test]
    fn a_write_that_needs_a_function_of_the_application_is_not_skipped() {
        let replay = |(requires_all_names, has_succeeded), body| {
            let directory = tempfile::tempdir().unwrap();
            let mut replay = Replay::open(&directory.path().join("state.db"), u64::MAX).unwrap();
            replay.requires_all_names = requires_all_names;
            let (id, scope) = (RequestId { origin: 1, sequence: 1 }, Scope::User);
            let request = Request { id, completed_below: 1, time_ms: 0, seed: 0, only_in_term: None, scope, body };
            let command = Batch { requests: vec![request] }
                .encode_executed(Execution { has_succeeded, ..Execution::default() })
                .unwrap();
            let log_id = LogId::new(LeaderId { term: 1, node_id: 1 }, 1);
            replay.apply(chunk::encode(&[Entry { log_id, payload: EntryPayload::Normal(command) }]).into(), None)
        };
        let write = Body::Script("CREATE TABLE t AS SELECT slug('a')".to_owned());
        assert!(matches!(replay((true, false), write.clone()), Err(ReplayError::Undefined { index: 1, .. })));
        let error = replay((false, true), write.clone()).unwrap_err().to_string();
        assert!(error.contains("log entry 1") && error.contains("no such function: slug"), "{error}");
        replay((false, false), write).unwrap();
        replay((true, true), Body::Rejected(Failure::Sql { message: "no such function: slug".to_owned() })).unwrap();
    }
}
