//! The temporary file into which a snapshot is copied or received.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use crate::support::files::{self, File};
use crate::support::state_files;

/// How many bytes of a file are freed at once.
const BYTES_PER_REMOVAL: u64 = 32 << 20;

/// A snapshot's file. Dropping it removes the file, unless the file was renamed into place.
#[derive(Debug)]
pub struct IncomingSnapshot(PathBuf);

impl IncomingSnapshot {
    /// Creates an empty file in `dir`.
    pub fn create(dir: &Path) -> io::Result<IncomingSnapshot> {
        static COUNTER: AtomicU64 = AtomicU64::new(0);
        let path = dir.join(format!(
            "{}{}-{}",
            state_files::SNAPSHOT_PREFIX,
            std::process::id(),
            COUNTER.fetch_add(1, Ordering::Relaxed)
        ));
        File::create(&path)?;
        Ok(IncomingSnapshot(path))
    }

    /// The path of the file.
    pub fn path(&self) -> &Path {
        &self.0
    }

    /// Removes the file in chunks. A file system that frees a large file at once delays the syncs of the log (ext4 with
    /// `discard`: 0.45 s for 1.2 GiB).
    pub fn remove(self) -> io::Result<()> {
        let file = files::open_for_writing(&self.0)?;
        let mut left = file.metadata()?.len();
        while left > 0 {
            left = left.saturating_sub(BYTES_PER_REMOVAL);
            file.set_len(left)?;
            file.sync_data()?;
        }
        Ok(())
    }
}

impl Drop for IncomingSnapshot {
    fn drop(&mut self) {
        if let Err(error) = files::remove_database(&self.0) {
            tracing::warn!(%error, file = %self.0.display(), "cannot remove a copy of the state until the next start");
        }
    }
}
