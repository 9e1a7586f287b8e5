//! The writer thread, the only thread that applies entries to the state file.

use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use rusqlite::Connection;
use tokio::sync::{mpsc, oneshot, watch};

use super::activity::{Activity, Kind};
use super::apply::{Applier, ApplyError, Candidate, Position};
use super::budgets::Budgets;
use super::corruption::means_corruption;
use super::digest::{Digest, Digests};
use super::file_lock::FileLock;
use super::operation::{Operation, without_depth_limit};
use super::reader_pool::Readers;
use super::recovery_history::recoveries;
use super::restore;
use super::state_file;
use super::state_machine::DiskSpace;
use super::table_watch::TableClock;
use super::vacuum::{CopyLost, ReadEntries, catch_up};
use super::waiters::Waiters;
use super::wal_checkpoint::Checkpointer;
use super::written_tables::Written;
use crate::db::entry::{ClusterClock, Command, Entry, NodeId, RecoveryId, is_mark, is_restore};
use crate::error::chain;
use crate::test_breakpoints;

/// How many jobs may wait. openraft sends one at a time; snapshots use the others.
const JOBS_MAX: usize = 16;
/// How long the read of the version of the cluster's own tables may take.
const VERSION_READ_TIMEOUT: Duration = Duration::from_secs(1);

/// What the writer thread shares with the rest of the database.
pub(crate) struct Shared {
    pub budgets: Budgets,
    pub waiters: Waiters,
    pub readers: Readers,
    pub gate: FileLock,
    pub activity: Arc<Activity>,
    pub digests: Digests,
    /// When each table was written last.
    pub tables: Arc<TableClock>,
    /// The index of the last applied entry, sent after its commit.
    pub applied: watch::Sender<u64>,
    /// The highest index that a reader may have seen on any member: this member applies it, or has told other members
    /// that it is committed. Never lower than `applied`. Once a leader has applied an entry of its own term, this
    /// includes what earlier leaders have told other members.
    pub visible: Arc<AtomicU64>,
    /// The reason why this member's files must not be used any more; `None` if they may be used.
    pub corruption: watch::Sender<Option<String>>,
    /// The last recovery from a lost quorum in the history of the state; all zeros if there was none.
    pub recovery: watch::Sender<RecoveryId>,
    /// The room on the disk of the state.
    pub space: watch::Sender<DiskSpace>,
    /// The time of new entries.
    pub clock: ClusterClock,
    /// The highest version of the cluster's own tables that this member has seen in its replica.
    known_version: AtomicU64,
}

impl Shared {
    /// Whether the cluster's own tables have this version, so that all members know what came with it.
    pub fn has_version(&self, version: u64) -> bool {
        if self.known_version.load(Ordering::Relaxed) >= version {
            return true;
        }
        match self.readers.with(VERSION_READ_TIMEOUT, |reader| Ok(super::level(reader.connection())?.internal)) {
            Ok(stored) => self.known_version.fetch_max(stored, Ordering::Relaxed).max(stored) >= version,
            Err(error) => {
                tracing::debug!(%error, "cannot read the internal schema version at the moment");
                false
            }
        }
    }

    /// The digest of this member's state at `index`. [`Digest::Pending`] also if the member has not applied `index`
    /// yet.
    pub fn digest(&self, index: u64) -> Digest {
        match self.digests.get(index) {
            Digest::Unknown if *self.applied.borrow() < index => Digest::Pending,
            digest => digest,
        }
    }
}

