//! Scheduled backups to a local directory.
//!
//! A member scans its directory at each start and at least every ten minutes, and never uses the disk space reserved
//! for the database. After three minutes without progress, the other members no longer wait for its turn. A shutdown
//! cancels a running backup and waits for at most 2 s; the next start repeats it. A write to a file system that
//! `fsfreeze` has frozen still delays the exit, even after SIGKILL.

use std::io::{self, BufWriter};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use microcluster_client::{BackupStatus, EventKind, Timestamp};
use parking_lot::Mutex;
use tokio::sync::watch;

use super::atomic_file::NewFile;
use super::cluster_identity::{ClusterIdentity, first_term};
use super::create::{CreateError, check_source, take};
use super::directory_check::DirectoryCheck;
use super::directory_thread::{DirectoryThread, Watched, Work};
use super::disk_space::Bounded;
use super::file_retention::{BackupFiles, FolderError, Lineage};
use super::mounts::is_in_private_tmp;
use super::schedule_lock::{BackupPhase, ScheduleLock};
use super::{Backups, HashOn};
use crate::config::BackupSchedule;
use crate::db::{self, AsInternal, DiskSpace, Need, Shortage, SnapshotError, check_space};
use crate::error::Chain;
use crate::membership::upgrade::Replica;
use crate::module::NodeContext;
use crate::modules::feeds::events::Events;
use crate::node::Node;
use crate::state::State;
use crate::state_files;
use crate::supervisor::{Attempt, FirstRun, Period, Periodic, Schedule, Task};
use crate::support::metrics::{Metrics, number};

/// The longest time between two scans of the directory, and after a failed backup.
const PAUSE_MAX: Duration = Duration::from_mins(10);
/// The newest backup is late once it is this much older than two intervals.
const LATE_AFTER: Duration = Duration::from_hours(1);
/// How often a missing disk is looked for.
const MOUNT_PAUSE_MAX: Duration = Duration::from_secs(10);
/// Records where the last backup is, in the state directory.
const RECORD: &str = state_files::LAST_BACKUP;

/// The state of this member's scheduled backups.
#[derive(Debug)]
pub(crate) struct LocalBackups {
    lock: ScheduleLock,
    thread: DirectoryThread,
    check: DirectoryCheck,
    begun: Instant,
    last: Mutex<LastTry>,
}

#[derive(Clone, Debug, Default)]
struct LastTry {
    scan: Scan,
    /// The contents at the last time that the directory was readable.
    known: Option<Contents>,
    /// Why the last attempt failed.
    error: Option<String>,
    /// `None` before the first scan.
    files: Option<BackupFiles>,
    /// Why the last check for a status has not found the newest backup.
    fault: Option<String>,
}

