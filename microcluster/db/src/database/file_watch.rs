//! Notices when files of the log or the state are deleted or replaced. The open descriptors keep working, so the member
//! would acknowledge writes that a restart loses. Also repeats a failed checkpoint, which no write may trigger.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use crate::log::LogStore;
use crate::state::{CHECKPOINT, Replica, Writer};
use crate::support::aligned_timers::due;
use crate::support::tasks;

/// How often the files are checked while entries are applied, or while something is wrong.
const INTERVAL: Duration = Duration::from_secs(1);
const IDLE_INTERVAL: Duration = Duration::from_secs(10);

/// Reports a lost file as damage, until it returns.
pub(super) async fn watch_files(log: LogStore, shared: Arc<Replica>, writer: Arc<Writer>) {
    let (mut applied, mut suspect) = (shared.applied.subscribe(), None);
    loop {
        tokio::time::sleep(INTERVAL).await;
        // Whatever needs the files reports other errors.
        let Ok(missing) = missing_file(&log, &shared).await else { continue };
        match &missing {
            // Twice, because a snapshot or a compaction may have removed the file during the check.
            Some(reason) if missing == suspect && shared.disk.lost_file().is_none() => {
                shared.disk.set_lost_file(Some(reason.clone()));
                shared.damage.report(reason.clone());
            }
            Some(_) => {}
            None => {
                if shared.disk.lost_file().is_some_and(|lost| shared.damage.reason() == Some(lost)) {
                    tracing::info!("the files of the database are back");
                    shared.damage.clear();
                }
                // Last, because damage without a lost file means a corrupt page, which starts a rebuild.
                shared.disk.set_lost_file(None);
            }
        }
        suspect = missing;
        if shared.disk.is_failing(CHECKPOINT) {
            // The checkpoint thread reports the result.
            drop(writer.sync().await);
        } else if suspect.is_none() {
            tokio::select! {
                // The sender lives as long as `shared`.
                _ = applied.changed() => {}
                () = due(IDLE_INTERVAL) => {}
            }
        }
    }
}

/// Says which file is not in its place at this moment.
pub(super) async fn missing_file(log: &LogStore, shared: &Arc<Replica>) -> io::Result<Option<String>> {
    let (files, shared) = (log.reader(), Arc::clone(shared));
    let missing =
        tasks::io(move || shared.live_files.missing().map_or_else(|| files.missing_segment(), |path| Ok(Some(path))));
    Ok(missing.await?.map(|path| format!("{} was deleted or replaced while the daemon ran", path.display())))
}
