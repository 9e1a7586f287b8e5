//! The temporary file into which a snapshot is copied or received.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use crate::support::files::File;
use crate::support::{bulk_io, state_files};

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
}

impl Drop for IncomingSnapshot {
    fn drop(&mut self) {
        if let Err(error) = bulk_io::remove_database(&self.0) {
            tracing::warn!(%error, file = %self.0.display(), "cannot remove a copy of the state until the next start");
        }
    }
}
