//! Warns when the application's old SQLite file changes, because such writes never reach the cluster.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use super::Import;
use crate::state::State;
use crate::state_dir::{MODE_PUBLIC, write_file};
use crate::state_files;
use crate::supervisor::{Attempt, Period, Periodic, RetryPolicy, Schedule, Task};

/// The file in the state directory with the stamp from the import or the join, which reveals changes across restarts.
const RECORD: &str = state_files::IMPORTED_FILE;
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
const WARNING_INTERVAL: Duration = Duration::from_hours(1);

/// Watches the file on every member: on one that has joined, a library would create it.
pub(crate) async fn watch_imported_file(import: Option<Arc<Import>>, state: State, task: Arc<Task>) {
    let Some(import) = import else { return };
    if let Ok(file) = import.path() {
        task.repeat(ImportWatch { state, file, is_unchanged: true }).await;
    }
}

struct ImportWatch {
    state: State,
    file: PathBuf,
    is_unchanged: bool,
}

impl Periodic for ImportWatch {
    // `on_files` logs a failure.
    const SCHEDULE: Schedule = Schedule {
        policy: RetryPolicy { warn_after: Duration::MAX, ..RetryPolicy::WARNING },
        ..Schedule::HOUSEKEEPING
    };

    fn period(&self) -> Period {
        Period::After(if self.is_unchanged { CHECK_INTERVAL } else { WARNING_INTERVAL })
    }

    async fn run(&mut self) -> Attempt {
        if self.state.lazy_database().wait().await.is_err() {
            return Attempt::Finished;
        }
        let changed = on_files(&self.state, &self.file, has_changed).await;
        self.is_unchanged = matches!(changed, Ok(false));
        if matches!(changed, Ok(true)) {
            tracing::warn!(
                file = %self.file.display(),
                "the imported file has changed, and the cluster lacks those writes; find the library or process that \
                 still opens it, copy the missing rows, and then move the file away"
            );
        }
        changed.into()
    }
}

/// Records the state of a file that is about to be imported.
pub(super) async fn note_import(state: &State, file: &Path) {
    on_files(state, file, record).await.ok();
}

/// Runs `work` on the file and its record. A failure costs only the warning, so it is logged.
async fn on_files<T: Send + 'static>(
    state: &State,
    file: &Path,
    work: fn(&Path, &Path) -> io::Result<T>,
) -> io::Result<T> {
    let paths = (file.to_owned(), state.state_dir().join(RECORD));
    let done = tokio::task::spawn_blocking(move || work(&paths.0, &paths.1)).await.unwrap_or_else(|e| Err(e.into()));
    done.inspect_err(|error| tracing::warn!(file = %file.display(), %error, "cannot watch the imported file"))
}

fn record(file: &Path, record_path: &Path) -> io::Result<()> {
    write_file(record_path, stamp(file)?.as_bytes(), MODE_PUBLIC).map_err(io::Error::other)
}

/// Deleting the file is no change.
fn has_changed(file: &Path, record_path: &Path) -> io::Result<bool> {
    if !record_path.try_exists()? {
        record(file, record_path)?;
    }
    Ok(file.try_exists()? && stamp(file)?.as_bytes() != std::fs::read(record_path)?)
}

/// The sizes and modification times of the file and its write-ahead log. A reader creates an empty log.
fn stamp(file: &Path) -> io::Result<String> {
    let mut log = PathBuf::from(file);
    log.as_mut_os_string().push("-wal");
    let line = |path: &Path| match path.metadata() {
        Ok(found) if found.len() > 0 => Ok(format!("{} {}.{:09}\n", found.len(), found.mtime(), found.mtime_nsec())),
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok("none\n".to_owned()),
    };
    Ok(line(file)? + &line(&log)?)
}

#[cfg(test)]
mod tests {
    use rusqlite::Connection;

    use super::*;

    #[test]
    fn only_a_write_is_a_change() {
        for mode in ["WAL", "DELETE"] {
            let dir = tempfile::tempdir().unwrap();
            let [file, stamps, copy] = ["old.db", RECORD, "copy.db"].map(|name| dir.path().join(name));
            let is_changed = || has_changed(&file, &stamps).unwrap();
            assert!(!is_changed());
            Connection::open(&file)
                .unwrap()
                .execute_batch(&format!("PRAGMA journal_mode = {mode}; CREATE TABLE t (a)"))
                .unwrap();
            assert!(is_changed(), "the file has appeared");

            record(&file, &stamps).unwrap();
            crate::modules::backup::copy_sqlite_file(&file, &copy).unwrap();
            let library = Connection::open(&file).unwrap();
            library.execute_batch("SELECT * FROM t").unwrap();
            assert!(!is_changed(), "{mode}");
            library.execute_batch("INSERT INTO t VALUES (zeroblob(9000))").unwrap();
            assert!(is_changed(), "{mode}");
            std::fs::remove_file(&file).unwrap();
            assert!(!is_changed());
        }
    }
}
