//! Shrinks the state file after large deletions: a vacuumed copy catches up with the log and replaces it.
//!
//! Each copied page must match its checksum, and the file must not be flagged as corrupt before or after the copy.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::mpsc;

use rusqlite::{Connection, OpenFlags};

use super::apply::Applier;
use super::error::{ApplyError, SnapshotError};
use super::execution::determinism::install_for_schema;
use super::work_unit::{vfs, without_depth_limit};
use crate::entry::{Entry, IncomingSnapshot, is_restore};
use crate::support::files::File;

pub(crate) use super::error::CopyLost;

/// Reads entries of the log.
pub(crate) type ReadEntries = dyn FnMut(Range<u64>) -> io::Result<Vec<Entry>> + Send;

/// The number of entries that are applied to the copy in one batch.
const ENTRIES_MAX: u64 = 64;
/// The size of the copy is measured after this many steps of SQLite's virtual machine.
const STEPS_PER_CHECK: i32 = 1_000;

/// Writes a compact copy of the state to an empty file. The rows keep their rowids, also those of the schema. Calls
/// `advance` with the bytes by which the file has grown.
pub(crate) fn copy_compactly(
    state: &Path,
    to: &IncomingSnapshot,
    advance: impl Fn(u64) -> Result<(), SnapshotError> + Send + 'static,
) -> Result<(), SnapshotError> {
    let file = File::open(to.path())?;
    let mut connection = vfs::open(state, OpenFlags::SQLITE_OPEN_READ_ONLY | OpenFlags::SQLITE_OPEN_NO_MUTEX, None)?;
    install_for_schema(&connection)?;
    let order = without_depth_limit(|| SchemaOrder::of(&connection))?;
    let mut reported = 0;
    let mut report = move || -> Result<(), SnapshotError> {
        let bytes = file.metadata()?.len();
        advance(bytes.saturating_sub(std::mem::replace(&mut reported, bytes)))
    };
    let (failed, failure) = mpsc::channel();
    let should_stop = move || report().map_err(|error| failed.send(error)).is_err();
    connection.progress_handler(STEPS_PER_CHECK, Some(should_stop))?;
    let copied = without_depth_limit(|| connection.execute("VACUUM INTO ?1", [to.path().to_string_lossy()]));
    if let Ok(error) = failure.try_recv() {
        return Err(error);
    }
    copied?;
    without_depth_limit(|| order.restore(&super::state_file::connect(to.path())?))
}

/// The order of `sqlite_schema`, which SQLite's vacuum changes. It must stay the same on all members, because writes
/// can read it, and `ANALYZE` and the query planner follow it.
struct SchemaOrder {
    version: i32,
    /// By type and name, as bytes because a name need not be UTF-8.
    rowids: BTreeMap<Vec<u8>, i64>,
}

impl SchemaOrder {
    fn of(connection: &Connection) -> rusqlite::Result<SchemaOrder> {
        let view = connection.unchecked_transaction()?;
        let mut objects = view.prepare("SELECT CAST(type || ' ' || name AS BLOB), rowid FROM sqlite_schema")?;
        let rowids = objects.query_map([], |row| Ok((row.get(0)?, row.get(1)?)))?.collect::<rusqlite::Result<_>>()?;
        Ok(SchemaOrder { version: view.pragma_query_value(None, "schema_version", |row| row.get(0))?, rowids })
    }

    fn restore(&self, copy: &Connection) -> Result<(), SnapshotError> {
        let vacuumed = SchemaOrder::of(copy)?;
        // A vacuum adds one to the version that it has copied.
        if vacuumed.version != self.version.wrapping_add(1) {
            return Err(SnapshotError::SchemaChanged);
        }
        copy.execute_batch("PRAGMA writable_schema = ON; BEGIN; UPDATE sqlite_schema SET rowid = -rowid")?;
        let mut renumber = copy.prepare("UPDATE sqlite_schema SET rowid = ?2 WHERE rowid = -?1")?;
        for (object, rowid) in vacuumed.rowids {
            renumber.execute([rowid, *self.rowids.get(&object).ok_or(SnapshotError::SchemaChanged)?])?;
        }
        Ok(copy.execute_batch("COMMIT")?)
    }
}

/// Closes the copy as a single file, which a rename moves completely. A close alone would ignore a failed checkpoint.
pub(crate) fn finish(copy: Applier) -> Result<(), CopyLost> {
    Ok(super::state_file::set_journal_mode(copy.connection(), "delete").map_err(ApplyError::from)?)
}

/// Applies the log to the copy until it is at the entry `until`.
pub(crate) fn catch_up(copy: &mut Applier, until: u64, read: &mut ReadEntries) -> Result<(), CopyLost> {
    loop {
        let next = copy.position().last_applied.map_or(0, |log_id| log_id.index) + 1;
        if next > until {
            return Ok(());
        }
        let entries = read(next..(next + ENTRIES_MAX).min(until + 1))?;
        if entries.first().is_none_or(|entry| entry.log_id.index != next) {
            return Err(CopyLost::Purged);
        }
        if entries.iter().any(is_restore) {
            return Err(CopyLost::Restored);
        }
        copy.apply(&entries).map_err(|error| match error {
            // A vacuum skips nothing, and can simply be repeated.
            ApplyError::Diverged(writes) => CopyLost::Diverged { index: writes.entries.index_range().0 },
            error => error.into(),
        })?;
    }
}
