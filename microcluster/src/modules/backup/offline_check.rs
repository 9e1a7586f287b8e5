//! Checks a backup file without a daemon.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use microcluster_client::BackupDescription;

use super::checksummed_archive::{self, ArchiveError};
use super::restore::{is_disk_full, prepare};
use super::restore_source::{SourceError, SourceFormat, unpack_kind};
use crate::db::without_depth_limit;
use crate::error::Chain;
use crate::support::tar_gz;

/// Why a backup cannot be read, or cannot be written to a bucket.
#[derive(Debug, thiserror::Error)]
#[error("{reason}")]
pub struct BackupError {
    pub(super) reason: String,
}

/// The result of [`validate_backup`].
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct ValidatedBackup {
    /// The metadata of the backup.
    pub description: BackupDescription,
    /// Problems that do not prevent a restore but will cause trouble after it, such as orphan rows.
    pub warnings: Vec<String>,
}

/// Checks that a backup can be restored, with the code that a restore runs: verifies the checksums, unpacks the
/// database, and checks its integrity and its schema. Whether the schema version fits is for the target cluster to
/// decide.
///
/// `scratch` is a private directory with space for the uncompressed database; the caller removes it afterwards.
/// `progress` receives the number of bytes read so far. This function blocks.
///
/// # Errors
/// Fails if a restore would reject the file, or if `scratch` has too little space.
pub fn validate_backup(path: &Path, scratch: &Path, progress: impl FnMut(u64)) -> Result<ValidatedBackup, BackupError> {
    let database = scratch.join("state.db");
    let validate = || {
        let description =
            unpack_kind(SourceFormat::Backup(open_archive(path, progress)?), &database).map_err(|error| {
                if !is_disk_full(&error) {
                    return unusable(path, &error);
                }
                BackupError { reason: format!("cannot unpack the backup in {}: {}", scratch.display(), Chain(&error)) }
            })?;
        let (prepared, _) = prepare(&database, false, &mut |_| Ok(())).map_err(|error| unusable(path, &error))?;
        let description = description.ok_or_else(|| unusable(path, &SourceError::Empty))?;
        Ok(ValidatedBackup { description, warnings: prepared.warnings })
    };
    without_depth_limit(validate)
}

/// Verifies the checksums of a backup, and returns its metadata. Unlike [`validate_backup`], this needs no disk space
/// and does not look into the database. `read` receives the number of bytes read so far. This function blocks.
///
/// # Errors
/// Fails if the file is not a backup, or is corrupt or truncated.
pub fn check_backup(path: &Path, read: impl FnMut(u64)) -> Result<BackupDescription, BackupError> {
    let archive = open_archive(path, read)?;
    checksummed_archive::read::<ArchiveError>(archive, &mut io::sink(), |_| Ok(()))
        .map_err(|error| unusable(path, &error))
}

/// Reads only the metadata of a backup. Returns `None` for any other file, such as an SQLite database. This function
/// blocks.
///
/// # Errors
/// Fails if the file cannot be read.
pub fn describe_backup(path: &Path) -> Result<Option<BackupDescription>, BackupError> {
    describe(open(path)?).map_err(|e| unusable(path, &e))
}

/// The decompressed content of a backup.
fn open_archive<'a>(path: &Path, read: impl FnMut(u64) + 'a) -> Result<Box<dyn Read + 'a>, BackupError> {
    let file = Counting { file: open(path)?, bytes: 0, read };
    let other = match SourceFormat::of(file).map_err(|e| unusable(path, &e))? {
        SourceFormat::Backup(unzipped) => return Ok(unzipped),
        SourceFormat::Empty => "it is empty",
        SourceFormat::Sqlite(_) => "it is an SQLite file, which `microctl restore` accepts as it is",
        SourceFormat::SqlText(_) => "it is not an archive; `microctl restore` accepts an SQL script as it is",
    };
    Err(BackupError { reason: format!("{} is not a backup that can be restored: {other}", path.display()) })
}

/// As [`describe_backup`], for the first bytes of a file.
pub(super) fn describe(source: impl Read) -> Result<Option<BackupDescription>, SourceError> {
    let SourceFormat::Backup(unzipped) = SourceFormat::of(source)? else { return Ok(None) };
    Ok(Some(tar_gz::describe(unzipped, checksummed_archive::DESCRIPTION, checksummed_archive::FORMAT)?))
}

fn open(path: &Path) -> Result<File, BackupError> {
    let failed = |e: io::Error| BackupError { reason: format!("cannot open {}: {e}", path.display()) };
    let file = File::open(path).map_err(failed)?;
    if file.metadata().map_err(failed)?.is_dir() {
        return Err(BackupError { reason: format!("{} is a directory; specify a file in it", path.display()) });
    }
    Ok(file)
}

fn unusable(path: &Path, error: &(dyn std::error::Error + 'static)) -> BackupError {
    BackupError { reason: format!("{} is not a backup that can be restored: {}", path.display(), Chain(error)) }
}

struct Counting<F> {
    file: File,
    bytes: u64,
    read: F,
}

impl<F: FnMut(u64)> Read for Counting<F> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.file.read(buffer)?;
        self.bytes += length as u64;
        (self.read)(self.bytes);
        Ok(length)
    }
}
