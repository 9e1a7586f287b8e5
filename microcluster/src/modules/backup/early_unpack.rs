//! Unpacks the backup of `init --restore` before the bootstrap begins, so that a corrupt archive fails before any hook
//! runs, and `microctl` need not read it first.
//!
//! The database has no directory yet. So the file has no name until the restore gives it one, and neither an error nor
//! a crash leaves it behind.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Cursor, Read, Seek};
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use microcluster_client::BackupDescription;
use rustix::fs::{AtFlags, CWD, Mode, OFlags};

use super::checksummed_archive::{ArchiveError, unzipped};
use super::disk_space::Bounded;
use super::restore_source::{SourceError, SourceFormat, unpack, unpack_backup};
use crate::bulk_io::BulkWriter;
use crate::state_dir::{MODE_SECRET, StateDir};
use crate::support::tar_gz::BUFFER_BYTES;

/// The input of a restore.
pub(crate) enum Source {
    /// A backup, an SQLite file or an SQL script.
    Stream(Box<dyn Read + Send + Sync>),
    /// The database of a backup whose checksums have matched.
    Unpacked(File, Box<BackupDescription>),
}

impl Source {
    /// Unpacks a backup. Any other file has no checksum to verify, and remains a stream. Blocks.
    pub(super) fn unpack_early(stream: Box<dyn Read + Send + Sync>, dir: &StateDir) -> Result<Source, SourceError> {
        // The database's directory may be a mount point.
        let database = dir.database();
        unpack_in(stream, if database.is_dir() { &database } else { dir.path() })
    }

    /// Writes the source as an SQLite file. Returns the description of a backup. Blocks.
    pub(super) fn write_to(self, path: &Path) -> Result<Option<BackupDescription>, SourceError> {
        match self {
            Source::Stream(stream) => unpack(stream, path),
            Source::Unpacked(file, description) => {
                give_name(file, path).map_err(ArchiveError::Write)?;
                Ok(Some(*description))
            }
        }
    }
}

fn unpack_in(mut stream: Box<dyn Read + Send + Sync>, dir: &Path) -> Result<Source, SourceError> {
    let mut start = Vec::new();
    stream.by_ref().take(BUFFER_BYTES as u64).read_to_end(&mut start)?;
    let is_backup = matches!(SourceFormat::of(start.as_slice()), Ok(SourceFormat::Backup(_)));
    let stream = Box::new(Cursor::new(start).chain(stream));
    if !is_backup {
        return Ok(Source::Stream(stream));
    }
    let file = create_unnamed(dir).map_err(ArchiveError::Write)?;
    let mut writer = Bounded::new(BulkWriter::new(file.try_clone().map_err(ArchiveError::Write)?), Some(dir.into()));
    let description = unpack_backup(unzipped(stream), &mut writer, dir)?;
    Ok(Source::Unpacked(file, Box::new(description)))
}

fn create_unnamed(dir: &Path) -> io::Result<File> {
    let flags = OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC;
    rustix::fs::open(dir, flags, Mode::from_raw_mode(MODE_SECRET)).map(File::from).or_else(|_| create_and_unlink(dir))
}

/// For a file system without `O_TMPFILE`, such as NFS.
fn create_and_unlink(dir: &Path) -> io::Result<File> {
    let path = dir.join(format!(".restore-{:016x}", rand::random::<u64>()));
    let file = OpenOptions::new().read(true).write(true).create_new(true).mode(MODE_SECRET).open(&path)?;
    fs::remove_file(path).map(|()| file)
}

/// Links the file to `path`. Copies it if it was unlinked, is on another file system, or `/proc` is missing.
fn give_name(mut file: File, path: &Path) -> io::Result<()> {
    // Only this descriptor reports an earlier write-back that has failed.
    file.sync_all()?;
    let descriptor = format!("/proc/self/fd/{}", file.as_raw_fd());
    if rustix::fs::linkat(CWD, descriptor, CWD, path, AtFlags::SYMLINK_FOLLOW).is_ok() {
        return Ok(());
    }
    file.rewind()?;
    io::copy(&mut file, &mut Bounded::create(path, path.parent().unwrap_or(path))?).map(drop)
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[test]
    fn a_file_has_no_name_until_it_is_linked_or_copied() {
        for create in [create_unnamed, create_and_unlink] {
            let dir = tempfile::tempdir().unwrap();
            let mut file = create(dir.path()).unwrap();
            file.write_all(b"pages").unwrap();
            assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
            give_name(file, &dir.path().join("state.db")).unwrap();
            assert_eq!(fs::read(dir.path().join("state.db")).unwrap(), b"pages");
        }
    }
}
