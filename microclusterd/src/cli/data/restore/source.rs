//! Prepares the source file of a restore and uploads it to the daemon.

use std::fs;
use std::io::{self, Read};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use anyhow::{Context as _, bail};
use microcluster::{copy_sqlite_file, describe_backup};
use microcluster_client::{BackupDescription, BootstrapOptions, Client, ControlRequest, RestoreOptions, RestoreReport};
use microcluster_db::internal::support::tasks::blocking;
use tempfile::NamedTempFile;
use tokio::fs::File;
use tokio::io::{AsyncRead, ReadBuf};

use crate::cli::terminal::output::{note, tell};
use crate::cli::terminal::progress::{ProgressLine, with_steps};
use crate::escape::shell_word;

const SQLITE: &[u8] = b"SQLite format 3\0";

/// Sends the file to the daemon, and returns when all members have its tables. With `bootstrap`, the daemon first
/// bootstraps a cluster.
pub(crate) async fn send(
    client: &Client,
    file: &Path,
    options: &RestoreOptions,
    bootstrap: Option<(&ControlRequest, &BootstrapOptions)>,
) -> anyhow::Result<RestoreReport> {
    if file == Path::new("-") {
        let stdin = io::stdin().as_fd().try_clone_to_owned().context("cannot read standard input")?;
        return upload(client, File::from_std(stdin.into()), options, bootstrap).await;
    }
    if file.is_dir() {
        bail!("{} is a directory: specify a file in it", file.display());
    }
    let path = file.to_owned();
    // Removed when it was sent.
    let whole = blocking("restore source", move || with_log(&path)).await??;
    let file = whole.as_ref().map_or(file, NamedTempFile::path);
    let opened = File::open(file).await.with_context(|| format!("cannot read {}", file.display()))?;
    upload(client, opened, options, bootstrap).await
}

async fn upload(
    client: &Client,
    file: File,
    options: &RestoreOptions,
    bootstrap: Option<(&ControlRequest, &BootstrapOptions)>,
) -> anyhow::Result<RestoreReport> {
    // A pipe has no size.
    let size = file.metadata().await.ok().filter(fs::Metadata::is_file).map(|metadata| metadata.len());
    let file = Upload { file, bytes: 0, progress: Some(ProgressLine::new("sent", size)) };
    let restored = async {
        match bootstrap {
            Some((request, settings)) => client.bootstrap_and_restore_with(request, settings, file, options).await,
            None => client.restore_with(file, options).await,
        }
    };
    let report = with_steps(client, restored).await?;
    if options.schema_version.is_some() && report.schema_version.is_none() && report.backup.is_none() {
        note("Warning: --schema-version had no effect, because the file comes from a cluster");
    }
    Ok(report)
}

/// What a backup says of itself. `None` for another file, and for a pipe, which can be read only once.
pub(crate) async fn described(file: &Path) -> anyhow::Result<Option<BackupDescription>> {
    let path = file.to_owned();
    if fs::metadata(&path).is_ok_and(|metadata| !metadata.is_file() && !metadata.is_dir()) {
        return Ok(None);
    }
    Ok(blocking("restore source", move || describe_backup(&path)).await??)
}

/// A copy of an SQLite file in its last committed state. An application that runs, or was killed, has its newest rows
/// in the write-ahead log, or half a transaction in the file that only its journal can undo. `None` if there is
/// neither.
fn with_log(file: &Path) -> anyhow::Result<Option<NamedTempFile>> {
    // SQLite keeps both next to the target of a link.
    let file = &fs::canonicalize(file).unwrap_or_else(|_| file.to_owned());
    let has_content = |suffix: &str| {
        let mut log = file.as_os_str().to_owned();
        log.push(suffix);
        fs::metadata(&log).is_ok_and(|log| log.len() > 0).then(|| PathBuf::from(log))
    };
    let log = has_content("-wal").or_else(|| has_content("-journal"));
    // The copy of a member's own database verifies its checksums.
    let is_state = file.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"state-"))
        && file.with_file_name("current").is_file();
    if log.is_none() && !is_state || !is_sqlite(file) {
        return Ok(None);
    }
    let copy = || -> anyhow::Result<NamedTempFile> {
        let folder = file.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
        let copy = NamedTempFile::new_in(folder).or_else(|_| NamedTempFile::new())?;
        copy_sqlite_file(file, copy.path())?;
        Ok(copy)
    };
    let Some(log) = log.filter(|_| !is_state) else { return copy().map(Some) };
    copy().map(Some).with_context(|| {
        let (file, log) = (shell_word(file.display()), log.display());
        format!(
            "{log} contains changes that are not in {file} yet; run `sqlite3 {file} 'PRAGMA wal_checkpoint(TRUNCATE)'` \
             and try again"
        )
    })
}

fn is_sqlite(file: &Path) -> bool {
    let mut begin = [0; SQLITE.len()];
    fs::File::open(file).and_then(|mut file| file.read_exact(&mut begin)).is_ok() && begin == SQLITE
}

/// A file that shows how much of it was read.
struct Upload {
    file: File,
    bytes: u64,
    progress: Option<ProgressLine>,
}

impl AsyncRead for Upload {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.file).poll_read(context, buffer))?;
        let read = buffer.filled().len() - before;
        self.bytes += read as u64;
        let bytes = self.bytes;
        if read == 0 && self.progress.take().is_some() {
            tell("distributing the file to the members …");
        }
        if let Some(progress) = &mut self.progress {
            progress.show(bytes);
        }
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use microcluster::db::rusqlite::Connection;

    use super::*;

    #[test]
    fn the_copy_has_the_committed_rows_also_behind_a_link() {
        for (mode, suffix) in [("WAL", "-wal"), ("DELETE", "-journal")] {
            let dir = tempfile::tempdir().unwrap();
            let path = |name: &str| dir.path().join(name);
            let running = Connection::open(path("running.db")).unwrap();
            // The small cache makes the open transaction write to the file.
            let script = format!(
                "PRAGMA journal_mode = {mode}; PRAGMA cache_size = 1;
                 CREATE TABLE t AS WITH RECURSIVE n (a) AS (SELECT 1 UNION ALL SELECT a + 1 FROM n LIMIT 100)
                     SELECT 1 AS a, zeroblob(3000) FROM n;
                 BEGIN; UPDATE t SET a = 2"
            );
            running.execute_batch(&script).unwrap();
            for suffix in ["", suffix] {
                fs::copy(path(&format!("running.db{suffix}")), path(&format!("killed.db{suffix}"))).unwrap();
            }
            std::os::unix::fs::symlink(path("killed.db"), path("link.db")).unwrap();
            let copy = with_log(&path("link.db")).unwrap().unwrap();
            let sum = Connection::open(copy.path()).unwrap().query_row("SELECT sum(a) FROM t", [], |row| row.get(0));
            assert_eq!(sum, Ok(100), "{mode}");
        }
    }
}
