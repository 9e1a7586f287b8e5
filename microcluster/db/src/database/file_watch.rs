//! Notices when files of the log or the state are deleted or replaced. The open descriptors keep working, so the member
//! would acknowledge writes that a restart loses. Also repeats a failed checkpoint, which no write may trigger.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use crate::log::LogStore;
use crate::state::{CHECKPOINT, Replica, Writer};
use crate::support::aligned_timers::due;
use crate::support::tasks::blocking;

/// How often the files are checked while entries are applied, or while something is wrong.
const INTERVAL: Duration = Duration::from_secs(1);
const IDLE_INTERVAL: Duration = Duration::from_secs(10);

/// Runs until a file is lost, and then has the member rebuilt.
pub(super) async fn watch_files(log: LogStore, shared: Arc<Replica>, writer: Arc<Writer>) {
    let (mut applied, mut suspect) = (shared.applied.subscribe(), None);
    loop {
        tokio::time::sleep(INTERVAL).await;
        let (files, state) = (log.reader(), Arc::clone(&shared));
        let find = move || io::Result::Ok(state.live_files.missing().or(files.missing_segment()?));
        // Whatever needs the files reports other errors.
        let missing: Option<PathBuf> = blocking("file check", find).await.ok().and_then(Result::ok).flatten();
        // Twice, because a snapshot or a compaction may have removed the file during the check.
        if let Some(path) = missing.as_ref().filter(|_| missing == suspect) {
            let reason = format!("{} was deleted or replaced while the daemon ran", path.display());
            shared.disk.note_lost_file(reason.clone());
            shared.corruption.send_replace(Some(reason));
            return;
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
