//! Fills a cluster that is being bootstrapped, from an application's SQLite file or from an operator's upload.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use microcluster_client::{RestoreOptions, RestoreReport};
use percent_encoding::percent_decode_str;
use rusqlite::backup::{Backup, StepResult};
use rusqlite::config::DbConfig;
use rusqlite::{Connection, OpenFlags, ffi};
use tokio::sync::oneshot;

use super::checksummed_archive::ArchiveError;
use super::early_unpack::Source;
use super::file_version::FileVersion;
use super::import_watch::note_import;
use super::restore::{RestoreError, Restores, Takeover, Versioning, restore, restore_file};
use super::restore_source::SourceError;
use crate::node::Node;
use crate::state::{InitError, InitialRestore, State};
use crate::tasks::blocking;

/// The file that a new cluster starts with.
#[derive(Clone, Debug)]
pub(crate) struct Import {
    pub file: PathBuf,
    pub version: FileVersion,
}

impl Import {
    /// Fails if the file does not exist. After any other error, [`Import::run`] reports the cause.
    pub async fn check_exists(&self) -> Result<(), InitError> {
        let Ok(file) = self.path() else { return Ok(()) };
        if tokio::fs::try_exists(&file).await.unwrap_or(true) {
            return Ok(());
        }
        Err(InitError::NoImportFile { path: file.display().to_string() })
    }

    /// The path of the file, which the application may have named by a URI.
    pub(super) fn path(&self) -> rusqlite::Result<PathBuf> {
        path_of(&self.file)
    }

    /// Restores the file, and waits for its missing migrations.
    pub async fn run(&self, restores: &Restores, state: &State, node: &Node) -> Result<(), RestoreError> {
        let from = self.path().map_err(RestoreError::Copy)?;
        let file = from.display().to_string();
        note_import(state, &from).await;
        let copy = move |to: &Path| copy_sqlite_file(&from, to).map(|()| None).map_err(RestoreError::Copy);
        let versioning = Versioning { version: Some(self.version.clone()), ..Versioning::default() };
        let report = restore_file(restores, state, node, Takeover::Nothing, versioning, copy).await?;
        node.upgrades.finish_import().await?.map_err(|reason| RestoreError::Migration { reason })?;
        for warning in report.warnings.iter().chain(&node.membership.sync_machines().await.err()) {
            tracing::warn!(%file, warning, "the imported file has a problem");
        }
        tracing::info!(%file, schema_version = report.schema_version, "imported the file, which is no longer used");
        Ok(())
    }
}

/// The upload of `init --restore`, from the start of the bootstrap until its database is ready.
pub(crate) struct PendingRestore {
    restores: Arc<Restores>,
    source: Source,
    pub options: RestoreOptions,
    report: oneshot::Sender<RestoreReport>,
}

impl PendingRestore {
    /// Fails if the upload is a corrupt backup.
    pub async fn receive(
        restores: Arc<Restores>,
        state: &State,
        upload: InitialRestore,
    ) -> Result<PendingRestore, RestoreError> {
        let InitialRestore { source, options, report } = upload;
        let dir = state.dir().clone();
        match blocking("restore file", move || Source::unpack_early(source, &dir)).await? {
            Ok(source) => Ok(PendingRestore { restores, source, options, report }),
            Err(SourceError::Archive(ArchiveError::Write(error))) => Err(RestoreError::Storage(error)),
            Err(error) => Err(error.into()),
        }
    }

    /// Restores the upload, and waits for its missing migrations.
    pub async fn run(self, state: &State, node: &Node) -> Result<(), RestoreError> {
        let report = restore(&self.restores, state, node, self.source, self.options).await?;
        node.upgrades.due_migrations().await?.map_err(|reason| RestoreError::Migration { reason })?;
        node.users.refresh().await?;
        super::record_restore(node, &report).await;
        // The bootstrap continues without its caller.
        self.report.send(report).ok();
        Ok(())
    }
}

