//! A log file that can be reopened after log rotation.

use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::RwLock;

/// The daemon's user and its group can read the log.
const MODE: u32 = 0o640;

/// The log file. Clones share the open file.
#[derive(Clone, Debug)]
pub(crate) struct LogFile {
    path: Arc<PathBuf>,
    file: Arc<RwLock<Arc<File>>>,
}

impl LogFile {
    /// Opens the file for appending, and creates it if it is missing.
    pub(crate) fn open(path: &Path) -> io::Result<LogFile> {
        // Absolute, because the working directory may change before the file is opened again.
        let path = std::path::absolute(path)?;
        let file = Arc::new(append(&path)?);
        Ok(LogFile { path: Arc::new(path), file: Arc::new(RwLock::new(file)) })
    }

    /// Continues in the file that now has the path. After an error the log stays in the old file.
    pub(crate) fn reopen(&self) -> io::Result<()> {
        let file = Arc::new(append(&self.path)?);
        *self.file.write() = file;
        Ok(())
    }

    /// Appends a line. Blocks, but holds no lock meanwhile.
    pub(crate) fn write(&self, line: &[u8]) -> io::Result<()> {
        let mut file = Arc::clone(&self.file.read());
        file.write_all(line)
    }
}

fn append(path: &Path) -> io::Result<File> {
    OpenOptions::new().append(true).create(true).mode(MODE).open(path)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn reopen_continues_in_the_file_at_the_path() {
        let dir = tempfile::tempdir().unwrap();
        let (path, old) = (dir.path().join("log"), dir.path().join("log.1"));
        let log = LogFile::open(&path).unwrap();
        log.write(b"one\n").unwrap();
        fs::rename(&path, &old).unwrap();
        log.write(b"two\n").unwrap();
        log.reopen().unwrap();
        log.write(b"three\n").unwrap();
        assert_eq!(fs::read_to_string(&old).unwrap(), "one\ntwo\n");
        assert_eq!(fs::read_to_string(&path).unwrap(), "three\n");
    }
}