/// Why the writer thread could not do a job.
#[derive(Debug, thiserror::Error)]
pub(crate) enum WriterError {
    #[error(transparent)]
    Apply(#[from] ApplyError),
    #[error("the state file failed")]
    Sqlite(#[from] rusqlite::Error),
    #[error("cannot replace or sync the state file")]
    Io(#[from] io::Error),
    /// The state is at the entry before these.
    #[error("this member does not have the restore file")]
    LacksFile { rest: Vec<Entry> },
    #[error(transparent)]
    CopyLost(#[from] CopyLost),
    #[error("the writer thread has stopped")]
    Ended,
}

/// The entry to propose, and the candidates that it does not contain.
type Executed = (Command, VecDeque<Candidate>);

enum Job {
    Execute {
        candidates: VecDeque<Candidate>,
        leader: (u64, NodeId),
        done: oneshot::Sender<Result<Executed, WriterError>>,
    },
    Apply {
        entries: Vec<Entry>,
        done: oneshot::Sender<Result<(), WriterError>>,
    },
    Install {
        file: PathBuf,
        snapshot: u64,
        done: oneshot::Sender<Result<Position, WriterError>>,
    },
    Exchange {
        copy: PathBuf,
        read: Box<ReadEntries>,
        done: oneshot::Sender<Result<(), WriterError>>,
    },
    Position {
        done: oneshot::Sender<Result<(Position, PathBuf), WriterError>>,
    },
    Close {
        done: oneshot::Sender<Result<(), WriterError>>,
    },
}

/// The handle of the writer thread. Dropping it ends and joins the thread.
pub(crate) struct Writer {
    jobs: mpsc::Sender<Job>,
    thread: Option<JoinHandle<()>>,
    /// Must end before the writer thread, which closes the file last.
    checkpointer: Arc<Checkpointer>,
}

impl Writer {
    /// Opens the state in `dir` and starts the thread.
    pub fn start(dir: &Path, budgets: Budgets) -> Result<(Writer, Arc<Shared>, Position), WriterError> {
        let path = state_file::current(dir)?;
        state_file::remove_others(dir)?;
        let mut applier = Applier::open(&path)?;
        // A killed process may have left its last transactions only in the page cache. openraft counts the present
        // state as a snapshot, and could purge the log up to it.
        state_file::sync(&path)?;
        let position = applier.position().clone();
        let applied = position.last_applied.map_or(0, |log_id| log_id.index);
        let corruption = watch::Sender::new(None);
        let shared = Arc::new(Shared {
            budgets,
            waiters: Waiters::default(),
            readers: Readers::new(path.clone(), corruption.clone()),
            gate: FileLock::default(),
            activity: Arc::default(),
            digests: Digests::default(),
            tables: Arc::default(),
            applied: watch::Sender::new(applied),
            visible: Arc::new(AtomicU64::new(applied)),
            corruption,
            recovery: watch::Sender::new(last_recovery(&applier)?),
            space: watch::Sender::new(DiskSpace::Enough),
            clock: ClusterClock::default(),
            known_version: AtomicU64::default(),
        });
        let (jobs, receiver) = mpsc::channel(JOBS_MAX);
        let checkpointer = Arc::new(Checkpointer::start(shared.corruption.clone())?);
        checkpointer.follow(applier.connection_mut())?;
        let state = State {
            dir: dir.to_owned(),
            path,
            applier,
            shared: Arc::clone(&shared),
            checkpointer: Arc::clone(&checkpointer),
        };
        let thread = std::thread::Builder::new().name("sqlite-writer".to_owned()).spawn(move || state.run(receiver))?;
        Ok((Writer { jobs, thread: Some(thread), checkpointer }, shared, position))
    }

    /// Executes a prefix of the candidates for the `leader` with this term and node id, which has applied its whole
    /// log. Nothing is committed until the returned entry is applied.
    pub async fn execute(
        &self,
        candidates: VecDeque<Candidate>,
        leader: (u64, NodeId),
    ) -> Result<Executed, WriterError> {
        self.ask(|done| Job::Execute { candidates, leader, done }).await
    }

    /// Applies committed entries, and answers the callers that wait for them.
    pub async fn apply(&self, entries: Vec<Entry>) -> Result<(), WriterError> {
        self.ask(|done| Job::Apply { entries, done }).await
    }

    /// Brings the state onto stable storage, and returns a position that it includes.
    pub async fn sync(&self) -> Result<Position, WriterError> {
        loop {
            let (position, path) = self.ask(|done| Job::Position { done }).await?;
            match self.checkpointer.sync(path.clone()).await {
                Ok(()) => return Ok(position),
                // A snapshot has replaced the file meanwhile.
                Err(_) if self.ask(|done| Job::Position { done }).await?.1 != path => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Replaces the state with the snapshot in `file`, taken at the log index `snapshot`.
    pub async fn install(&self, file: PathBuf, snapshot: u64) -> Result<Position, WriterError> {
        self.ask(|done| Job::Install { file, snapshot, done }).await
    }

    /// Replaces the state file with a copy that lacks only the last entries.
    pub async fn exchange(&self, copy: PathBuf, read: Box<ReadEntries>) -> Result<(), WriterError> {
        self.ask(|done| Job::Exchange { copy, read, done }).await
    }

    /// The position of the state in the log.
    pub async fn position(&self) -> Result<Position, WriterError> {
        Ok(self.ask(|done| Job::Position { done }).await?.0)
    }

    /// Ends the thread and closes the state file. Then all of the state is in the file, and its write-ahead log is
    /// empty.
    pub async fn close(&self) {
        if let Err(error) = self.ask(|done| Job::Close { done }).await {
            tracing::debug!(%error, "the state file is already closed");
        }
    }

    async fn ask<T>(&self, job: impl FnOnce(oneshot::Sender<Result<T, WriterError>>) -> Job) -> Result<T, WriterError> {
        let (done, result) = oneshot::channel();
        self.jobs.send(job(done)).await.map_err(|_| WriterError::Ended)?;
        result.await.map_err(|_| WriterError::Ended)?
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        // Closing the channel ends the thread after the waiting jobs.
        let (closed, _) = mpsc::channel(1);
        self.jobs = closed;
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            tracing::error!("the writer thread panicked");
        }
    }
}

struct State {
    dir: PathBuf,
    path: PathBuf,
    applier: Applier,
    shared: Arc<Shared>,
    checkpointer: Arc<Checkpointer>,
}

impl State {
    fn run(mut self, mut jobs: mpsc::Receiver<Job>) {
        while let Some(job) = jobs.blocking_recv() {
            // The receiver is gone if the caller was cancelled.
            match job {
                Job::Execute { candidates, leader, done } => self.execute(candidates, leader, done),
                Job::Apply { entries, done } => {
                    drop(done.send(self.apply(&entries).inspect_err(|e| self.note_corruption(e))))
                }
                Job::Install { file, snapshot, done } => drop(done.send(self.install(&file, snapshot))),
                Job::Exchange { copy, mut read, done } => drop(done.send(self.exchange(&copy, &mut *read))),
                Job::Position { done } => drop(done.send(Ok((self.applier.position().clone(), self.path.clone())))),
                Job::Close { done } => {
                    // SQLite moves the write-ahead log into the file when its last connection is closed.
                    self.shared.readers.close_idle();
                    self.checkpointer.stop();
                    drop(self.applier);
                    drop(done.send(Ok(())));
                    return;
                }
            }
        }
    }

    fn execute(
        &mut self,
        candidates: VecDeque<Candidate>,
        leader: (u64, NodeId),
        done: oneshot::Sender<Result<Executed, WriterError>>,
    ) {
        let _entered = self.shared.gate.enter_as_writer();
        // The open transaction may start the write-ahead log again, which a kept view would prevent.
        self.shared.readers.pause_view();
        let mut done = Some(done);
        let propose = |command, rest| drop(done.take().map(|done| done.send(Ok((command, rest)))));
        let executed = self.applier.execute_first(candidates, leader, &self.shared.activity, propose);
        if let Err(error) = executed {
            // If the connection stays unusable, the next apply fails and stops the daemon.
            let error = WriterError::from(self.applier.reset_connection().err().unwrap_or(error));
            self.note_corruption(&error);
            match done {
                Some(done) => drop(done.send(Err(error))),
                None => tracing::debug!(error = %chain(&error), "an executed entry will be applied again"),
            }
        }
    }

    fn apply(&mut self, entries: &[Entry]) -> Result<(), WriterError> {
        let listing = self.shared.activity.start(Kind::Apply, String::new(), Operation::unlimited());
        let mut done = 0;
        for group in groups(entries) {
            if let Some(entry) = group.last() {
                self.shared.visible.fetch_max(entry.log_id.index, Ordering::AcqRel);
            }
            if let [entry] = group
                && is_restore(entry)
            {
                match without_depth_limit(|| self.restore(entry)) {
                    Err(WriterError::Apply(ApplyError::LacksFile { .. })) => {
                        return Err(WriterError::LacksFile { rest: entries[done..].to_vec() });
                    }
                    restored => restored?,
                }
                done += 1;
                continue;
            }
            done += group.len();
            let answered = {
                let _entered = self.shared.gate.enter_as_writer();
                self.shared.readers.pause_view();
                listing.operation.run(|| self.applier.apply(group))?
            };
            let written = self.applier.take_written();
            if written.everything {
                self.shared.readers.forget_schema();
            }
            if let Some(entry) = group.last() {
                if is_mark(entry) {
                    self.shared.digests.start(entry.log_id.index, &self.shared.readers);
                }
                self.shared.applied.send_replace(entry.log_id.index);
                self.shared.tables.advance(entry.log_id.index, written);
            }
            self.shared.waiters.answer(answered);
            if self.applier.take_reopened() {
                self.checkpointer.follow(self.applier.connection_mut())?;
            }
            let committed = self.applier.connection();
            if self.checkpointer.is_overdue() {
                self.shared.readers.unpin_all();
            }
            self.checkpointer.after_commit(committed, &self.path)?;
            self.shared.readers.resume_view();
        }
        Ok(())
    }

    /// Puts the application's tables of a file in place of those in the state.
    fn restore(&mut self, entry: &Entry) -> Result<(), WriterError> {
        self.applier.discard_pending()?;
        let index = entry.log_id.index;
        let file = restore::needed_file(&self.dir, entry)?;
        let (answered, replaces) = restore::apply(&mut self.applier, &self.path, &file, entry)?;
        self.reached("restore applied");
        if replaces {
            self.install(&file, index)?;
            self.reached("restore in place");
            tracing::info!(index, "the application's tables were restored");
        } else {
            self.shared.applied.send_replace(index);
            self.shared.tables.advance(index, self.applier.take_written());
        }
        self.shared.waiters.answer(answered);
        Ok(())
    }

    fn exchange(&mut self, file: &Path, read: &mut ReadEntries) -> Result<(), WriterError> {
        let index = self.applier.position().last_applied.map_or(0, |log_id| log_id.index);
        let mut copy = Applier::open(file)?;
        catch_up(&mut copy, index, read)?;
        drop(copy);
        // Without a write-ahead log, so that the rename moves all of it.
        Connection::open(file)?.execute_batch("PRAGMA journal_mode = DELETE")?;
        self.install(file, index).map(drop)
    }

    /// Stops here in a test that has a breakpoint after this step.
    fn reached(&self, step: &str) {
        if let Some(state_dir) = self.dir.ancestors().nth(2) {
            test_breakpoints::reached(step, state_dir);
        }
    }

    /// Called before the caller gets the error, so that the caller already finds the damage.
    fn note_corruption(&self, error: &WriterError) {
        if means_corruption(error) {
            self.shared.corruption.send_replace(Some(chain(error)));
        }
    }

    fn install(&mut self, file: &Path, snapshot: u64) -> Result<Position, WriterError> {
        self.shared.visible.fetch_max(snapshot, Ordering::AcqRel);
        let _entered = self.shared.gate.enter_as_writer();
        self.applier.discard_pending()?;
        let path = state_file::install(&self.dir, file, snapshot)?;
        self.applier = Applier::open(&path)?;
        self.checkpointer.follow(self.applier.connection_mut())?;
        self.checkpointer.close();
        let old = std::mem::replace(&mut self.path, path.clone());
        self.shared.readers.switch(path);
        state_file::remove(&old)?;
        let position = self.applier.position().clone();
        let index = position.last_applied.map_or(0, |log_id| log_id.index);
        self.shared.recovery.send_replace(last_recovery(&self.applier)?);
        self.shared.applied.send_replace(index);
        self.shared.tables.advance(index, Written { everything: true, ..Written::default() });
        Ok(position)
    }
}

/// The entries that share a transaction. A mark ends its group, so that the state can be pinned there. A restore has a
/// group of its own, because it replaces the file.
fn groups(entries: &[Entry]) -> impl Iterator<Item = &[Entry]> {
    entries.chunk_by(|one, next| !is_mark(one) && !is_restore(one) && !is_restore(next))
}

fn last_recovery(applier: &Applier) -> rusqlite::Result<RecoveryId> {
    Ok(recoveries(applier.connection())?.first().copied().unwrap_or_default())
}
