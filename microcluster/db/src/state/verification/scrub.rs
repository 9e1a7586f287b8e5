//! Reads the whole replica to find corruption before a request, a backup or another member meets it.

use std::io::{self, Read};
use std::sync::Arc;

use rusqlite::Connection;

use super::integrity::Findings;
use crate::state::disk::corruption::means_corruption;
use crate::state::disk::page_checksums::PageChecksums;
use crate::state::operation;
use crate::state::operation::vfs::MainFile;
use crate::state::state_machine::{PinnedPages, PinnedSnapshot, SnapshotError};
use crate::state::wal::limit::Holder;
use crate::state::writer::Replica;
use crate::support::errors::chain;
use crate::support::progress::Meter;

/// The integrity check reports progress after this many steps of SQLite's virtual machine, as one byte for each.
const STEPS_PER_REPORT: i32 = 10_000;
/// The largest page.
const CHUNK_BYTES: usize = 64 << 10;

/// Learns the missing checksums of the present state, and checks it. The next start repeats that unless it passes.
pub(crate) fn check_replica(shared: &Arc<Replica>, meter: &Meter) -> Result<Findings, SnapshotError> {
    let checksums = shared.checksums()?;
    let checked = shared.check_sound().and_then(|()| {
        let _hold = shared.wal.hold(Holder::Verification);
        let view = PinnedSnapshot::take(&shared.readers)?;
        view.read(|connection| Ok(learn::<SnapshotError>(connection, meter)))??;
        // A replaced file must not stay open.
        let own = Arc::clone(&checksums);
        check_view(shared, view, meter, move || !own.is_attached())
    });
    if checksums.is_attached() {
        match &checked {
            Ok(findings) => checksums.set_checked(findings.mismatches.is_empty())?,
            Err(error) if means_corruption(error) => shared.damage.report(chain(error)),
            Err(_) => {}
        }
        if shared.damage.is_known() {
            checksums.set_checked(false)?;
        }
    }
    checked
}

/// Runs the integrity check on `view`, and verifies the checksums of all pages, including the free ones.
pub(crate) fn check_view(
    shared: &Arc<Replica>,
    mut view: PinnedSnapshot,
    meter: &Meter,
    is_obsolete: impl Fn() -> bool + Clone + Send + 'static,
) -> Result<Findings, SnapshotError> {
    let checksums = view.read(|connection| Ok(MainFile::of(connection)?.checksums()))?;
    let (progress, is_abandoned) = (meter.clone(), is_obsolete.clone());
    let should_stop = move || progress.advance(STEPS_PER_REPORT as u64).is_err() || is_abandoned();
    view.connection_mut().progress_handler(STEPS_PER_REPORT, Some(should_stop))?;
    let findings = view.read(Findings::of_file)?;
    drop(view);
    if let Some(reason) = findings.structural.clone() {
        if checksums.is_some_and(|checksums| checksums.is_attached()) {
            shared.damage.report(reason.clone());
        }
        return Err(SnapshotError::Damaged { reason });
    }
    let (_, pages, ()) = PinnedPages::take(shared, Holder::Verification, |_| Ok(()))?;
    let (mut reader, mut chunk) = (pages.reader(), vec![0; CHUNK_BYTES]);
    while !is_obsolete() {
        match reader.read(&mut chunk)? {
            0 => return Ok(findings),
            bytes => meter.advance(bytes as u64)?,
        }
    }
    Err(operation::interrupted().into())
}

/// Records the checksums that the file of `connection` lacks.
pub(crate) fn learn<E>(connection: &Connection, meter: &Meter) -> Result<(), E>
where
    E: From<io::Error> + From<rusqlite::Error>,
{
    let file = MainFile::of(connection)?;
    let Some(checksums) = file.checksums() else { return Ok(()) };
    checksums.learn(connection.query_row("PRAGMA page_size", [], |row| row.get(0))?, |page, offset| {
        file.read_unverified(page, offset)?;
        Ok(meter.advance(page.len() as u64)?)
    })
}

impl Replica {
    /// Fails if the replica is known to be corrupt, so that it must not be copied.
    pub(crate) fn check_sound(&self) -> Result<(), SnapshotError> {
        self.damage.reason().map_or(Ok(()), |reason| Err(SnapshotError::Damaged { reason }))
    }

    /// The checksums of the present state file. Blocks.
    pub(crate) fn checksums(&self) -> io::Result<Arc<PageChecksums>> {
        let found = self.readers.connect(|path| path.canonicalize().map(|path| PageChecksums::of(&path)))?;
        found.ok_or_else(|| io::Error::other("the state file is closed"))
    }
}
