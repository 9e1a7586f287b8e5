//! A read-only view of a Raft log that a running daemon may be writing concurrently.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::error::LogError;
use super::files::{Directory, LogFile, Storage};
use super::startup_scan;
use super::state::SharedLog;
use crate::entry::{Entry, LogId, Vote};

/// How often a log is read that looks corrupt, because a write at the same time can look so.
const TRIES: u32 = 4;

/// The content of a log at the moment of [`LogView::open`].
pub(crate) struct LogView(SharedLog);

impl LogView {
    /// Reads the log in `dir`. Blocks.
    pub(crate) fn open(dir: &Path) -> Result<LogView, LogError> {
        let mut tries = 1;
        loop {
            let storage = Box::new(ReadOnly(Directory::at(dir)));
            match startup_scan::scan_log(&*storage) {
                Ok(scanned) => return Ok(LogView(SharedLog::new(storage, scanned.index, 0))),
                Err(error) if tries == TRIES => return Err(error),
                Err(_) => tries += 1,
            }
        }
    }

    pub(crate) fn vote(&self) -> Option<Vote> {
        self.0.lock().vote()
    }

    /// The last purged log id, and the last log id.
    pub(crate) fn ends(&self) -> (Option<LogId>, Option<LogId>) {
        self.0.lock().ends()
    }

    /// The entries in `range`, up to `bytes_max` in total, but at least one. Blocks.
    pub(crate) fn entries(&self, range: Range<u64>, bytes_max: u64) -> Result<Vec<Entry>, LogError> {
        let located = self.0.lock().find(self.0.storage(), range, bytes_max);
        located.read()
    }
}

/// A directory of segments that ignores removals, so opening the log clears nothing away.
struct ReadOnly(Directory);

/// A segment that ignores writes.
struct ReadOnlyFile(File);

impl Storage for ReadOnly {
    fn list(&self) -> io::Result<Vec<String>> {
        self.0.list()
    }

    fn create(&self, name: &str) -> io::Result<Arc<dyn LogFile>> {
        Err(io::Error::new(io::ErrorKind::PermissionDenied, format!("cannot create {name} in a read-only log")))
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn LogFile>> {
        Ok(Arc::new(ReadOnlyFile(File::open(self.0.path(name))?)))
    }

    fn remove(&self, _name: &str) -> io::Result<()> {
        Ok(())
    }

    fn sync_dir(&self) -> io::Result<()> {
        Ok(())
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path(name)
    }
}

impl LogFile for ReadOnlyFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<()> {
        self.0.read_exact_at(buf, offset)
    }

    fn write_at(&self, _bytes: &[u8], _offset: u64) -> io::Result<()> {
        // Opening a log repeats its last write, because a member relies on it. A view need not.
        Ok(())
    }

    fn set_len(&self, _len: u64) -> io::Result<()> {
        // Readers skip a torn end, so it may stay.
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }
}
