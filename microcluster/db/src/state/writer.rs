//! The writer thread, the only thread that applies entries to the state file.

mod thread;

use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::sync::{mpsc, oneshot, watch};

use super::apply::{Applier, Candidate};
use super::budgets::Budgets;
use super::disk::corruption::{Corruption, ReadFailure};
use super::disk::free_space::DiskSpace;
use super::disk::page_checksums::PageChecksums;
use super::divergence::DivergenceWatch;
use super::error::WriterError;
use super::execution::executor::vocabulary_keys;
use super::inherited_entries::InheritedEntries;
use super::outcomes::waiters::Waiters;
use super::position::Position;
use super::reads::reader_pool::Readers;
use super::recovery_history::recoveries;
use super::replica::Replica;
use super::replica::digests::Digests;
use super::replica::wal_status::Wal;
use super::state_file::{self, LiveFiles};
use super::vacuum::ReadEntries;
use super::verification::scrub;
use super::wal::checkpoint::Checkpointer;
use super::work_unit::Quotas;
use crate::entry::{ClusterClock, Command, Entry, NodeId, RecoveryId};
use crate::support::disk_health::DiskHealth;
use crate::support::progress::{Meter, Steps};
use crate::support::worker::Worker;
use thread::WriterThread;

/// How many jobs may wait. openraft sends one at a time; snapshots use the others.
const JOBS_MAX: usize = 16;
/// How often an oversized write-ahead log is checked, in addition to the checks after commits.
const WAL_INTERVAL: Duration = Duration::from_millis(100);

/// The checksums of a state file up to this size are learned when it is opened, in a few milliseconds.
const LEARNED_BATCH_BYTES: u64 = 4 << 20;

/// The entry to propose, and the candidates that it does not contain.
pub(crate) type Executed = (Command, VecDeque<Candidate>);

/// A place in the writer thread's queue, from [`Writer::reserve_execution`].
pub(crate) struct ReservedExecution {
    permit: mpsc::OwnedPermit<WriterJob>,
    leader: (u64, NodeId),
    done: oneshot::Sender<Result<Executed, WriterError>>,
}

impl ReservedExecution {
    pub fn term(&self) -> u64 {
        self.leader.0
    }

    pub fn start(self, candidate: Candidate) {
        self.permit.send(WriterJob::Execute { candidates: [candidate].into(), leader: self.leader, done: self.done });
    }
}