/// The condition of the directory.
#[derive(Clone, Debug, Default)]
struct Scan {
    /// `None` if the directory cannot be read.
    contents: Option<Contents>,
    missing_mount: Option<String>,
    /// Why the backups are lost at the next stop.
    volatile: Option<String>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Contents {
    newest: Option<Timestamp>,
    /// How many foreign or incomplete backups the directory has under this member's name.
    foreign_files: usize,
}

/// Why a scheduled backup failed.
#[derive(Debug, thiserror::Error)]
enum MakeError {
    #[error(transparent)]
    Folder(#[from] FolderError),
    #[error(transparent)]
    Space(#[from] SnapshotError),
    #[error("cannot read the newest writes")]
    NoQuorum(#[source] db::Error),
    #[error(transparent)]
    Take(CreateError),
    #[error("cannot write {}", .path.display())]
    Write { path: PathBuf, source: io::Error },
    #[error("cannot read the size of the database")]
    Size(#[from] db::Error),
    #[error("cannot run the thread for the backup")]
    Thread(#[from] io::Error),
}

impl Default for LocalBackups {
    fn default() -> LocalBackups {
        LocalBackups {
            lock: ScheduleLock::default(),
            thread: DirectoryThread::default(),
            check: DirectoryCheck::default(),
            begun: Instant::now(),
            last: Mutex::default(),
        }
    }
}

impl LocalBackups {
    /// Checks that the newest backup is still there, and returns the status. `None` without scheduled backups.
    pub async fn status(&self, state: &State) -> Option<BackupStatus> {
        let LastTry { files, known, .. } = self.last.lock().clone();
        if let Some((files, newest)) = files.zip(known.and_then(|known| known.newest)) {
            let checked = self.check.run(files, newest).await;
            self.last.lock().fault = checked.err();
        }
        self.last_status(state)
    }

    fn last_status(&self, state: &State) -> Option<BackupStatus> {
        let schedule = state.settings().backups.as_ref()?;
        let now = state.joined_node().ok()?.now();
        let LastTry { scan: Scan { missing_mount, volatile, .. }, known, error, fault, .. } = self.last.lock().clone();
        let Contents { newest, foreign_files } = known.unwrap_or_default();
        let error = self.thread.stall().or(missing_mount).or(error).or(fault).or(volatile);
        let error = error.or_else(|| late(schedule.interval, newest, self.begun.elapsed(), now));
        let mut status = BackupStatus::new(newest, error);
        (status.is_newest_unknown, status.foreign_files) = (known.is_none(), foreign_files as u64);
        Some(status)
    }

    /// A backup without progress does not keep the other members from making theirs.
    pub fn phase(&self) -> BackupPhase {
        if self.thread.stall().is_some() { BackupPhase::Idle } else { self.lock.phase() }
    }

    /// Waits briefly for a backup that the member's stop has cancelled.
    pub async fn stop(&self) {
        self.thread.stop().await;
    }

    /// Adds the metrics of the scheduled backups.
    pub fn measure(&self, state: &State, into: &Metrics) {
        let Some(status) = self.last_status(state) else { return };
        let help = "1 if the scheduled backups of this member fail, or the newest one is too old";
        into.gauge("microcluster_backup_failed", help).set(number(status.error.is_some().into()));
        if status.is_newest_unknown {
            return;
        }
        let help = "Unix time of the newest of these backups; 0 if there is none, and absent if that is unknown";
        let newest = status.newest.map_or(0, Timestamp::unix_seconds);
        into.gauge("microcluster_backup_newest_timestamp_seconds", help).set(number(newest.unsigned_abs()));
    }
}

/// Reports an overdue backup. The first one is measured from the start of the daemon.
fn late(interval: Duration, newest: Option<Timestamp>, up: Duration, now: Timestamp) -> Option<String> {
    let age_max = interval.saturating_mul(2).saturating_add(LATE_AFTER);
    match newest {
        Some(newest) if now.since(newest).is_some_and(|age| age > age_max) => {
            Some(format!("the newest one is from {newest}"))
        }
        None if up > age_max => Some("there is none yet".to_owned()),
        _ => None,
    }
}

/// Makes a backup whenever one is due, until the member stops.
pub(crate) async fn run_backup_schedule(
    backups: Arc<Backups>,
    NodeContext { state, node, .. }: NodeContext,
    task: Arc<Task>,
) {
    node.upgrades.wait_for(Replica::CaughtUp).await;
    tokio::select! {
        () = make_all(&backups.local, &state, &node, &task) => {}
        () = ship(&backups, &state, &node) => {}
    }
}

/// Runs the backups to a bucket, if the daemon has one. Never returns.
async fn ship(backups: &Backups, state: &State, node: &Node) {
    match &backups.shipping {
        Some(shipping) => shipping.ship_log(state, node).await,
        None => std::future::pending().await,
    }
}

async fn make_all(backups: &LocalBackups, state: &State, node: &Node, task: &Task) {
    if let Err(e) = node.system_db.internal().forget_unreplaced() {
        tracing::debug!(error = %e, "cannot remove the files of an interrupted restore");
    }
    task.repeat(ScheduledBackups { backups, state, node, pause: PAUSE_MAX }).await;
}

struct ScheduledBackups<'a> {
    backups: &'a LocalBackups,
    state: &'a State,
    node: &'a Node,
    pause: Duration,
}

impl Periodic for ScheduledBackups<'_> {
    const SCHEDULE: Schedule = Schedule::HOUSEKEEPING;

    fn period(&self) -> Period {
        Period::After(self.pause)
    }

    /// A failed backup is a problem of its own kind, so only the cleanup after restores fails a run.
    async fn run(&mut self) -> Attempt {
        let (state, node) = (self.state, self.node);
        let cleanup = match node.system_db.internal().remove_old_restore_files().await {
            Ok(()) => Attempt::Succeeded,
            Err(e) => Attempt::Failed(format!("cannot remove the files of old restores: {}", Chain(&e))),
        };
        if let Some(schedule) = &state.settings().backups {
            self.pause = make_due(state, node, schedule, self.backups).await;
        }
        cleanup
    }
}

/// Removes the tables that a restore has replaced as soon as writes need their disk space.
pub(crate) async fn release_replaced_tables(node: Arc<Node>, task: Arc<Task>) {
    let (space, shortage) = (node.system_db.internal().space(), node.system_db.internal().shortage());
    node.upgrades.wait_for(Replica::CaughtUp).await;
    task.repeat(ReplacedTables { node: &node, space, shortage }).await;
}

struct ReplacedTables<'a> {
    node: &'a Node,
    space: watch::Receiver<DiskSpace>,
    shortage: watch::Receiver<Option<Shortage>>,
}

impl Periodic for ReplacedTables<'_> {
    const SCHEDULE: Schedule = Schedule {
        first_run: FirstRun::WhenDue,
        pause: PAUSE_MAX,
        // The disk may have enough space again before the next trigger, and only a success ends the warning.
        retries_early: true,
        ..Schedule::HOUSEKEEPING
    };

    fn period(&self) -> Period {
        Period::Never
    }

    async fn triggered(&mut self) -> bool {
        let needs_space = |shortage: &Option<Shortage>| shortage.as_ref().is_some_and(|it| it.need == Need::DiskSpace);
        tokio::select! {
            is_open = async { self.space.wait_for(|space| *space < DiskSpace::Enough).await.is_ok() } => is_open,
            is_open = async { self.shortage.wait_for(needs_space).await.is_ok() } => is_open,
        }
    }

    async fn run(&mut self) -> Attempt {
        forget_replaced(self.node).into()
    }
}

/// Removes the tables that a restore has replaced, and returns whether there were any.
fn forget_replaced(node: &Node) -> io::Result<bool> {
    node.system_db
        .internal()
        .forget_replaced()
        .inspect(|&were_any| {
            if were_any {
                tracing::warn!("disk space is low: deleted the tables that the last restore replaced");
            }
        })
        .inspect_err(|e| tracing::warn!(error = %e, "cannot delete the tables that the last restore replaced"))
}

/// Makes a backup if one is due, and returns how long to wait.
async fn make_due(state: &State, node: &Node, schedule: &BackupSchedule, backups: &LocalBackups) -> Duration {
    let dir = schedule.dir.clone().unwrap_or_else(|| state.state_dir().join(state_files::BACKUPS));
    let lineage = Lineage {
        owner: ClusterIdentity::local(node).await.map(|identity| identity.to_string()),
        certificate: node.cluster_certificate.current().fingerprint(),
        first_term: first_term(node),
    };
    let mut files = BackupFiles::new(dir, node.name.as_str(), state.state_dir().join(RECORD), lineage);
    let (scanned, now) = (files.clone(), node.now());
    // Without a thread, the backup fails below, with the reason.
    let scan = backups.thread.run("listing the backups in", &files.dir, move |_| Scan::of(&scanned, now)).await;
    let scan = scan.unwrap_or_default();
    let before = {
        let mut last = backups.last.lock();
        (last.known, last.files) = (scan.contents.or(last.known), Some(files.clone()));
        last.fault.take_if(|_| scan.contents.is_some());
        std::mem::replace(&mut last.scan, scan.clone())
    };
    scan.log_changes(&before, &files.dir);
    if scan.missing_mount.is_some() {
        return schedule.interval.min(MOUNT_PAUSE_MAX);
    }
    // An unreadable directory makes a backup due, which then fails with the reason.
    let contents = scan.contents.unwrap_or_default();
    let age = contents.newest.map(|newest| node.now().since(newest).unwrap_or_default());
    if let Some(left) = age.and_then(|age| schedule.interval.checked_sub(age)).filter(|left| !left.is_zero()) {
        // A backup is not due after all, for example because its directory is back.
        backups.last.lock().error.take_if(|_| before.contents.is_none());
        return left.min(PAUSE_MAX);
    }
    let made = {
        let _guard = backups.lock.take(node).await;
        make(&backups.thread, state, node, &mut files, schedule.kept).await
    };
    match made {
        Ok((path, made_at)) => {
            tracing::info!(path = %path.display(), "made a backup");
            let known = Some(Contents { newest: Some(made_at), ..contents });
            *backups.last.lock() = LastTry { scan, known, error: None, files: Some(files), fault: None };
            Events::on(node).record(EventKind::Backup, &made_at.to_string()).await;
            schedule.interval.min(PAUSE_MAX)
        }
        Err(e) => {
            let reason = Chain(&e).to_string();
            tracing::error!(error = reason, "the scheduled backup failed");
            backups.last.lock().error = Some(reason);
            schedule.interval.min(PAUSE_MAX)
        }
    }
}

impl Scan {
    fn of(files: &BackupFiles, now: Timestamp) -> Scan {
        if let missing_mount @ Some(_) = files.missing_mount() {
            return Scan { missing_mount, ..Scan::default() };
        }
        let volatile = is_in_private_tmp(&files.dir).then(|| {
            let dir = files.dir.display();
            format!("{dir} is in the unit's private temporary directory, which systemd deletes at every stop; move it")
        });
        let contents = match files.all(now) {
            Ok(all) => {
                let newest = all.last().map(|newest| newest.0);
                Some(Contents { newest, foreign_files: files.count_foreign().unwrap_or_default() })
            }
            // The first backup creates the directory.
            Err(error) => (error.kind() == io::ErrorKind::NotFound).then(Contents::default),
        };
        Scan { contents, missing_mount: None, volatile }
    }

