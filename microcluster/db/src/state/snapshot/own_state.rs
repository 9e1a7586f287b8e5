//! The state of this member as a source of snapshots for Raft.

use std::path::Path;
use std::sync::Arc;
use std::{fmt, io};

use super::consistent_snapshot::PinnedSnapshot;
use super::disk_space::check_space;
use super::page_source::PageSource;
use super::pinned_pages::PinnedPages;
use crate::entry::{IncomingSnapshot, SnapshotMeta, SnapshotSource, SnapshotStream};
use crate::state::error::SnapshotError;
use crate::state::replica::Replica;
use crate::state::replica::wal_status::Holder;
use crate::support::progress::Meter;

/// Pins a view only during a transfer, because a view stops SQLite's write-ahead log from starting again.
#[derive(Clone)]
pub(crate) struct OwnState(Arc<Replica>);

impl OwnState {
    pub(crate) fn new(shared: Arc<Replica>) -> OwnState {
        OwnState(shared)
    }

    /// The description of a snapshot of the present state.
    pub(crate) fn meta(&self) -> Result<SnapshotMeta, SnapshotError> {
        Ok(PinnedSnapshot::take(&self.0.readers)?.meta())
    }

    /// Copies the present state into a new file in `dir`.
    pub(crate) fn copy(&self, dir: &Path, meter: &Meter) -> Result<(SnapshotMeta, IncomingSnapshot), SnapshotError> {
        let _turn = self.0.copy_turn.lock();
        let _hold = self.0.wal.hold(Holder::Copy);
        let pinned = PinnedSnapshot::take(&self.0.readers)?;
        check_space(dir, pinned.bytes()?)?;
        let advance = |bytes| {
            meter.advance(bytes)?;
            check_space(dir, 0)
        };
        Ok((pinned.meta(), pinned.copy_to(dir, advance)?))
    }

    fn pin(&self, dir: &Path, meter: &Meter) -> Result<SnapshotStream, SnapshotError> {
        let (meta, view, ()) = PinnedPages::take(&self.0, Holder::Copy, |_| Ok(()))?;
        let mut checksum = 0;
        view.verify(|page| {
            checksum = crc32c::crc32c_append(checksum, page);
            Ok(meter.advance(page.len() as u64)?)
        })?;
        let source = Arc::new(PageSource::new(Arc::clone(&self.0), dir.to_owned(), view, meter)?);
        let (size, bytes) = (source.bytes(), Box::new(source.reader(false)));
        let upkeep = Box::pin(async move { source.release_for_wal("copying its database for another member").await });
        Ok(SnapshotStream { meta, size, checksum, bytes, upkeep })
    }
}

impl SnapshotSource for OwnState {
    fn copy_to(&self, dir: &Path, meter: &Meter) -> io::Result<(SnapshotMeta, IncomingSnapshot)> {
        let copied = self.0.check_source().and_then(|()| self.copy(dir, meter));
        // The copy or a check may have found corruption meanwhile.
        self.0.check_source().and(copied).map_err(io::Error::other)
    }

    fn stream(&self, dir: &Path, meter: &Meter) -> io::Result<SnapshotStream> {
        let stream = self.0.check_source().and_then(|()| self.pin(dir, meter));
        self.0.check_source().and(stream).map_err(io::Error::other)
    }

    fn announced_bytes(&self) -> u64 {
        self.0.state_bytes()
    }
}

impl fmt::Debug for OwnState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("OwnState")
    }
}
