//! Notices when files of the log or the state are deleted or replaced. The open descriptors keep working, so the member
//! would acknowledge writes that a restart loses. Also does the work that no request may trigger: it repeats failed
//! reads and a failed checkpoint, and closes expired connections.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use crate::entry::LogId;
use crate::log::LogStore;
use crate::state::disk::corruption::{Fault, SAVE};
use crate::state::verification::scrub;
use crate::state::{CHECKPOINT, Replica, Writer};
use crate::support::supervisor::{Attempt, FirstRun, Period, Periodic, Schedule, Task};
use crate::support::tasks;

/// How often the files are checked while entries are applied, or while something is wrong.
const INTERVAL: Duration = Duration::from_secs(1);
const IDLE_INTERVAL: Duration = Duration::from_secs(10);

/// Reports a lost file or an unreadable page as corruption, for as long as that lasts.
pub(super) async fn watch_files(log: LogStore, shared: Arc<Replica>, writer: Arc<Writer>, task: Arc<Task>) {
    let (applied, suspect, log_start) = (shared.applied.subscribe(), None, None);
    task.repeat(FileWatch { log, shared, writer, applied, suspect, was_unreadable: false, log_start, is_calm: false })
        .await;
}

struct FileWatch {
    log: LogStore,
    shared: Arc<Replica>,
    writer: Arc<Writer>,
    applied: watch::Receiver<u64>,
    /// The file that the last check has missed.
    suspect: Option<String>,
    was_unreadable: bool,
    /// The start of the log and the number of its segments when a corrupt log was last checked.
    log_start: Option<(Option<LogId>, usize)>,
    /// The last run has found nothing to check again soon.
    is_calm: bool,
}

impl Periodic for FileWatch {
    const SCHEDULE: Schedule =
        Schedule { first_run: FirstRun::After(INTERVAL), delay: INTERVAL, ..Schedule::HOUSEKEEPING };

    fn period(&self) -> Period {
        if self.is_calm { Period::Aligned(IDLE_INTERVAL) } else { Period::Continuous }
    }

    async fn triggered(&mut self) -> bool {
        tokio::select! {
            changed = self.applied.changed() => changed.is_ok(),
            () = self.shared.corruption.read_failed() => true,
        }
    }

    async fn run(&mut self) -> Attempt {
        let (log, shared) = (&self.log, &self.shared);
        self.is_calm = false;
        let expired = shared.readers.take_expired();
        if !expired.is_empty() {
            drop(tasks::caught(move || drop(expired)).await);
        }
        let pages = unreadable_page(shared).await.map(|unreadable| {
            // Twice, because a short fault is no reason for a rebuild.
            let is_lasting = std::mem::replace(&mut self.was_unreadable, unreadable.is_some());
            shared.corruption.set_fault(Fault::UnreadablePage, unreadable.filter(|_| is_lasting));
        });
        // A compaction may have removed the corrupt segment.
        if shared.corruption.fault(Fault::CorruptLog).is_some() {
            let (start, shared) = ((log.ends().0, log.stats().segments), Arc::clone(shared));
            if self.log_start.replace(start) != Some(start) {
                drop(tasks::caught(move || scrub::check_log(&shared)).await);
            }
        }
        let missing = match missing_file(log, shared).await {
            Ok(missing) => missing,
            Err(error) => return Attempt::Failed(format!("cannot check that the database's files exist: {error}")),
        };
        // Twice, because a snapshot or a compaction may have removed the file during the check.
        if missing.is_none() || missing == self.suspect {
            shared.disk.set_lost_file(missing.clone());
            shared.corruption.set_fault(Fault::LostFile, missing.clone());
        }
        self.suspect = missing;
        if shared.disk.is_failing(CHECKPOINT) {
            // The checkpoint thread reports the result.
            drop(self.writer.sync().await);
        } else {
            self.is_calm = self.suspect.is_none();
        }
        pages.into()
    }
}

/// Says which file is not in its place at this moment.
pub(super) async fn missing_file(log: &LogStore, shared: &Arc<Replica>) -> io::Result<Option<String>> {
    let (files, shared) = (log.reader(), Arc::clone(shared));
    let missing =
        tasks::io(move || shared.live_files.missing().map_or_else(|| files.missing_segment(), |path| Ok(Some(path))));
    Ok(missing.await?.map(|path| format!("{} was deleted or replaced while the daemon ran", path.display())))
}

/// Says which page cannot be read at this moment. Also repeats a failed write of the verdict.
pub(super) async fn unreadable_page(shared: &Arc<Replica>) -> io::Result<Option<String>> {
    if shared.corruption.failed_reads().is_empty() && !shared.disk.is_failing(SAVE) {
        return Ok(None);
    }
    let shared = Arc::clone(shared);
    tasks::io(move || {
        let unreadable = scrub::repeat_failed_reads(&shared);
        shared.corruption.save();
        unreadable.map_err(io::Error::other)
    })
    .await
}
