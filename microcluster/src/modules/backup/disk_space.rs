//! Keeps disk space free for the database while a large file is written.

use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use crate::bulk_io::BulkWriter;
use crate::db::check_space;

/// Free space is checked after every this many bytes.
const CHECKED_BYTES: u64 = 1 << 20;
/// This much stays free above the reserve of the database, because other files grow meanwhile.
const SPARE_BYTES: u64 = 32 << 20;

/// A writer that fails before it uses the last free space of the database's disk.
#[derive(Debug)]
pub(super) struct Bounded<W> {
    file: W,
    /// `None` for a disk without a database.
    dir: Option<PathBuf>,
    unchecked: u64,
}

impl Bounded<BulkWriter> {
    /// Creates a file on the disk of `dir`.
    pub fn create(path: &Path, dir: &Path) -> io::Result<Self> {
        Ok(Bounded::new(BulkWriter::new(File::create(path)?), Some(dir.to_owned())))
    }
}

impl<W> Bounded<W> {
    /// `dir` is the directory of the database, if that is on the same disk as the file.
    pub fn new(file: W, dir: Option<PathBuf>) -> Bounded<W> {
        Bounded { file, dir, unchecked: CHECKED_BYTES }
    }

    pub fn into_inner(self) -> W {
        self.file
    }
}

impl<W: Write> Write for Bounded<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if let Some(dir) = self.dir.as_ref().filter(|_| self.unchecked >= CHECKED_BYTES) {
            let space = check_space(dir, SPARE_BYTES);
            space.map_err(|e| io::Error::new(io::ErrorKind::StorageFull, e.to_string()))?;
            self.unchecked = 0;
        }
        let written = self.file.write(bytes)?;
        self.unchecked += written as u64;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}
