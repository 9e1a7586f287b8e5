//! Imports an application's SQLite file into a cluster that is being bootstrapped.

use std::path::{Path, PathBuf};

use rusqlite::backup::{Backup, StepResult};
use rusqlite::config::DbConfig;
use rusqlite::{Connection, OpenFlags, ffi};

use super::file_version::FileVersion;
use super::restore::{RestoreError, Takeover, Versioning, restore_file};
use crate::cluster::Node;
use crate::state::State;

/// The file that a new cluster starts with.
#[derive(Clone, Debug)]
pub(crate) struct Import {
    pub file: PathBuf,
    pub version: FileVersion,
}

impl Import {
    /// Restores the file, if it exists, and waits for its missing migrations.
    pub async fn run(&self, state: &State, node: &Node) -> Result<(), RestoreError> {
        let file = self.file.display();
        // After any other error, opening the file reports the cause.
        if matches!(tokio::fs::try_exists(&self.file).await, Ok(false)) {
            tracing::warn!(%file, "there is no file to import; the cluster starts empty");
            return Ok(());
        }
        let from = self.file.clone();
        let copy = move |to: &Path| copy_sqlite_file(&from, to).map(|()| None).map_err(RestoreError::Copy);
        let versioning = Versioning { version: Some(self.version.clone()), may_assume: false };
        let report = restore_file(state, node, Takeover::Nothing, versioning, copy).await?;
        node.upgrades.due_migrations().await?.map_err(|reason| RestoreError::Migration { reason })?;
        for warning in &report.warnings {
            tracing::warn!(%file, warning, "the imported file has a problem");
        }
        tracing::info!(%file, schema_version = report.schema_version, "imported the file, which is no longer used");
        Ok(())
    }
}

/// Copies an SQLite database, including the changes in its write-ahead log, to a single new file.
///
/// # Errors
/// Fails if `from` is not an SQLite database, or another process keeps it locked.
pub fn copy_sqlite_file(from: &Path, to: &Path) -> rusqlite::Result<()> {
    // SQLite reads the log only if it may write beside it. The file itself stays as it is.
    let flags = OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_NO_MUTEX;
    let (source, mut target) = (Connection::open_with_flags(from, flags)?, Connection::open(to)?);
    source.set_db_config(DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, true)?;
    // A backup reports the errors of its source without their messages.
    source.query_row("PRAGMA schema_version", (), |_| Ok(()))?;
    // All pages at once.
    if Backup::new(&source, &mut target)?.step(-1)? != StepResult::Done {
        let message = "another process keeps the database locked".to_owned();
        return Err(rusqlite::Error::SqliteFailure(ffi::Error::new(ffi::SQLITE_BUSY), Some(message)));
    }
    target.execute_batch("PRAGMA journal_mode = DELETE")
}