    fn log_changes(&self, before: &Scan, dir: &Path) {
        let (dir, foreign_files) = (dir.display(), self.contents.unwrap_or_default().foreign_files);
        if foreign_files > before.contents.unwrap_or_default().foreign_files {
            tracing::warn!(%dir, foreign_files, "retention ignores incomplete backups and those of other clusters");
        }
        if let (Some(error), None) = (&self.missing_mount, &before.missing_mount) {
            tracing::error!(error, "scheduled backups wait for their disk");
        }
        if let (Some(error), None) = (&self.volatile, &before.volatile) {
            tracing::error!(error, "scheduled backups will be lost");
        }
    }
}

async fn make(
    thread: &DirectoryThread,
    state: &State,
    node: &Node,
    files: &mut BackupFiles,
    kept: usize,
) -> Result<(PathBuf, Timestamp), MakeError> {
    check_source(node).await.map_err(MakeError::Take)?;
    let (database, now) = (state.dir().database().join(state_files::STATE), node.now());
    let bytes = node.system_db.internal().state_size().await?.bytes;
    let (dir, folder) = (files.dir.clone(), files.clone());
    let has_space = move |_: &Work| -> Result<Option<PathBuf>, MakeError> {
        folder.prepare()?;
        ensure_space(&folder, &database, bytes, kept, now)
    };
    let beside = match thread.run("making space in", &dir, has_space.clone()).await? {
        Err(MakeError::Space(_)) if matches!(forget_replaced(node), Ok(true)) => {
            thread.run("making space in", &dir, has_space).await??
        }
        beside => beside?,
    };
    let taken = take(state, node, false).await.map_err(|error| match error {
        CreateError::NoQuorum(error) => MakeError::NoQuorum(error),
        error => MakeError::Take(error),
    })?;
    let made_at = taken.description.made_at;
    // The first backup of a cluster creates its ID.
    files.lineage.owner.clone_from(&taken.description.owner);
    let files = files.clone();
    let write = move |work: &Work| -> Result<PathBuf, MakeError> {
        let path = files.path(made_at);
        let write = || -> io::Result<()> {
            let file = BufWriter::new(Watched(Bounded::new(NewFile::create(&path)?, beside), work));
            let file = taken.write(file, HashOn::Caller)?.into_inner().map_err(io::IntoInnerError::into_error)?;
            file.0.into_inner().finish()
        };
        write().map_err(|source| MakeError::Write { path: path.clone(), source })?;
        files.tidy(kept, now)?;
        Ok(path)
    };
    Ok((thread.run("writing a backup to", &dir, write).await??, made_at))
}

/// Checks the free space for a copy of the database and for the compressed file. If it is short, deletes the oldest
/// backup now instead of afterwards. Returns the directory of the database if the backups are on the same disk.
fn ensure_space(
    files: &BackupFiles,
    database: &Path,
    copy_bytes: u64,
    kept: usize,
    now: Timestamp,
) -> Result<Option<PathBuf>, MakeError> {
    let io_error = |source| FolderError::Io { dir: files.dir.clone(), source };
    let device = |dir: &Path| std::fs::metadata(dir).map(|dir| dir.dev()).map_err(io_error);
    let is_beside = device(&files.dir)? == device(database)?;
    let last = files.all(now).map_err(io_error)?.pop();
    // The size of the first archive is not known yet.
    let archive_bytes = last.and_then(|(_, path)| Some(path.metadata().ok()?.len())).unwrap_or(copy_bytes);
    let needed = if is_beside { copy_bytes.saturating_add(archive_bytes) } else { archive_bytes };
    let place = if is_beside { database } else { &files.dir };
    if kept > 1 && check_space(place, needed).is_err() {
        files.remove_oldest(kept - 1, now).map_err(io_error)?;
    }
    if is_beside {
        check_space(database, needed)?;
    }
    Ok(is_beside.then(|| database.to_owned()))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::fs;

    use super::*;
    use crate::modules::backup::file_retention::tests::{own, write};

    #[test]
    fn old_backups_and_missing_ones_are_late() {
        const HOUR: Duration = Duration::from_hours(1);
        let at = |text: &str| text.parse::<Timestamp>().unwrap();
        let late = |newest: Option<&str>, up| late(24 * HOUR, newest.map(at), up, at("2026-01-10T00:00:00Z"));
        assert_eq!(late(Some("2026-01-08T00:00:00Z"), 100 * HOUR), None);
        assert_eq!(late(Some("2028-01-08T00:00:00Z"), 100 * HOUR), None);
        assert!(late(Some("2026-01-07T00:00:00Z"), HOUR).unwrap().contains("2026-01-07"));
        assert_eq!(late(None, 48 * HOUR), None);
        assert!(late(None, 50 * HOUR).unwrap().contains("none yet"));
    }

    /// Free space is simulated: see `db/state/disk/free_space.rs`.
    #[test]
    fn both_the_copy_and_the_file_need_space() {
        const RESERVE: u64 = 64 << 20;
        let dir = tempfile::tempdir().unwrap();
        let database = dir.path().join("database/state");
        fs::create_dir_all(&database).unwrap();
        let now = "2026-01-04T00:00:00Z".parse().unwrap();
        let files = own(dir.path(), "c1");
        files.prepare().unwrap();
        let count = || files.all(now).unwrap().len();
        let check = |free: u64, kept| {
            fs::write(dir.path().join("database/free-bytes"), (RESERVE + free).to_string()).unwrap();
            ensure_space(&files, &database, 1000, kept, now).map(|beside| beside.is_some())
        };
        assert!(check(2000, 7).unwrap());
        assert_matches!(check(1999, 7), Err(MakeError::Space(_)), "the size of the first one is not known");
        let [.., newest] = [1, 2, 3].map(|day| write(&files, &format!("2026-01-0{day}T00:00:00Z")));
        let needed = 1000 + newest.metadata().unwrap().len();
        assert!(check(needed, 3).unwrap());
        assert_eq!(count(), 3);
        check(needed - 1, 4).unwrap_err();
        assert_eq!(count(), 3, "retention would keep all of them");
        check(needed - 1, 3).unwrap_err();
        assert_eq!(count(), 2, "retention would delete the oldest anyway");
        check(needed - 1, 1).unwrap_err();
        assert_eq!(count(), 2, "the only one that is kept stays until there is another one");
    }
}
