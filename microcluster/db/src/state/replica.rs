//! The data that the writer thread shares with readers and background tasks.

pub(super) mod digests;
pub(super) mod wal_status;

use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::sync::watch;

use super::activity::Activity;
use super::budgets::Budgets;
use super::condition::{Condition, Duty, Fact};
use super::disk::corruption::{Corruption, Fault};
use super::disk::free_space::DiskSpace;
use super::disk::page_checksums::PageChecksums;
use super::disk::shortage::Shortage;
use super::divergence::DivergenceWatch;
use super::error::SnapshotError;
use super::file_lock::FileLock;
use super::inherited_entries::InheritedEntries;
use super::outcomes::waiters::Waiters;
use super::reads::premises::AccessIndex;
use super::reads::reader_pool::Readers;
use super::reads::restore_epoch::{EpochCache, RestoreEpoch};
use super::reads::table_watch::TableClock;
use super::state_file::{self, LiveFiles};
use super::versions::feature_level::level;
use super::work_unit::Quotas;
use crate::entry::{ClusterClock, NodeId, RecoveryId};
use crate::log::LogReader;
use crate::support::disk_health::{DiskHealth, WRITE_LOG};
use crate::support::pace::Pace;
use crate::support::progress::Steps;
use digests::{Digest, Digests};
use wal_status::Wal;

/// How long the read of the version of the cluster's own tables may take.
const VERSION_READ_TIMEOUT: Duration = Duration::from_secs(1);

/// What the writer thread shares with the rest of the database.
pub struct Replica {
    /// The member that this replica belongs to.
    pub(crate) node_id: OnceLock<NodeId>,
    pub budgets: Budgets,
    pub quotas: Arc<Quotas>,
    pub waiters: Waiters,
    pub readers: Readers,
    pub gate: Arc<FileLock>,
    pub activity: Arc<Activity>,
    pub digests: Digests,
    pub steps: Steps,
    /// When each table was written last.
    pub tables: Arc<TableClock>,
    /// The index of the last applied entry, sent after its commit.
    pub applied: watch::Sender<u64>,
    /// The highest index that a reader may have seen on any member: this member applies it, or has told other
    /// members that it is committed. Never lower than `applied`. Once a leader has applied an entry of its own
    /// term, this includes what earlier leaders have told other members.
    pub visible: Arc<AtomicU64>,
    pub access_index: AccessIndex,
    pub(crate) restore_epoch: EpochCache,
    /// The reason why this member's files must not be used any more; `None` if they may be used.
    pub condemnation: watch::Sender<Option<String>>,
    pub corruption: Arc<Corruption>,
    pub divergence: DivergenceWatch,
    pub(crate) inherited: InheritedEntries,
    /// The Raft log, which a comparison of the members verifies too.
    pub(crate) log: OnceLock<LogReader>,
    /// The last recovery from a lost quorum in the history of the state; all zeros if there was none.
    pub recovery: watch::Sender<RecoveryId>,
    pub disk: Arc<DiskHealth>,
    pub live_files: LiveFiles,
    /// The free space on the disk of the state.
    pub space: watch::Sender<DiskSpace>,
    /// Whether that space suffices for deletions that overwrite the pages that they free.
    pub(crate) can_overwrite: AtomicBool,
    /// Held while a transfer copies the state to the disk, so that the next one sees what that has left.
    pub(crate) copy_turn: parking_lot::Mutex<()>,
    /// What this member lacks in order to apply the next committed entry; `None` while it applies entries.
    pub shortage: watch::Sender<Option<Shortage>>,
    pub wal: Wal,
    /// The jobs of the writer thread.
    pub pace: Arc<Pace>,
    /// The time of new entries.
    pub clock: ClusterClock,
    /// The highest version of the cluster's own tables that this member has seen in its replica.
    pub(super) known_version: AtomicU64,
}

impl Replica {
    /// Whether this member waits for disk space, memory or another release, and applies no entries meanwhile.
    pub fn has_shortage(&self) -> bool {
        self.shortage.borrow().is_some()
    }