enum WriterJob {
    Execute {
        candidates: VecDeque<Candidate>,
        leader: (u64, NodeId),
        done: oneshot::Sender<Result<Executed, WriterError>>,
    },
    Apply {
        entries: Arc<[Entry]>,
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
    SetDivergence {
        index: u64,
        reason: Option<String>,
        done: oneshot::Sender<Result<(), WriterError>>,
    },
    CheckWal {
        done: oneshot::Sender<Result<(), WriterError>>,
    },
    FreeSpace {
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
    jobs: mpsc::Sender<WriterJob>,
    // Dropped after the queue, whose end stops the thread.
    _thread: Worker,
    /// Must end before the writer thread, which closes the file last.
    checkpointer: Arc<Checkpointer>,
}

impl Writer {
    /// Opens the state in `dir` and starts the thread.
    pub fn start(
        dir: &Path,
        budgets: Budgets,
        disk: Arc<DiskHealth>,
    ) -> Result<(Writer, Arc<Replica>, Position), WriterError> {
        let corruption = Arc::<Corruption>::default();
        // SQLite reports a page that does not match its checksum as an I/O error.
        let corrupt = |reason| WriterError::Damaged(io::Error::new(io::ErrorKind::InvalidData, reason));
        Writer::open(dir, budgets, disk, &corruption).map_err(|error| match corruption.verdict() {
            Some(reason) if corruption.reports() > 0 => corrupt(reason),
            _ if corruption.failed_reads().values().any(|it| *it == ReadFailure::Error) => {
                WriterError::Unreadable(error.into())
            }
            _ => error,
        })
    }

    fn open(
        dir: &Path,
        budgets: Budgets,
        disk: Arc<DiskHealth>,
        corruption: &Arc<Corruption>,
    ) -> Result<(Writer, Arc<Replica>, Position), WriterError> {
        disk.watch(dir)?;
        state_file::complete_install(dir, &disk)?;
        let path = state_file::current(dir)?;
        // The pointer may be only in the page cache, and the disk may still name a file that is about to be removed.
        disk.open_and_sync(dir)?;
        state_file::remove_others(dir)?;
        state_file::create_missing(&path)?;
        let checksums = PageChecksums::attach(&path, corruption).map_err(|error| match error.raw_os_error() {
            Some(libc::EIO) => WriterError::Unreadable(error.into()),
            _ => WriterError::Damaged(error),
        })?;
        corruption.start_storing(&path, &disk);
        super::wal::recovery::recover(dir, &path, &disk)?;
        let mut applier = open_applier(&path, &checksums, &disk)?;
        if !checksums.is_checked() {
            corruption.request_check();
        }
        // openraft counts the present state as a snapshot, and could purge the log up to it.
        state_file::sync(&path, &disk)?;
        let position = applier.position().clone();
        let applied = position.last_applied.map_or(0, |log_id| log_id.index);
        applier.access_index.raise(applied);
        let shared = Arc::new(Replica {
            quotas: Arc::new(Quotas::new(&budgets, dir)),
            node_id: OnceLock::new(),
            budgets,
            waiters: Waiters::default(),
            readers: Readers::new(path.clone(), Arc::clone(corruption)),
            gate: Arc::default(),
            activity: Arc::default(),
            digests: Digests::default(),
            steps: Steps::default(),
            tables: Arc::default(),
            applied: watch::Sender::new(applied),
            visible: Arc::new(AtomicU64::new(applied)),
            access_index: applier.access_index.clone(),
            restore_epoch: Default::default(),
            condemnation: watch::Sender::new(None),
            corruption: Arc::clone(corruption),
            divergence: DivergenceWatch::default(),
            inherited: InheritedEntries::default(),
            log: OnceLock::new(),
            recovery: watch::Sender::new(last_recovery(&applier)?),
            disk,
            live_files: LiveFiles::default(),
            space: watch::Sender::new(DiskSpace::Enough),
            can_overwrite: true.into(),
            copy_turn: parking_lot::Mutex::default(),
            shortage: watch::Sender::new(None),
            wal: Wal::default(),
            pace: Arc::default(),
            clock: ClusterClock::default(),
            known_version: AtomicU64::default(),
        });
        shared.divergence.publish(applier.divergence());
        let (jobs, receiver) = mpsc::channel(JOBS_MAX);
        let checkpointer = Arc::new(Checkpointer::start(Arc::clone(corruption), Arc::clone(&shared.disk))?);
        shared.live_files.set(&path);
        checkpointer.follow(applier.connection_mut())?;
        let state = WriterThread::new(dir, path, applier, checksums, &shared, &checkpointer);
        // A crash may have left a write-ahead log that fills the disk.
        drop(jobs.try_send(WriterJob::CheckWal { done: oneshot::channel().0 }));
        Ok((Writer { jobs, _thread: Worker::spawn(state, receiver)?, checkpointer }, shared, position))
    }

    /// Executes a prefix of the candidates for the `leader` with this term and node id, which has applied its whole
    /// log. Nothing is committed until the returned entry is applied.
    pub async fn execute(
        &self,
        candidates: VecDeque<Candidate>,
        leader: (u64, NodeId),
    ) -> Result<Executed, WriterError> {
        self.ask(|done| WriterJob::Execute { candidates, leader, done }).await
    }

    /// Splits [`Writer::execute`] into its start and its result, for different threads. `None` if the queue is full.
    pub(crate) fn reserve_execution(
        &self,
        leader: (u64, NodeId),
    ) -> Option<(ReservedExecution, impl Future<Output = Result<Executed, WriterError>> + use<>)> {
        let (permit, (done, result)) = (self.jobs.clone().try_reserve_owned().ok()?, oneshot::channel());
        Some((ReservedExecution { permit, leader, done }, async { result.await.map_err(|_| WriterError::Ended)? }))
    }

    /// Applies committed entries, and responds to the callers that wait for them. After an error, the call can be
    /// repeated.
    pub async fn apply(&self, entries: Arc<[Entry]>) -> Result<(), WriterError> {
        self.ask(|done| WriterJob::Apply { entries, done }).await
    }

    /// Brings the state onto stable storage, and returns a position that it includes.
    pub async fn sync(&self) -> Result<Position, WriterError> {
        loop {
            let (position, path) = self.ask(|done| WriterJob::Position { done }).await?;
            match self.checkpointer.sync(path.clone()).await {
                Ok(()) => return Ok(position),
                // A snapshot has replaced the file meanwhile.
                Err(_) if self.ask(|done| WriterJob::Position { done }).await?.1 != path => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Replaces the state with the snapshot in the synced `file`, taken at the log index `snapshot`. After an error,
    /// the call can be repeated.
    pub async fn install(&self, file: PathBuf, snapshot: u64) -> Result<Position, WriterError> {
        self.ask(|done| WriterJob::Install { file, snapshot, done }).await
    }

    /// Replaces the state file with a copy that lacks only the last entries.
    pub async fn exchange(&self, copy: PathBuf, read: Box<ReadEntries>) -> Result<(), WriterError> {
        self.ask(|done| WriterJob::Exchange { copy, read, done }).await
    }

    /// Stores that a comparison at `index` has found the state wrong, unless that is already known.
    pub async fn mark_diverged(&self, index: u64, reason: String) -> Result<(), WriterError> {
        self.ask(|done| WriterJob::SetDivergence { index, reason: Some(reason), done }).await
    }

    /// Removes a divergence that was found at or before the log entry `index`.
    pub async fn accept_state(&self, index: u64) -> Result<(), WriterError> {
        self.ask(|done| WriterJob::SetDivergence { index, reason: None, done }).await
    }

    /// Shrinks the write-ahead log of `shared` also while no entries are applied, until the thread ends.
    pub async fn shrink_idle_wal(&self, shared: &Replica) {
        loop {
            shared.wal.oversized().await;
            tokio::time::sleep(WAL_INTERVAL).await;
            if self.ask(|done| WriterJob::CheckWal { done }).await.is_err() {
                return;
            }
        }
    }

    /// Gives up the disk space of an executed entry and of the write-ahead log.
    pub async fn free_space(&self) {
        if let Err(error) = self.ask(|done| WriterJob::FreeSpace { done }).await {
            tracing::debug!(%error, "cannot free disk space");
        }
    }

    /// The position of the state in the log.
    pub async fn position(&self) -> Result<Position, WriterError> {
        Ok(self.ask(|done| WriterJob::Position { done }).await?.0)
    }

    /// Ends the thread and closes the state file. Then all of the state is in the file, unless a running read
    /// or a full disk has kept the write-ahead log.
    pub async fn close(&self) {
        if let Err(error) = self.ask(|done| WriterJob::Close { done }).await {
            tracing::debug!(%error, "the state file is already closed");
        }
    }

    async fn ask<T>(
        &self,
        job: impl FnOnce(oneshot::Sender<Result<T, WriterError>>) -> WriterJob,
    ) -> Result<T, WriterError> {
        let (done, result) = oneshot::channel();
        self.jobs.send(job(done)).await.map_err(|_| WriterError::Ended)?;
        result.await.map_err(|_| WriterError::Ended)?
    }
}

/// Opens the state file, whose write-ahead log must be durable.
fn open_applier(path: &Path, checksums: &PageChecksums, disk: &Arc<DiskHealth>) -> Result<Applier, WriterError> {
    checksums.start_storing(disk)?;
    let applier = Applier::open(path)?;
    for child in vocabulary_keys::children(applier.connection())? {
        tracing::warn!("{}", vocabulary_keys::warning(&child));
    }
    if state_file::bytes(path) <= LEARNED_BATCH_BYTES {
        scrub::learn::<WriterError>(applier.connection(), &Meter::default())?;
    }
    Ok(applier)
}

fn last_recovery(applier: &Applier) -> rusqlite::Result<RecoveryId> {
    Ok(recoveries(applier.connection())?.first().copied().unwrap_or_default())
}
