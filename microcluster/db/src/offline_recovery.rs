//! Offline disaster recovery: reads a database directory without starting Raft, copies it with the whole log applied,
//! and gives the copy a new membership.
//!
//! Each recovery starts a new range of terms (`ERA_TERMS`), so that old entries and votes can never supersede new
//! ones.

pub mod salvage;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use microcluster_client::SkippedWrite;
use openraft::{EntryPayload, Membership};
use rusqlite::{Connection, ffi};

use super::entry::{ERA_TERMS, IncomingSnapshot, LogEntries, LogId, NOBODY, NodeId, Peer, StoredMembership, Vote};
use super::log::{LogError, LogOptions, LogStore, LogView};
use super::state::{
    Applier, ApplyError, Corruption, Findings, PinnedSnapshot, Position, Readers, SnapshotError, open_read_only,
    put_position, read_position, recovery_history, state_file,
};
use super::support::files;
use crate::state::disk::condemnation;
use crate::state::disk::corruption::{self, verdict_of};
use crate::state::disk::page_checksums::{PageChecksums, sidecar_of};
use crate::state::{Skipping, apply_to_copy};
use crate::support::errors::ignore_missing;
use crate::support::state_files;

pub use super::entry::RecoveryId;
pub use super::state::recovery_history::recoveries;

/// Approximate size of a batch of applied entries, in bytes.
const APPLY_BYTES: u64 = 1 << 20;

/// Why a database folder could not be read or made without Raft.
#[derive(Debug, thiserror::Error)]
pub enum OfflineError {
    #[error("cannot {action} {}", .path.display())]
    File { action: &'static str, path: PathBuf, source: io::Error },
    #[error("cannot use the log in {}", .dir.display())]
    Log { dir: PathBuf, source: LogError },
    #[error("cannot use the state in {}", .dir.display())]
    State { dir: PathBuf, source: ApplyError },
    #[error("cannot copy the state in {}", .dir.display())]
    Copy { dir: PathBuf, source: SnapshotError },
    #[error("the database in {} is corrupt: {reason}", .dir.display())]
    Corrupt { dir: PathBuf, reason: String },
    #[error(
        "log entry {index} is a restore, and this member does not have its file. Nothing was changed. Recover on \
         another survivor if there is one, even with an older log. Otherwise bootstrap a new cluster from a backup \
         made after the restore, or from the restored file. If you have neither, start this daemon, and run `microctl \
         backup --local FILE`, `microctl reset --force` and `microctl init NAME ADDRESS --bootstrap --restore FILE \
         --keep users,members`. That backup ends at log entry {applied}: it lacks the restore and all later writes, \
         which may have been acknowledged"
    )]
    LacksRestoreFile { index: u64, applied: u64 },
}

impl OfflineError {
    /// Whether files are missing or corrupt. A failing disk or another version's format does not count.
    pub fn means_corruption(&self) -> bool {
        let is_missing = |kind| matches!(kind, io::ErrorKind::NotFound | io::ErrorKind::InvalidData);
        match self {
            OfflineError::Corrupt { .. } | OfflineError::Log { source: LogError::Corrupt { .. }, .. } => true,
            OfflineError::File { source, .. } | OfflineError::Log { source: LogError::Io { source, .. }, .. } => {
                is_missing(source.kind())
            }
            // Without its tables, the file is another one, or incomplete. With a rollback journal, the daemon was
            // killed before the file had its write-ahead log.
            OfflineError::State { source: ApplyError::Sqlite(error), .. }
                if error.sqlite_error_code() == Some(rusqlite::ErrorCode::Unknown)
                    || error.sqlite_extended_error_code() == Some(ffi::SQLITE_READONLY_ROLLBACK) =>
            {
                true
            }
            OfflineError::State { source, .. } => corruption::means_corruption(source),
            OfflineError::Copy { source, .. } => corruption::means_corruption(source),
            OfflineError::Log { .. } | OfflineError::LacksRestoreFile { .. } => false,
        }
    }

    /// Whether this binary cannot repeat a write of the log.
    pub fn is_unrepeatable_write(&self) -> bool {
        matches!(self, OfflineError::State { source: ApplyError::Diverged(_), .. })
    }

    /// Words the advice for a command-line tool instead of a daemon.
    #[must_use]
    pub fn for_tool(mut self) -> OfflineError {
        if let OfflineError::State { source: ApplyError::Diverged(writes), .. } = &mut self {
            writes.advise_for_tool();
        }
        self
    }

