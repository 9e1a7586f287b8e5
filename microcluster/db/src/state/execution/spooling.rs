//! Writes the remaining rows of a query to a [`Spool`], within the budgets of its work unit.

use std::io;

use rusqlite::{Rows, ffi};

use super::executor::copy_row;
use crate::entry::{Spool, Value};
use crate::state::work_unit::{self, Stopped};

/// A chunk ends once its values have this size.
const CHUNK_BYTES: usize = 1 << 20;

/// Stores at most `rows_max` rows. Stops early if [`Spool::size`] exceeds `bytes_max`.
pub(crate) fn spool(cursor: &mut Rows<'_>, bytes_max: usize, rows_max: usize) -> rusqlite::Result<Spool> {
    let dir = work_unit::guarded_dir().ok_or_else(work_unit::interrupted)?;
    let mut spool = Spool::new(tempfile::tempfile_in(&dir).map_err(stop)?);
    let (mut rows_left, mut reserved) = (rows_max, 0);
    // Only one row at a time is in memory, with its encoding.
    let mut reserve = |bytes: usize| {
        let more = bytes.saturating_sub(reserved);
        reserved += more;
        work_unit::reserve(2 * more)
    };
    loop {
        let (mut chunk, end) = (Vec::new(), spool.size + CHUNK_BYTES);
        while spool.size < end && rows_left > 0 {
            let Some(row) = cursor.next()? else { break };
            let (size, values) = copy_row(row, bytes_max - spool.size, &mut reserve)?;
            (spool.size, rows_left) = (spool.size + size, rows_left - 1);
            if spool.size > bytes_max {
                return Ok(spool);
            }
            postcard::to_extend::<[Value], _>(&values, &mut chunk).map_err(|error| stop(io::Error::other(error)))?;
        }
        if chunk.is_empty() {
            return Ok(spool);
        }
        let (added, present) = (chunk.len() as u64, spool.file_bytes());
        if work_unit::should_stop()
            || !work_unit::may_grow_temp_file(&mut spool.charge, present + added)
            || !work_unit::may_use_disk(&dir, added)
        {
            return Err(work_unit::interrupted());
        }
        spool.append(&chunk).map_err(stop)?;
    }
}

fn stop(error: io::Error) -> rusqlite::Error {
    let is_full = error.kind() == io::ErrorKind::StorageFull;
    work_unit::note_fault(if is_full { Stopped::NoSpace } else { Stopped::Io(ffi::SQLITE_IOERR_WRITE) });
    work_unit::interrupted()
}
