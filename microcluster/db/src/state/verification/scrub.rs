//! Reads the whole replica to find corruption before a request, a backup or another member meets it.

use std::error::Error;
use std::io;
use std::sync::Arc;

use rusqlite::{Connection, ffi};

use crate::entry::is_checksum_mismatch;
use crate::log::LogError;
use crate::state::disk::corruption::means_corruption;
use crate::state::disk::corruption::{Fault, FileKind, ReadFailure};
use crate::state::disk::page_checksums::{FRAME_HEADER_BYTES, WAL_HEADER_BYTES};
use crate::state::error::SnapshotError;
use crate::state::integrity::Findings;
use crate::state::reads::reader_pool::open_read_only;
use crate::state::replica::Replica;
use crate::state::replica::wal_status::Holder;
use crate::state::snapshot::{PinnedPages, PinnedSnapshot};
use crate::state::work_unit;
use crate::state::work_unit::vfs::MainFile;
use crate::support::errors::chain;
use crate::support::progress::Meter;

/// The integrity check reports progress after this many steps of SQLite's virtual machine, as one byte for each.
const STEPS_PER_REPORT: i32 = 10_000;

/// Learns the missing checksums of the present state, and checks it. The next start repeats that unless it passes. A
/// check that passes ends the verdict.
pub(crate) fn check_replica(shared: &Arc<Replica>, meter: &Meter) -> Result<Findings, SnapshotError> {
    let (reports, checksums) = (shared.corruption.reports(), shared.checksums()?);
    // A replaced file must not stay open.
    let own = Arc::clone(&checksums);
    let is_obsolete = move || !own.is_attached();
    let check = || {
        let _hold = shared.wal.hold(Holder::Verification);
        let view = PinnedSnapshot::take(&shared.readers).inspect_err(|error| {
            let mut causes = std::iter::successors(error.source(), |cause| (*cause).source());
            if causes.any(|cause| cause.downcast_ref().is_some_and(is_checksum_mismatch)) {
                shared.corruption.note_unlisted_pages();
            }
        })?;
        view.read(|connection| Ok(learn::<SnapshotError>(connection, meter)))??;
        if shared.corruption.verdict().is_some() {
            check_pages(shared, meter, &is_obsolete)?;
            // The view does not include pages and frames that a later frame hides.
            repeat_failed_reads(shared)?.map_or(Ok(()), |reason| Err(SnapshotError::Damaged { reason }))?;
        }
        check_view(shared, view, meter, is_obsolete)
    };
    let checked = check();
    if checksums.is_attached() {
        if let Some(error) = checked.as_ref().err().filter(|error| means_corruption(*error)) {
            shared.corruption.report_finding(chain(error));
        }
        let has_sound_indexes = checked.as_ref().ok().map(|findings| findings.mismatches.is_empty());
        shared.corruption.conclude_check(reports, has_sound_indexes);
        // Clear the flag while there is a verdict. After a downgrade, only this flag makes the member check again.
        let is_checked = shared.corruption.verdict().map_or(has_sound_indexes, |_| Some(false));
        is_checked.map_or(Ok(()), |is_checked| checksums.set_checked(is_checked))?;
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
            shared.corruption.report_finding(reason.clone());
        }
        return Err(SnapshotError::Damaged { reason });
    }
    check_pages(shared, meter, &is_obsolete).map(|()| findings)
}

fn check_pages(shared: &Arc<Replica>, meter: &Meter, is_obsolete: &dyn Fn() -> bool) -> Result<(), SnapshotError> {
    let (_, pages, ()) = PinnedPages::take(shared, Holder::Verification, |_| Ok(()))?;
    pages.verify(|page| {
        if is_obsolete() { Err(work_unit::interrupted().into()) } else { Ok(meter.advance(page.len() as u64)?) }
    })
}

/// Reads the pages again whose reads have failed, and names one that is still unreadable.
pub(crate) fn repeat_failed_reads(shared: &Replica) -> Result<Option<String>, SnapshotError> {
    let failed_reads = shared.corruption.failed_reads();
    let Some(mut place) = failed_reads.keys().next().copied() else { return Ok(None) };
    let checksums = shared.checksums()?;
    let repeat = || -> rusqlite::Result<Option<String>> {
        let connection = shared.readers.connect(open_read_only)?;
        let page_bytes: u32 =
            connection.query_row("SELECT * FROM pragma_page_size, pragma_page_count", [], |row| row.get(0))?;
        let (database, mut page) = (MainFile::of(&connection)?, vec![0; page_bytes as usize]);
        let (wal, page_bytes) = (database.wal()?, u64::from(page_bytes));
        for ((kind, offset), failure) in failed_reads {
            place = (kind, offset);
            let (file, start, header) = match kind {
                FileKind::Database => (&database, 0, 0),
                FileKind::Wal => (&wal, WAL_HEADER_BYTES, FRAME_HEADER_BYTES),
            };
            let offset = start + offset.saturating_sub(start) / (header + page_bytes) * (header + page_bytes) + header;
            // No transaction protects this place from a writer, so a mismatch only confirms an earlier one.
            file.read_unverified(&mut page, offset)?;
            if failure == ReadFailure::Mismatch && !checksums.matches(kind, &page, offset) {
                checksums.report(kind, offset, page.len());
            } else if checksums.is_attached() {
                shared.corruption.note_good_read(place, failure);
            }
        }
        Ok(None)
    };
    match repeat() {
        Err(error) if error.sqlite_extended_error_code() == Some(ffi::SQLITE_IOERR_READ) => {
            Ok(Some(format!("{} cannot be read: {}", checksums.name_of(place.0, place.1), shared.disk.explain(&error))))
        }
        repeated => Ok(repeated?),
    }
}

/// Reads the whole Raft log, and records whether it is corrupt.
pub(crate) fn check_log(shared: &Replica) -> Result<(), LogError> {
    let checked = shared.log.get().map_or(Ok(()), |log| log.verify());
    if matches!(checked, Ok(()) | Err(LogError::Corrupt { .. })) {
        shared.corruption.set_fault(Fault::CorruptLog, checked.as_ref().err().map(ToString::to_string));
    }
    checked
}

/// Records the checksums that the file of `connection` lacks.
pub(crate) fn learn<E>(connection: &Connection, meter: &Meter) -> Result<(), E>
where
    E: From<io::Error> + From<rusqlite::Error>,
{
    let file = MainFile::of(connection)?;
    let Some(checksums) = file.checksums() else { return Ok(()) };
    checksums.learn(connection.query_row("PRAGMA page_size", [], |row| row.get(0))?, |page, offset| {
        // The second read reports an unreadable page.
        file.read_unverified(page, offset).or_else(|_| file.read(page, offset))?;
        Ok(meter.advance(page.len() as u64)?)
    })
}