    /// Whether the disk is full.
    pub fn is_disk_full(&self) -> bool {
        let by_system = |e: &io::Error| matches!(e.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded);
        let by_sqlite = |e: &rusqlite::Error| e.sqlite_error_code() == Some(rusqlite::ErrorCode::DiskFull);
        let first: &(dyn std::error::Error + 'static) = self;
        std::iter::successors(Some(first), |error| (*error).source()).any(|error| {
            error.downcast_ref().is_some_and(by_system)
                || error.downcast_ref().is_some_and(by_sqlite)
                || matches!(error.downcast_ref(), Some(SnapshotError::DiskFull { .. }))
        })
    }
}

/// The log position, vote and membership of a database folder.
#[derive(Clone, Debug, PartialEq)]
pub struct Outline {
    /// The last log id of the log or the state.
    pub last: Option<LogId>,
    /// This member's vote.
    pub vote: Option<Vote>,
    /// The voters and all nodes of the newest membership.
    pub voters: BTreeSet<NodeId>,
    pub nodes: BTreeMap<NodeId, Peer>,
}

impl Outline {
    /// The member of this vote, which may be this one, with its term and whether it has led, if the term is later than
    /// that of the last entry here: that member may have more entries. `None` if the vote names no candidate.
    pub fn newer(&self) -> Option<(NodeId, u64, bool)> {
        let vote = self.vote?;
        let (candidate, term) = (vote.leader_id.node_id, vote.leader_id.term);
        let last_term = self.last.map_or(0, |last| last.leader_id.term);
        (term > last_term && candidate != NOBODY).then_some((candidate, term, vote.committed))
    }

    /// A vote as on a member's disk.
    #[cfg(feature = "harness")]
    pub fn vote_of(id: NodeId, term: u64, has_led: bool) -> Vote {
        if has_led { Vote::new_committed(term, id) } else { Vote::new(term, id) }
    }
}

/// Reads the outline of the database in `dir`, and `read` from its state. A daemon may be using the database.
pub fn look<T>(dir: &Path, read: impl Fn(&Connection) -> rusqlite::Result<T>) -> Result<(Outline, T), OfflineError> {
    let log = open_log(dir)?;
    let (position, value) = read_verified(&current(dir)?, |state| Ok((read_position(state)?, read(state)?)))?;
    Ok((outline(dir, &log, &position)?, value))
}

/// Whether a start in `dir` may apply one of the `entries` as the only member of its cluster, which exits if that
/// fails.
pub fn may_stop_at(dir: &Path, entries: &[LogEntries]) -> Result<bool, OfflineError> {
    let position = read_verified(&current(dir)?, read_position)?;
    let outline = outline(dir, &open_log(dir)?, &position)?;
    let is_alone = position.membership.nodes().count() == 1 || outline.nodes.len() == 1;
    let unapplied = position.last_applied.zip(outline.last).filter(|_| is_alone);
    Ok(unapplied.is_some_and(|(applied, last)| entries.iter().any(|entries| entries.may_be_between(applied, last))))
}

/// Fails if `file` is a member's state file, and has a page that does not match its checksum.
pub fn verify_if_state(file: &Path) -> Result<(), OfflineError> {
    let is_state = file.file_name().and_then(|name| name.to_str()).is_some_and(state_file::is_state);
    if !is_state || !sidecar_of(file).exists() && !verdict_of(file).exists() {
        return Ok(());
    }
    read_verified(file, |state| Ok(Findings::of_file(state).map(drop)?))
}

/// Reads a state file with its checksums. A daemon may be using it.
fn read_verified<T>(
    path: &Path,
    mut read: impl FnMut(&Connection) -> Result<T, ApplyError>,
) -> Result<T, OfflineError> {
    let dir = path.parent().unwrap_or(path);
    let failed = |source| OfflineError::State { dir: dir.to_owned(), source };
    // This transaction keeps a daemon from checkpointing pages that are newer than the loaded checksums.
    let pin = open_read_only(path).and_then(|pin| pin.execute_batch("BEGIN; PRAGMA schema_version").map(|()| pin));
    let _pin = pin.map_err(|error| failed(error.into()))?;
    let mut attempt = || {
        let corruption = Arc::<Corruption>::default();
        let _checksums = PageChecksums::attach_as_guest(path, &corruption).map_err(file_error("read", path))?;
        let result = open_read_only(path).map_err(ApplyError::from).and_then(|state| read(&state));
        match corruption.verdict().filter(|_| corruption.reports() > 0) {
            Some(reason) => Err(needs_salvage(dir, &reason)),
            None => result.map_err(failed),
        }
    };
    // The daemon can still reset its write-ahead log once.
    attempt().or_else(|_| attempt())
}

fn needs_salvage(dir: &Path, reason: &str) -> OfflineError {
    let reason = format!("{reason}; use another member, or run `microctl cluster salvage` first");
    OfflineError::Corrupt { dir: dir.to_owned(), reason }
}

/// The state file of a database folder that is not complete yet: a copy, or from an archive.
#[derive(Debug)]
pub struct Draft {
    /// The folder of the new database.
    dir: PathBuf,
    file: IncomingSnapshot,
    /// The writes of the log that the copy lacks.
    pub skipped: Vec<SkippedWrite>,
}

impl Draft {
    /// An empty file in a new folder.
    pub fn create(dir: &Path) -> Result<Draft, OfflineError> {
        let state_dir = create_state_dir(dir)?;
        let file = IncomingSnapshot::create(&state_dir).map_err(file_error("create a file in", &state_dir))?;
        Ok(Draft { dir: dir.to_owned(), file, skipped: Vec::new() })
    }

