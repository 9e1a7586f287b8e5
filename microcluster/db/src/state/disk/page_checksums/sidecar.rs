//! The file `snapshot-sums-N`, which stores the checksums of `state-N.db`.
//!
//! It is a series of records. The first has all checksums, and each later one the changes of one write-ahead log (WAL).
//! A record names the salt of the WAL that follows it, which ties the file to the database.
//!
//! Versions without checksums delete every `snapshot-*` file at startup. So the file cannot outlive a rollback.

use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::table::{Table, UNKNOWN};
use super::wal_format::{self, Recovered};
use crate::support::disk_health::DiskHealth;
use crate::support::errors::ignore_missing;
use crate::support::files::{self, File, with_suffix};

/// Seeds the checksum of the first record, so a file of another format has no valid record. Each further record is
/// seeded with the checksum of the one before it.
const FORMAT: u32 = 0x5355_4d01;
/// The file is rewritten once it has doubled, and has grown by this much.
const GROWTH_BYTES_MIN: usize = 64 << 10;
/// The name of the verification in [`DiskHealth`].
const VERIFY: &str = "verify the pages of its database";

/// Stored with postcard, after its length and its checksum.
#[derive(Serialize, Deserialize)]
struct Record {
    /// `None` if the database was closed without a WAL.
    salt: Option<u64>,
    is_checked: bool,
    page_bytes: u32,
    page_count: usize,
    /// The pages that `sums` belong to; `None` for all.
    numbers: Option<Vec<u32>>,
    sums: Vec<u32>,
}

pub(super) struct Sidecar {
    path: PathBuf,
    health: Arc<DiskHealth>,
    tail: Option<Tail>,
    may_exist: bool,
}

/// Where the next record goes.
struct Tail {
    file: File,
    seed: u32,
    spare_bytes: usize,
}

/// The sidecar of a state file.
pub(crate) fn path_of(state: &Path) -> PathBuf {
    let stem = state.file_stem().unwrap_or_default().to_string_lossy();
    state.with_file_name(format!("snapshot-sums-{}", stem.rsplit('-').next().unwrap_or_default()))
}

/// The frames of a state file's WAL, and the stored checksums that certainly belong to the file.
pub(super) fn load(state: &Path) -> io::Result<Table> {
    if state.metadata()?.len() == 0 {
        return Ok(Table { is_checked: true, ..Table::default() });
    }
    let mut bytes = Vec::new();
    // With a rollback journal, SQLite is about to undo the switch to WAL mode.
    if !with_suffix(state, "-journal").try_exists()?
        && let Err(error) =
            ignore_missing(File::open(path_of(state)).and_then(|mut it| it.read_to_end(&mut bytes)).map(drop))
    {
        tracing::warn!(%error, "cannot read the page checksums; computing them again");
        bytes.clear();
    }
    let (records, is_whole) = decode(&bytes);
    let last = records.len().checked_sub(1).filter(|_| is_whole);
    let wal_path = with_suffix(state, "-wal");
    let wal = wal_format::recover(&wal_path)?;
    let present = match &wal {
        // Otherwise another program may have checkpointed and deleted the WAL that a crash has left.
        Recovered::Nothing => last.filter(|last| records[*last].salt.is_none()),
        // After a torn write of the header, the pages match. If it was corrupted later, they show what is lost.
        Recovered::InvalidHeader => last,
        Recovered::Frames(header, frames) => {
            let named = records.iter().rposition(|record| record.salt == Some(header.salt));
            let later = last.filter(|_| frames.is_empty() && named.is_some() && named != last);
            match later.and_then(|later| records[later].salt) {
                // SQLite syncs a header before it writes frames, so the disk has lost that write.
                Some(salt) if wal_format::has_frame_with(&wal_path, header.page_bytes, salt)? => later,
                _ => named,
            }
        }
    };
    let mut table = present.map_or_else(Table::default, |present| replay(records, present));
    if let Recovered::Frames(header, frames) = wal {
        (table.page_bytes, table.salt) = (header.page_bytes, Some(header.salt));
        (table.committed, table.frames) = (frames.len(), frames);
    }
    Ok(table)
}

/// The table at the record `present`. A crash, or a copy of a running member's files, can leave later records. The
/// pages that those have changed may be of either version.
fn replay(records: Vec<Record>, present: usize) -> Table {
    let mut table = Table::default();
    for (index, record) in records.into_iter().enumerate() {
        (table.page_bytes, table.is_checked) = (record.page_bytes, record.is_checked && index <= present);
        table.pages.resize(record.page_count, UNKNOWN);
        let numbers = record.numbers.unwrap_or_else(|| (1..).take(record.page_count).collect());
        for (number, sum) in numbers.into_iter().zip(record.sums) {
            if let Some(entry) = table.pages.get_mut((number as usize).wrapping_sub(1)) {
                *entry = if index <= present { sum } else { UNKNOWN };
            }
        }
    }
    table
}

