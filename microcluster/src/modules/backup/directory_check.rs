//! Checks for a status that the backup directory still has the newest backup. It only reads, and does not wait for a
//! share that hangs.

use std::io;
use std::time::Duration;

use microcluster_client::Timestamp;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use super::file_retention::{BackupFiles, FolderError};
use crate::error::chain;

/// How long after its start a check counts as unresponsive.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The latest check. Callers share a running one, so a share that hangs holds only one thread.
#[derive(Debug, Default)]
pub(super) struct DirectoryCheck(Mutex<Option<Check>>);

#[derive(Clone, Debug)]
struct Check {
    deadline: Instant,
    /// `None` while it runs.
    outcome: watch::Receiver<Option<Result<(), String>>>,
}

impl DirectoryCheck {
    /// Fails with the reason unless the directory has a complete backup from the time `newest`, or a later one.
    pub async fn run(&self, files: BackupFiles, newest: Timestamp) -> Result<(), String> {
        let dir = files.dir.display().to_string();
        // Retention may delete a file between the listing and the read.
        self.within_timeout(&dir, move || check(&files, newest).or_else(|_| check(&files, newest))).await
    }

    async fn within_timeout(
        &self,
        dir: &str,
        check: impl FnOnce() -> Result<(), String> + Send + 'static,
    ) -> Result<(), String> {
        let Check { deadline, mut outcome } =
            self.join_or_start(check).map_err(|error| format!("cannot start a thread to check {dir}: {error}"))?;
        let outcome = timeout_at(deadline, outcome.wait_for(Option::is_some)).await;
        let outcome = outcome.ok().and_then(|outcome| outcome.ok()?.clone());
        outcome.unwrap_or_else(|| Err(format!("{dir} does not respond within {TIMEOUT:?}; check that disk or share")))
    }

    fn join_or_start(&self, check: impl FnOnce() -> Result<(), String> + Send + 'static) -> io::Result<Check> {
        let mut latest = self.0.lock();
        let is_running = |it: &&Check| it.outcome.borrow().is_none() && it.outcome.has_changed().is_ok();
        if let Some(running) = latest.as_ref().filter(is_running) {
            return Ok(running.clone());
        }
        let (sender, outcome) = watch::channel(None);
        // Not a thread of the runtime, which would wait for it at the exit.
        std::thread::Builder::new()
            .name("backup check".to_owned())
            .spawn(move || sender.send(Some(check())).is_ok())?;
        Ok(latest.insert(Check { deadline: Instant::now() + TIMEOUT, outcome }).clone())
    }
}

fn check(files: &BackupFiles, newest: Timestamp) -> Result<(), String> {
    if let Some(missing_mount) = files.missing_mount() {
        return Err(missing_mount);
    }
    match files.has_backup_since(newest) {
        Ok(true) => Ok(()),
        Ok(false) => Err(format!(
            "the newest backup in {} is missing, incomplete or unreadable; check that disk, and who may write to it",
            files.dir.display()
        )),
        Err(source) => Err(chain(&FolderError::Io { dir: files.dir.clone(), source })),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::sync::mpsc;

    use super::*;
    use crate::modules::backup::file_retention::tests::{own, write};

    #[test]
    fn the_newest_backup_must_still_be_there_and_complete() {
        let dir = tempfile::tempdir().unwrap();
        let (files, time) = (own(dir.path(), "c1"), "2026-01-02T00:00:00.5Z");
        let check = || check(&files, time.parse().unwrap());
        assert!(check().unwrap_err().starts_with("cannot use the directory") && !files.dir.exists());
        files.prepare().unwrap();
        write(&files, "2026-01-01T00:00:00Z");
        assert!(check().unwrap_err().contains("is missing"));
        let newest = write(&files, time);
        check().unwrap();
        let content = fs::read(&newest).unwrap();
        fs::write(&newest, &content[..content.len() - 20]).unwrap();
        assert!(check().unwrap_err().contains("incomplete"));
        files.tidy(1, time.parse().unwrap()).unwrap();
        assert_eq!(fs::read_dir(&files.dir).unwrap().count(), 2, "retention keeps the last complete one");
    }

    #[tokio::test(start_paused = true)]
    async fn a_share_that_hangs_is_reported_and_holds_one_thread() {
        let (check, (_release, released)) = (DirectoryCheck::default(), mpsc::channel::<()>());
        let started_at = Instant::now();
        let first = check.within_timeout("/share", move || released.recv().map_err(|error| error.to_string())).await;
        assert!(first.as_ref().unwrap_err().starts_with("/share does not respond"));
        assert_eq!(check.within_timeout("/share", || Ok(())).await, first);
        assert_eq!(started_at.elapsed().as_secs(), TIMEOUT.as_secs(), "only the first caller waits");
    }
}