    /// A copy of the database in `from` with its whole log applied, also the uncommitted entries. Drops the writes
    /// that fail within the entries `skip`, or anywhere if the state has diverged.
    pub fn copy(
        from: &Path,
        node_id: NodeId,
        dir: &Path,
        skip: &[LogEntries],
    ) -> Result<(Draft, Outline), OfflineError> {
        let log = open_log(from)?;
        let condemned = condemnation::condemned(from, node_id).map_err(file_error("check for corruption in", from))?;
        if let Some(reason) = condemned {
            return Err(OfflineError::Corrupt { dir: from.to_owned(), reason });
        }
        let (path, corruption) = (current(from)?, Arc::<Corruption>::default());
        let _checksums = PageChecksums::attach(&path, &corruption).map_err(file_error("read", &path))?;
        let copied = Draft::of_state(from, dir);
        // The copy would get new checksums, and no verdict.
        let mut draft = corruption.verdict().map_or(copied, |reason| Err(needs_salvage(from, &reason)))?;
        let outline = draft.replay(from, &log, skip)?;
        Ok((draft, outline))
    }

    /// Like [`Draft::copy`], for a database that a rebuild has replaced. The copy is a single SQLite file.
    pub fn of_replaced(from: &Path, dir: &Path, skip: &[LogEntries]) -> Result<Draft, OfflineError> {
        let (path, log) = (current(from)?, open_log(from)?);
        let mut draft = read_verified(&path, |_| Ok(Draft::of_state(from, dir)))??;
        draft.replay(from, &log, skip)?;
        let to_single_file = || -> Result<(), ApplyError> {
            state_file::set_journal_mode(&state_file::connect(draft.path())?, "delete")?;
            Ok(())
        };
        to_single_file().map_err(draft.state_error())?;
        Ok(draft)
    }

    /// Applies the entries that this copy of the state in `from` lacks.
    fn replay(&mut self, from: &Path, log: &LogView, skip: &[LogEntries]) -> Result<Outline, OfflineError> {
        let corrupt = |reason| OfflineError::Corrupt { dir: from.to_owned(), reason };
        let mut applier = Applier::open(self.path()).map_err(self.state_error())?;
        // No binary could apply all later entries to a diverged state.
        let has_diverged = applier.divergence().is_some();
        applier.skipping = Some(if has_diverged { Skipping::everywhere() } else { Skipping::within(skip) });
        let position = applier.position().clone();
        let (last, applied) = (log.ends().1, position.last_applied);
        standing(from, log, applied)?.check().map_err(corrupt)?;
        let outline = outline(from, log, &position)?;
        let mut next = applied.map_or(0, |applied| applied.index + 1);
        while last.is_some_and(|last| next <= last.index) {
            let entries = log.entries(next..u64::MAX, APPLY_BYTES).map_err(log_error(from))?;
            let Some(newest) = entries.last() else {
                return Err(corrupt(format!("the log has no entry {next}")));
            };
            next = newest.log_id.index + 1;
            let replayed = apply_to_copy(applier, self.path(), &from.join(state_files::STATE), &entries);
            applier = replayed.map_err(|error| match error {
                ApplyError::LacksFile { index } => {
                    OfflineError::LacksRestoreFile { index, applied: applied.map_or(0, |applied| applied.index) }
                }
                error => self.state_error()(error),
            })?;
        }
        let mut skipping = applier.skipping.take().unwrap_or_default();
        self.skipped = std::mem::take(&mut skipping.skipped);
        match skipping.into_forbidden() {
            Some(writes) => Err(self.state_error()(ApplyError::Diverged(Box::new(writes)))),
            None => Ok(outline),
        }
    }

