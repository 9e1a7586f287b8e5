//! The file system interface of the state machine, excluding SQLite's own I/O. Tests substitute a disk that can lose
//! power.

use std::fs::{self, File};
use std::io;
use std::path::Path;

/// Creates or overwrites a file.
pub(crate) fn write(path: &Path, content: &str) -> io::Result<()> {
    fs::write(path, content)
}

/// Returns once the content of the file is on stable storage.
pub(crate) fn sync(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

/// Returns once names created, changed or removed in the folder are on stable storage.
pub(crate) fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

/// Renames a file within its folder, and replaces an existing one.
pub(crate) fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)
}

pub(crate) fn remove(path: &Path) -> io::Result<()> {
    fs::remove_file(path)
}
