//! The file system interface of the state directory, excluding SQLite's own I/O. Tests substitute a disk that injects
//! faults and can lose power.

use std::io;
use std::path::{Path, PathBuf};

#[cfg(not(test))]
pub(crate) use std::fs::{File, read_to_string, remove_file, rename};

#[cfg(test)]
pub(crate) use crate::tests::power_loss::files::{File, open_for_writing, read_to_string, remove_file, rename};

/// Opens an existing file for reading and writing.
#[cfg(not(test))]
pub(crate) fn open_for_writing(path: &Path) -> io::Result<File> {
    File::options().read(true).write(true).open(path)
}

/// Returns once the content of a file, or the names in a directory, are on stable storage.
pub(crate) fn sync(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

pub(crate) fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    PathBuf::from(name)
}