    fn of_state(from: &Path, dir: &Path) -> Result<Draft, OfflineError> {
        let (state_dir, readers) = (create_state_dir(dir)?, Readers::new(current(from)?, Arc::default()));
        let file = PinnedSnapshot::take(&readers).and_then(|pinned| pinned.copy_to(&state_dir, |_| Ok(())));
        let file = file.map_err(|source| OfflineError::Copy { dir: from.join(state_files::STATE), source })?;
        Ok(Draft { dir: dir.to_owned(), file, skipped: Vec::new() })
    }

    /// The state file.
    pub fn path(&self) -> &Path {
        self.file.path()
    }

    /// Reads from the state.
    pub fn read<T>(&self, read: impl FnOnce(&Connection) -> rusqlite::Result<T>) -> Result<T, OfflineError> {
        let state = self.state_error();
        let connection = open_read_only(self.path()).map_err(|e| state(e.into()))?;
        read(&connection).map_err(|e| state(e.into()))
    }

    /// Whether the state is the direct result of a recovery.
    pub fn is_at(&self, recovery: RecoveryId) -> Result<bool, OfflineError> {
        let state = self.state_error();
        let connection = open_read_only(self.path()).map_err(|e| state(e.into()))?;
        Ok(read_position(&connection).map_err(state)?.last_applied == Some(recovery.into()))
    }

    /// Gives the state another membership, after all entries in `outline`. `rows` changes the rows that belong to it.
    /// Then the state is a single synced file.
    pub fn recover(
        &self,
        outline: &Outline,
        node_id: NodeId,
        voters: BTreeSet<NodeId>,
        nodes: BTreeMap<NodeId, Peer>,
        rows: impl FnOnce(&Connection) -> rusqlite::Result<()>,
    ) -> Result<RecoveryId, OfflineError> {
        let term = outline.last.map(|last| last.leader_id.term).max(outline.vote.map(|vote| vote.leader_id.term));
        let generation = term.unwrap_or(0) / ERA_TERMS + 1;
        let index = outline.last.map_or(0, |last| last.index) + 1;
        let mark = RecoveryId { term: generation * ERA_TERMS, node: node_id, index, nonce: rand::random() };
        let log_id = LogId::from(mark);
        let membership = Membership::new(vec![voters], nodes)
            .map_err(|error| OfflineError::Corrupt { dir: self.dir.clone(), reason: error.to_string() })?;
        let membership = StoredMembership::new(Some(log_id), membership);
        let write = || -> Result<(), ApplyError> {
            let connection = state_file::connect(self.path())?;
            // Without a write-ahead log, the file has all of the state.
            state_file::set_journal_mode(&connection, "delete")?;
            connection.execute_batch("PRAGMA foreign_keys = ON; BEGIN IMMEDIATE")?;
            connection.execute_batch(recovery_history::TABLE)?;
            rows(&connection)?;
            connection.execute(
                "INSERT INTO microcluster_recovery(log_index, term, node, nonce) VALUES (?1, ?2, ?3, ?4)",
                [index, mark.term, node_id, mark.nonce].map(u64::cast_signed),
            )?;
            put_position(&connection, &Position { last_applied: Some(log_id), membership: membership.into() })?;
            connection.execute_batch("COMMIT")?;
            connection.close().map_err(|(_, error)| error)?;
            Ok(())
        };
        write().map_err(self.state_error())?;
        files::sync(self.path()).map_err(file_error("sync", self.path()))?;
        Ok(mark)
    }