/// The file that a path, a `sqlite:` URL of sqlx or a `file:` URI of SQLite names.
fn path_of(source: &Path) -> rusqlite::Result<PathBuf> {
    let text = source.to_str().unwrap_or_default();
    let location = match text.split_once(':') {
        Some(("sqlite", rest)) => Some(rest.strip_prefix("//").unwrap_or(rest)),
        Some(("file", rest)) => match rest.strip_prefix("//") {
            Some(rest) => Some(rest.strip_prefix("localhost").unwrap_or(rest)).filter(|path| path.starts_with('/')),
            None => Some(rest),
        },
        Some((scheme, rest)) if rest.starts_with("//") && !scheme.contains('/') => None,
        _ => return Ok(source.to_owned()),
    };
    let Some(location) = location else {
        let message = "the URL names no local file; pass a path, or a URL such as sqlite://app.db".to_owned();
        return Err(rusqlite::Error::SqliteFailure(ffi::Error::new(ffi::SQLITE_CANTOPEN), Some(message)));
    };
    let path = location.split_once('?').map_or(location, |(path, _options)| path);
    Ok(OsString::from_vec(percent_decode_str(path).collect()).into())
}

/// Copies an SQLite database, including the changes in its write-ahead log, to a single new file.
///
/// # Errors
/// Fails if `from` is not a whole SQLite database, another process keeps it locked, or it is a member's
/// database and has a corrupt page.
pub fn copy_sqlite_file(from: &Path, to: &Path) -> rusqlite::Result<()> {
    crate::db::offline_recovery::verify_if_state(from).map_err(|error| {
        rusqlite::Error::SqliteFailure(ffi::Error::new(ffi::SQLITE_IOERR_DATA), Some(crate::error::chain(&error)))
    })?;
    // SQLite reads the log only if it may write next to it. The file itself stays as it is.
    let flags = OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_NO_MUTEX;
    let (source, mut target) = (Connection::open_with_flags(from, flags)?, Connection::open(to)?);
    source.set_db_config(DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, true)?;
    // A backup reports the errors of its source without their messages.
    source.query_row("PRAGMA schema_version", (), |_| Ok(()))?;
    // SQLite would read the missing part of the last page as zeros.
    let page_bytes: u32 = source.query_row("PRAGMA page_size", (), |row| row.get(0))?;
    if std::fs::metadata(from).is_ok_and(|file| !file.len().is_multiple_of(page_bytes.into())) {
        let message = "the file is truncated, or other data follows its database".to_owned();
        return Err(rusqlite::Error::SqliteFailure(ffi::Error::new(ffi::SQLITE_CORRUPT), Some(message)));
    }
    // All pages at once.
    if Backup::new(&source, &mut target)?.step(-1)? != StepResult::Done {
        let message = "another process keeps the database locked".to_owned();
        return Err(rusqlite::Error::SqliteFailure(ffi::Error::new(ffi::SQLITE_BUSY), Some(message)));
    }
    // To its end, because SQLite commits the change after it has returned the row.
    target.prepare("PRAGMA journal_mode = DELETE")?.query_map((), |_| Ok(()))?.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_names_a_file_or_is_rejected() {
        for (source, path) in [
            ("/data/a%20b?.db", Some("/data/a%20b?.db")),
            ("backup-12:30.db", Some("backup-12:30.db")),
            ("sqlite:app.db", Some("app.db")),
            ("sqlite://data/app.db?mode=rwc", Some("data/app.db")),
            ("sqlite:///data/a%20b.db", Some("/data/a b.db")),
            ("file:app.db?cache=shared", Some("app.db")),
            ("file:///data/app.db", Some("/data/app.db")),
            ("file://localhost/data/app.db", Some("/data/app.db")),
            ("file://host/app.db", None),
            ("postgres://host/app", None),
        ] {
            assert_eq!(path_of(Path::new(source)).ok(), path.map(PathBuf::from), "{source}");
        }
    }
}