    /// Whether deletions overwrite the pages that they free.
    pub(crate) fn overwrites_freed_pages(&self) -> bool {
        self.can_overwrite.load(Ordering::Relaxed) && !self.has_shortage()
    }

    /// The facts about this member's files. Raft and the daemon add theirs.
    pub fn condition(&self) -> Condition {
        let (corruption, space) = (&self.corruption, *self.space.borrow());
        let condemnation = self.condemnation.borrow().clone();
        let shortage = self.shortage.borrow().as_ref().map(ToString::to_string);
        let condition = Condition::default()
            .with(Fact::Condemned, condemnation)
            .with(Fact::LostFile, corruption.fault(Fault::LostFile))
            .with(Fact::CorruptState, corruption.verdict().or_else(|| corruption.fault(Fault::UnreadablePage)))
            .with(Fact::CorruptLog, corruption.fault(Fault::CorruptLog))
            .with(Fact::UnwritableLog, self.disk.failure(WRITE_LOG))
            .with(Fact::Shortage, shortage)
            .with_flag(Fact::DiskFull, space == DiskSpace::None)
            .with_flag(Fact::DiskReserveOnly, space == DiskSpace::Reserve);
        match self.divergence.fact() {
            Some((fact, reason)) => condition.with(fact, Some(reason)),
            None => condition,
        }
    }

    /// The size of the state file, without its write-ahead log.
    pub fn state_bytes(&self) -> u64 {
        state_file::bytes(&self.readers.path())
    }

    /// Whether the cluster's own tables have this version, so that all members know what came with it.
    pub fn has_version(&self, version: u64) -> bool {
        if self.known_version.load(Ordering::Relaxed) >= version {
            return true;
        }
        match self.readers.with(VERSION_READ_TIMEOUT, |reader| Ok(level(reader.connection())?.internal)) {
            Ok(stored) => self.known_version.fetch_max(stored, Ordering::Relaxed).max(stored) >= version,
            Err(error) => {
                tracing::debug!(%error, "cannot read the internal schema version at the moment");
                false
            }
        }
    }

    /// Reads the epoch from the latest state, and caches it.
    pub(crate) fn read_restore_epoch(&self, limit: Duration) -> Result<RestoreEpoch, crate::entry::Error> {
        let applied = *self.applied.borrow();
        let access_index = self.access_index.current();
        let epoch = self.readers.with(limit, |reader| Ok(RestoreEpoch::read(reader.connection())?))?;
        self.restore_epoch.put(access_index, applied, epoch);
        Ok(epoch)
    }

    /// The digest of this member's state at `index`. [`Digest::Pending`] also if the member has not applied `index`
    /// yet.
    pub fn digest(&self, index: u64) -> Digest {
        // A corrupt member may never reach `index`.
        if let Some(reason) = self.corruption.of_state() {
            return Digest::Damaged(reason);
        }
        match self.digests.get(index) {
            Digest::Unknown if *self.applied.borrow() < index => Digest::Pending,
            digest => digest,
        }
    }

    /// Fails if the replica is known to be corrupt, so that it must not be copied.
    pub(crate) fn check_sound(&self) -> Result<(), SnapshotError> {
        self.corruption.of_state().map_or(Ok(()), |reason| Err(SnapshotError::Damaged { reason }))
    }

    /// Fails if another member must not get a copy of the replica.
    pub(crate) fn check_source(&self) -> Result<(), SnapshotError> {
        self.condition().check(Duty::SupplyCopy).map_err(|impairment| match impairment.fact {
            Fact::Diverged | Fact::DivergedEarlier => SnapshotError::Diverged { reason: impairment.detail },
            _ => SnapshotError::Damaged { reason: impairment.detail },
        })
    }

    /// The checksums of the present state file. Blocks.
    pub(crate) fn checksums(&self) -> io::Result<Arc<PageChecksums>> {
        let found = self.readers.connect(|path| path.canonicalize().map(|path| PageChecksums::of(&path)))?;
        found.ok_or_else(|| io::Error::other("the state file is closed"))
    }
}