/// The valid records, and whether nothing follows them.
fn decode(mut bytes: &[u8]) -> (Vec<Record>, bool) {
    let mut seed = FORMAT;
    let next = || {
        let (length, rest) = bytes.split_first_chunk()?;
        let (sum, rest) = rest.split_first_chunk()?;
        let (body, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
        seed = Some(crc32c::crc32c_append(seed, body)).filter(|actual| *actual == u32::from_le_bytes(*sum))?;
        postcard::from_bytes::<Record>(body).ok().inspect(|_| bytes = rest)
    };
    let records = std::iter::from_fn(next).collect();
    (records, bytes.is_empty())
}

impl Sidecar {
    pub fn new(state: &Path, health: Arc<DiskHealth>) -> Sidecar {
        Sidecar { path: path_of(state), health, tail: None, may_exist: true }
    }

    /// Stores the `changed` pages of the table, or all. If that fails, the file is removed until the next call, so that
    /// a full disk blocks nothing.
    ///
    /// # Errors
    /// If an outdated file may remain.
    pub fn store(&mut self, table: &Mutex<Table>, changed: Option<Vec<u32>>) -> io::Result<()> {
        let tail = self.tail.take().filter(|tail| changed.is_some() && tail.spare_bytes > 0);
        let record = Record::of(&table.lock(), changed.filter(|_| tail.is_some()));
        let stored = match (record, tail) {
            (None, _) => return self.remove(),
            (Some(record), Some(mut tail)) => tail.append(&record).map(|_| tail),
            (Some(record), None) => self.rewrite(&record),
        };
        match stored {
            Ok(tail) => self.tail = Some(tail),
            Err(error) if self.may_exist => {
                tracing::warn!(%error, "cannot store the page checksums; they stay in memory until that succeeds");
                return self.remove();
            }
            Err(error) => tracing::debug!(%error, "still cannot store the page checksums"),
        }
        Ok(())
    }

    pub fn report_suspension(&self) {
        let cause = "its write-ahead log has changed unexpectedly; let no other program write to the database, restart \
                     the daemon, and run `microctl cluster verify`";
        self.health.note_failure(VERIFY, &io::Error::other(cause));
    }

    /// Needs no sync, because the next start removes the sidecars of former state files.
    pub fn discard(self) -> io::Result<()> {
        self.health.note_success(VERIFY);
        ignore_missing(files::remove_file(self.path.as_path()))
    }

    fn rewrite(&mut self, record: &Record) -> io::Result<Tail> {
        let temporary = with_suffix(&self.path, ".new");
        let mut tail = Tail { file: File::create(&temporary)?, seed: FORMAT, spare_bytes: 0 };
        let written = tail.append(record).and_then(|bytes| files::rename(&temporary, &self.path).map(|()| bytes));
        // The next attempt or the next start removes it otherwise.
        let bytes = written.inspect_err(|_| drop(files::remove_file(temporary.as_path())))?;
        (tail.spare_bytes, self.may_exist) = (bytes.max(GROWTH_BYTES_MIN), true);
        self.sync_directory().map(|()| tail)
    }

    fn remove(&mut self) -> io::Result<()> {
        if self.may_exist {
            let removed = ignore_missing(files::remove_file(self.path.as_path())).and_then(|()| self.sync_directory());
            if let Some(code) = removed.as_ref().err().and_then(io::Error::raw_os_error) {
                self.health.note_os_error(&self.path, io::Error::from_raw_os_error(code));
            }
            removed?;
            self.may_exist = false;
        }
        Ok(())
    }

    fn sync_directory(&self) -> io::Result<()> {
        self.path.parent().map_or(Ok(()), |dir| self.health.open_and_sync(dir))
    }
}

impl Record {
    /// `None` if the table has no pages.
    fn of(table: &Table, numbers: Option<Vec<u32>>) -> Option<Record> {
        let Table { salt, is_checked, page_bytes, ref pages, .. } = *table;
        if pages.is_empty() {
            return None;
        }
        let sums = match &numbers {
            Some(numbers) => numbers.iter().map(|number| pages[*number as usize - 1]).collect(),
            None => pages.clone(),
        };
        Some(Record { salt, is_checked, page_bytes, page_count: pages.len(), numbers, sums })
    }
}

impl Tail {
    /// Returns the size of the record once it is on stable storage.
    fn append(&mut self, record: &Record) -> io::Result<usize> {
        let body = postcard::to_extend(record, Vec::new()).map_err(io::Error::other)?;
        let length = u32::try_from(body.len()).map_err(io::Error::other)?;
        self.seed = crc32c::crc32c_append(self.seed, &body);
        let bytes = [&length.to_le_bytes()[..], &self.seed.to_le_bytes(), &body].concat();
        self.file.write_all(&bytes)?;
        self.file.sync_data()?;
        self.spare_bytes = self.spare_bytes.saturating_sub(bytes.len());
        Ok(bytes.len())
    }
}
