//! Replays log segments on the database of a backup, without Raft.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use microcluster_client::SkippedWrite;
use rusqlite::Connection;

use super::entry::{CodecError, LogEntries, chunk, is_restore};
use super::state::{Applier, ApplyError, Level, Skipping, level, state_file};

/// The write-ahead log is checkpointed after this many bytes of entries.
const CHECKPOINT_BYTES: usize = 1 << 20;

/// A database that follows a log.
pub struct Replay {
    path: PathBuf,
    applier: Applier,
    /// The highest version of the cluster's own tables that this binary knows.
    internal_max: u64,
    bytes_since_checkpoint: usize,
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
    #[error(transparent)]
    Apply(#[from] ApplyError),
    #[error(transparent)]
    Sqlite(#[from] rusqlite::Error),
}

#[allow(missing_docs)]
impl Replay {
    /// Drops the writes that fail within the entries `skip`. Only a log of 0.1.6 or earlier does not require all names.
    pub fn open(
        path: &Path,
        internal_max: u64,
        requires_all_names: bool,
        skip: &[LogEntries],
    ) -> Result<Replay, ReplayError> {
        let mut applier = Applier::open(path)?;
        applier.requires_all_names = requires_all_names;
        applier.skipping = Some(Skipping::within(skip));
        Ok(Replay { path: path.to_owned(), applier, internal_max, bytes_since_checkpoint: 0 })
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
            self.applier.apply(&entries)?;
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

    /// The writes that were dropped so far.
    pub fn take_skipped(&mut self) -> Vec<SkippedWrite> {
        self.applier.skipping.as_mut().map(|skipping| std::mem::take(&mut skipping.skipped)).unwrap_or_default()
    }

    /// Makes the database a single file, and reads from it. Fails if a write outside the entries to skip has failed.
    pub fn finish<T>(mut self, read: impl FnOnce(&Connection) -> rusqlite::Result<T>) -> Result<T, ReplayError> {
        if let Some(mut writes) = self.applier.skipping.take().and_then(Skipping::into_forbidden) {
            writes.advise_for_tool();
            return Err(ApplyError::Diverged(Box::new(writes)).into());
        }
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

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use openraft::{EntryPayload, LogId};

    use super::*;
    use crate::entry::{Batch, Body, Entry, Execution, Failure, LeaderId, Request, RequestId, Scope, Statement};

    /// Replays one entry on a database whose cluster had an SQLite that is this much newer than the linked one.
    fn replay_with_sqlite(newer_by: i32) -> Result<bool, ReplayError> {
        let directory = tempfile::tempdir().unwrap();
        let mut replay = Replay::open(&directory.path().join("state.db"), u64::MAX, true, &[]).unwrap();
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
        assert_matches!(replay_with_sqlite(1000), Err(ReplayError::Level { .. }));
    }

    /// Replays a group of transactions in entry 2 of term 1. Returns the rows of `t`, and the skipped writes.
    fn replay_group(
        (requires_all_names, has_succeeded): (bool, bool),
        skip: &[&str],
        bodies: &[Body],
    ) -> Result<(String, Vec<SkippedWrite>), ReplayError> {
        let directory = tempfile::tempdir().unwrap();
        let skip: Vec<LogEntries> = skip.iter().map(|text| text.parse().unwrap()).collect();
        let mut replay = Replay::open(&directory.path().join("state.db"), u64::MAX, requires_all_names, &skip)?;
        let entry = |index: u64, bodies: &[Body]| {
            let request = |(number, body): (u64, &Body)| {
                let (id, scope) = (RequestId { origin: index, sequence: number }, Scope::User);
                Request {
                    id,
                    completed_below: 1,
                    time_ms: 0,
                    seed: 0,
                    only_in_term: None,
                    scope,
                    write: body.clone().into(),
                }
            };
            let execution = Execution { has_succeeded, is_group: true, ..Execution::default() };
            let command = Batch { requests: (1..).zip(bodies).map(request).collect() }.encode_executed(execution);
            let log_id = LogId::new(LeaderId { term: 1, node_id: 1 }, index);
            Entry { log_id, payload: EntryPayload::Normal(command.unwrap()) }
        };
        replay.apply(chunk::encode(&[entry(1, &[write(&["CREATE TABLE t(a)"])]), entry(2, bodies)]).into(), None)?;
        let skipped = replay.take_skipped();
        let rows = "SELECT ifnull(group_concat(a), '') FROM t";
        Ok((replay.finish(|db| db.query_row(rows, [], |row| row.get(0)))?, skipped))
    }

    fn write(statements: &[&str]) -> Body {
        Body::Statements(statements.iter().map(|sql| Statement::new(*sql)).collect())
    }

    #[test]
    fn a_write_that_needs_a_function_of_the_application_is_dropped_only_on_request() {
        let group = [
            write(&["INSERT INTO t VALUES (1)"]),
            write(&["INSERT INTO t VALUES (2)", "INSERT INTO t VALUES (lacking('secret'))"]),
            write(&["INSERT INTO t VALUES (3)"]),
        ];
        for log in [(true, false), (false, true)] {
            let error = replay_group(log, &[], &group).unwrap_err().to_string();
            assert!(error.contains("(no such function: lacking) in: INSERT INTO t VALUES (lacking(?))."), "{error}");
            let option = error.split("`--skip-entry ").nth(1).and_then(|rest| rest.split('`').next()).unwrap();
            let cluster = option.strip_suffix(":1:2").unwrap();
            let others = [format!("{cluster}:2:2"), format!("{cluster}:1:3-9"), "0123456789ab:1:2".to_owned()];
            assert!(replay_group(log, &others.each_ref().map(String::as_str), &group).is_err());
            for option in [option, &format!("{cluster}:1:1-9")] {
                let (rows, skipped) = replay_group(log, &[&others[0], option], &group).unwrap();
                assert_eq!((&*rows, skipped.len(), skipped[0].first_index, skipped[0].count), ("1,3", 1, 2, 1));
            }
        }
        assert_eq!(replay_group((false, false), &[], &group).unwrap(), ("1".to_owned(), vec![]));
        let rejected = Body::Rejected(Failure::Sql { message: "no such function: lacking".to_owned() });
        replay_group((true, true), &[], &[rejected]).unwrap();
    }
}
