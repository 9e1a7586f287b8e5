//! Reads a backup without a daemon.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use microcluster_client::BackupDescription;

use super::archive::{self, ArchiveError};
use super::source::{Kind, SourceError};
use crate::error::Chain;

/// Why a backup cannot be read, or cannot be written to a bucket.
#[derive(Debug, thiserror::Error)]
#[error("{reason}")]
pub struct BackupError {
    reason: String,
}

impl BackupError {
    pub(super) fn of(error: &(dyn std::error::Error + 'static)) -> BackupError {
        BackupError { reason: Chain(error).to_string() }
    }
}

/// Reads a backup to its end, compares its checksums, and returns what it says of itself. `read` gets the number of
/// bytes that were read so far. Blocks.
///
/// # Errors
/// What is wrong with the file.
pub fn check_backup(path: &Path, read: impl FnMut(u64)) -> Result<BackupDescription, BackupError> {
    let file = Counting { file: open(path)?, bytes: 0, read };
    let other = match Kind::of(file).map_err(|e| unusable(path, &e))? {
        Kind::Backup(unzipped) => {
            return archive::read::<ArchiveError>(unzipped, &mut io::sink(), |_| Ok(()))
                .map_err(|e| unusable(path, &e));
        }
        Kind::Empty => "it is empty",
        Kind::Sqlite(_) => "it is an SQLite file, which `microctl restore` takes as it is",
        Kind::SqlText(_) => "it is no archive; `microctl restore` takes SQL text as it is",
    };
    Err(BackupError { reason: format!("{} is not a backup that can be restored: {other}", path.display()) })
}

/// Reads what a backup says of itself, and nothing more. `None` for another file, such as an SQLite file. Blocks.
///
/// # Errors
/// When the file cannot be read.
pub fn describe_backup(path: &Path) -> Result<Option<BackupDescription>, BackupError> {
    describe(open(path)?).map_err(|e| unusable(path, &e))
}

/// The same for the first bytes of a file.
pub(super) fn describe(source: impl Read) -> Result<Option<BackupDescription>, SourceError> {
    /// Ends the reading.
    enum Stop {
        Described(Box<BackupDescription>),
        Failed(ArchiveError),
    }
    impl From<ArchiveError> for Stop {
        fn from(error: ArchiveError) -> Stop {
            Stop::Failed(error)
        }
    }
    let Kind::Backup(unzipped) = Kind::of(source)? else { return Ok(None) };
    let described = |found: &BackupDescription| Err(Stop::Described(Box::new(found.clone())));
    match archive::read::<Stop>(unzipped, &mut io::sink(), described) {
        Ok(found) => Ok(Some(found)),
        Err(Stop::Described(found)) => Ok(Some(*found)),
        Err(Stop::Failed(e)) => Err(e.into()),
    }
}

fn open(path: &Path) -> Result<File, BackupError> {
    let failed = |e: io::Error| BackupError { reason: format!("cannot open {}: {e}", path.display()) };
    let file = File::open(path).map_err(failed)?;
    if file.metadata().map_err(failed)?.is_dir() {
        return Err(BackupError { reason: format!("{} is a folder: give the name of a file in it", path.display()) });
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
