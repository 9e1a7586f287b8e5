//! Makes the write-ahead logs (WAL) of an earlier process durable at startup, without trusting the page cache.
//!
//! After a failed sync, the cache has pages that count as written, but are not on the disk. No marker can say so,
//! because it would need a working disk. So each start writes the WAL again, and lets the next checkpoint begin at its
//! first frame. That rewrites every page of the database file that a sync may have dropped: SQLite resets the WAL only
//! after a successful sync of that file, and this member changes neither file after a failed one.

use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use rusqlite::config::DbConfig;

use crate::state::error::WriterError;
use crate::state::layout::RESTORE_PREFIX;
use crate::state::state_file;
use crate::state::work_unit::vfs::MainFile;
use crate::support::disk_health::DiskHealth;
use crate::support::files::{open_for_writing, with_suffix};

const CHUNK_BYTES: u64 = 1 << 20;

/// Recovers the state file at `state`, and the files of restores next to it, before anything else opens them.
pub(crate) fn recover(dir: &Path, state: &Path, health: &DiskHealth) -> Result<(), WriterError> {
    for entry in std::fs::read_dir(dir)? {
        let name = entry?.file_name();
        let Some(name) = name.to_str().and_then(|name| name.strip_suffix("-wal")) else { continue };
        let database = dir.join(name);
        if database == state || name.starts_with(RESTORE_PREFIX) && database.try_exists()? {
            write_again(&with_suffix(&database, "-wal"), health)?;
            discard_index(&database)?;
        }
    }
    Ok(())
}

fn write_again(wal: &Path, health: &DiskHealth) -> io::Result<()> {
    let file = open_for_writing(wal)?;
    let (size, mut chunk) = (file.metadata()?.len(), Vec::new());
    for offset in (0..size).step_by(CHUNK_BYTES as usize) {
        chunk.resize((size - offset).min(CHUNK_BYTES) as usize, 0);
        file.read_exact_at(&mut chunk, offset)?;
        file.write_all_at(&chunk, offset)?;
    }
    health.sync(wal, || file.sync_all())
}

/// The wal-index records up to which frame the WAL has been copied.
fn discard_index(database: &Path) -> rusqlite::Result<()> {
    let connection = state_file::connect(database)?;
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, true)?;
    let mode: String = connection.query_row("PRAGMA journal_mode", [], |row| row.get(0))?;
    if mode == "wal" { MainFile::of(&connection)?.discard_wal_index() } else { Ok(()) }
}