    /// Makes a database that begins after a recovery, for a member with the former vote `vote`. Needs a thread of a
    /// runtime that may block.
    pub fn finish(self, recovery: RecoveryId, vote: Option<Vote>) -> Result<(), OfflineError> {
        let Draft { dir, file, .. } = self;
        let log_id = LogId::from(recovery);
        let state_dir = dir.join(state_files::STATE);
        files::sync(file.path())
            .and_then(|()| state_file::install(&state_dir, file.path(), log_id.index))
            .map_err(file_error("install the state file in", &state_dir))?;
        // In the term of the recovery, all members have voted for the member that made it.
        let leader_vote = Vote::new(log_id.leader_id.term, log_id.leader_id.node_id);
        let vote = vote.filter(|vote| vote.leader_id.term > leader_vote.leader_id.term).unwrap_or(leader_vote);
        let log_dir = dir.join(state_files::LOG);
        let log = LogStore::open(&log_dir, LogOptions::default()).map_err(log_error(&dir))?;
        tokio::runtime::Handle::current()
            .block_on(async {
                let begun = log.begin_behind(vote, log_id).await;
                log.close().await;
                begun
            })
            .map_err(log_error(&dir))?;
        for folder in [&state_dir, &log_dir, &dir] {
            files::sync(folder).map_err(file_error("sync", folder))?;
        }
        Ok(())
    }

    fn state_error(&self) -> impl Fn(ApplyError) -> OfflineError {
        let dir = self.dir.join(state_files::STATE);
        move |source| OfflineError::State { dir: dir.clone(), source }
    }
}

/// Gives the finished database in `to` the tables that the last restore has replaced in `from`, so that it can still be
/// undone. They are linked, which needs no disk space, and fails across file systems.
pub fn link_replaced(from: &Path, to: &Path) -> io::Result<()> {
    let (from, to) = (from.join(state_files::STATE), to.join(state_files::STATE));
    // With an unfinished restore, it is unknown which one has replaced them.
    if !from.join(state_files::REPLACED_DONE).try_exists()? || from.join(state_files::REPLACING).try_exists()? {
        return Ok(());
    }
    let link = |name: &str| std::fs::hard_link(from.join(name), to.join(name));
    link(state_files::REPLACED)?;
    ignore_missing(link(&format!("{}-wal", state_files::REPLACED)))?;
    ignore_missing(link(state_files::REPLACED_CREDENTIALS))?;
    // Last, because the start removes the others unless it finds this one.
    link(state_files::REPLACED_DONE)?;
    files::sync(&to)
}

fn create_state_dir(dir: &Path) -> Result<PathBuf, OfflineError> {
    let state_dir = dir.join(state_files::STATE);
    DirBuilder::new().recursive(true).mode(0o700).create(&state_dir).map_err(file_error("create", &state_dir))?;
    Ok(state_dir)
}

fn outline(dir: &Path, log: &LogView, position: &Position) -> Result<Outline, OfflineError> {
    let mut membership = position.membership.membership().clone();
    let (_, last) = log.ends();
    let mut next = position.last_applied.map_or(0, |applied| applied.index + 1);
    while last.is_some_and(|last| next <= last.index) {
        let entries = log.entries(next..u64::MAX, APPLY_BYTES).map_err(log_error(dir))?;
        let Some(newest) = entries.last() else { break };
        next = newest.log_id.index + 1;
        for entry in entries {
            if let EntryPayload::Membership(newer) = entry.payload {
                membership = newer;
            }
        }
    }
    let nodes = membership.nodes().map(|(id, peer)| (*id, peer.clone())).collect();
    let voters = membership.voter_ids().collect();
    Ok(Outline { last: last.max(position.last_applied), vote: log.vote(), voters, nodes })
}

fn standing(dir: &Path, log: &LogView, applied: Option<LogId>) -> Result<condemnation::Standing, OfflineError> {
    let snapshot = state_file::snapshot_index(&dir.join(state_files::STATE)).map_err(file_error("read", dir))?;
    let (purged, last) = log.ends();
    Ok(condemnation::Standing { vote: log.vote(), purged, last, applied, snapshot })
}

fn open_log(dir: &Path) -> Result<LogView, OfflineError> {
    LogView::open(&dir.join(state_files::LOG)).map_err(log_error(dir))
}

/// The present state file. Does not create one.
fn current(dir: &Path) -> Result<PathBuf, OfflineError> {
    let state_dir = dir.join(state_files::STATE);
    let failed = file_error("find the state file in", &state_dir);
    let existing = state_file::existing(&state_dir).map_err(&failed)?;
    existing.filter(|path| path.exists()).ok_or_else(|| failed(io::ErrorKind::NotFound.into()))
}

fn log_error(dir: &Path) -> impl Fn(LogError) -> OfflineError {
    let dir = dir.join(state_files::LOG);
    move |source| OfflineError::Log { dir: dir.clone(), source }
}

fn file_error(action: &'static str, path: &Path) -> impl Fn(io::Error) -> OfflineError {
    let path = path.to_owned();
    move |source| OfflineError::File { action, path: path.clone(), source }
}
