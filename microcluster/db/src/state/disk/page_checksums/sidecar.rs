//! The file `snapshot-sums-N`, which stores the checksums of `state-N.db`.
//!
//! It is a series of records. The first has all checksums, and each later one the changes of one write-ahead log (WAL).
//! A record names the salt of the WAL that follows it, which ties the file to the database.
//!
//! Versions without checksums delete every `snapshot-*` file at startup. So the file cannot outlive a rollback.

use std::io::{self, Read, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::table::{Table, UNKNOWN};
use super::wal_format::{self, Recovered};
use crate::support::disk_health::DiskHealth;
use crate::support::errors::ignore_missing;
use crate::support::files::{self, File, with_suffix};
use crate::support::state_files;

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
    /// `None` if the database was closed without a WAL. See also [`salt_of_empty_wal`].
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
    /// The salt of the last record, if the file is valid. It describes the database for as long as that WAL lasts.
    valid_for: Option<Option<u64>>,
}

/// The state of the stored checksums, according to [`load`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    /// The last record describes the files.
    Current,
    /// The checksums are right, but have to be stored again.
    Outdated,
    Missing,
    Discarded(&'static str),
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
    state.with_file_name(format!("{}{}", state_files::CHECKSUMS_PREFIX, stem.rsplit('-').next().unwrap_or_default()))
}

/// Stands for the salt while a running member's WAL is empty. It does not fit a copy of the state file, which may be
/// from another such moment than the copy of the checksums.
pub(super) fn salt_of_empty_wal(state: &Path) -> u64 {
    state.metadata().map_or(0, |file| !file.ino())
}

/// The frames of a state file's WAL, and the stored checksums that certainly belong to the file.
pub(super) fn load(state: &Path) -> io::Result<(Table, Origin)> {
    if state.metadata()?.len() == 0 {
        return Ok((Table { is_checked: true, ..Table::default() }, Origin::Outdated));
    }
    let (bytes, lack) = match read(&path_of(state)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => (Vec::new(), Origin::Missing),
        Err(error) => {
            tracing::warn!(%error, "cannot read the page checksums");
            (Vec::new(), Origin::Discarded("their file cannot be read"))
        }
        Ok(_) if with_suffix(state, "-journal").try_exists()? => {
            (Vec::new(), Origin::Discarded("SQLite is about to roll back a journal"))
        }
        Ok(bytes) => (bytes, Origin::Discarded("their file is corrupt")),
    };
    let (records, is_whole) = decode(&bytes);
    let last = records.len().checked_sub(1).filter(|_| is_whole);
    let wal_path = with_suffix(state, "-wal");
    let wal = wal_format::recover(&wal_path)?;
    let present = match &wal {
        // Otherwise another program may have checkpointed and deleted the WAL that a crash has left.
        Recovered::Nothing => {
            last.filter(|last| records[*last].salt.is_none_or(|salt| salt == salt_of_empty_wal(state)))
        }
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
    let salt = if let Recovered::Frames(header, _) = &wal { Some(header.salt) } else { None };
    let origin = match (present, last, salt) {
        (Some(present), Some(last), _)
            if present == last
                && !matches!(wal, Recovered::InvalidHeader)
                && salt.is_none_or(|salt| records[last].salt == Some(salt)) =>
        {
            Origin::Current
        }
        (Some(_), ..) => Origin::Outdated,
        (None, None, _) => lack,
        (None, _, None) => Origin::Discarded(
            "the write-ahead log is missing or empty after a crash, as when another program has opened the database",
        ),
        (None, _, Some(_)) => Origin::Discarded("they belong to another write-ahead log"),
    };
    Ok((with_frames(present.map_or_else(Table::default, |present| replay(records, present)), wal), origin))
}

/// Stores in `path` what all pages are after the last commit, for a file that nothing writes any more.
pub(super) fn store_final(mut table: Table, path: &Path, health: Arc<DiskHealth>) -> io::Result<()> {
    table.fold(None);
    match Record::of(&table, None) {
        Some(record) => Sidecar::new(path.to_owned(), health, None).rewrite(&record).map(drop),
        None => File::create(path).map(drop),
    }
}

/// Reads what [`store_final`] has stored for `file`. An empty file has no checksums.
pub(super) fn load_final(file: &Path, path: &Path) -> io::Result<Table> {
    let (records, is_whole) = decode(&read(path)?);
    let table = with_frames(replay(records, 0), wal_format::recover(&with_suffix(file, "-wal"))?);
    // SQLite would silently stop at a corrupt frame, and use earlier versions of the pages.
    let mut folded = table.clone();
    folded.fold(None);
    match is_whole && table.pages.iter().zip(&folded.pages).all(|(sum, found)| sum == found || *sum == UNKNOWN) {
        true => Ok(table),
        false => Err(io::Error::new(io::ErrorKind::InvalidData, "its write-ahead log or its checksums have changed")),
    }
}

fn read(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.read_to_end(&mut bytes).map(|_| bytes)
}

fn with_frames(mut table: Table, wal: Recovered) -> Table {
    if let Recovered::Frames(header, frames) = wal {
        (table.page_bytes, table.salt) = (header.page_bytes, Some(header.salt));
        (table.committed, table.frames) = (frames.len(), frames);
    }
    table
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
    pub fn new(path: PathBuf, health: Arc<DiskHealth>, valid_for: Option<Option<u64>>) -> Sidecar {
        Sidecar { path, health, tail: None, may_exist: true, valid_for }
    }

    /// Stores the `changed` pages of the table, or all. If that fails, an outdated file is removed until the next call,
    /// so that a full disk blocks nothing.
    ///
    /// # Errors
    /// If an outdated file may remain.
    pub fn store(&mut self, table: &Mutex<Table>, changed: Option<Vec<u32>>) -> io::Result<()> {
        let salt = table.lock().salt;
        let is_valid = self.valid_for == Some(salt) && changed.as_ref().is_none_or(Vec::is_empty);
        if is_valid && changed.is_some() {
            return Ok(());
        }
        let tail = self.tail.take().filter(|tail| changed.is_some() && tail.spare_bytes > 0);
        let record = Record::of(&table.lock(), changed.filter(|_| tail.is_some()));
        let stored = match (record, tail) {
            (None, _) => return self.remove(),
            (Some(record), Some(mut tail)) => tail.append(&record).map(|_| tail),
            (Some(record), None) => self.rewrite(&record),
        };
        match stored {
            Ok(tail) => (self.tail, self.valid_for) = (Some(tail), Some(salt)),
            Err(error) if is_valid => tracing::debug!(%error, "cannot rewrite the page checksums"),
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
        self.valid_for = None;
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
        let body = postcard::to_vec(record).map_err(io::Error::other)?;
        let length = u32::try_from(body.len()).map_err(io::Error::other)?;
        self.seed = crc32c::crc32c_append(self.seed, &body);
        let bytes = [&length.to_le_bytes()[..], &self.seed.to_le_bytes(), &body].concat();
        self.file.write_all(&bytes)?;
        self.file.sync_data()?;
        self.spare_bytes = self.spare_bytes.saturating_sub(bytes.len());
        Ok(bytes.len())
    }
}
