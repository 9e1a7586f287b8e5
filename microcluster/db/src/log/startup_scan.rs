//! The startup scan of the Raft log: replays the segments, truncates a torn tail and rejects corruption.

use std::io;
use std::sync::Arc;

use tracing::info;

use super::error::LogError;
use super::files::{LogFile, Storage};
use super::format::{self, FormatError, Mark, Record, RecordGroup};
use super::index::Index;
use crate::support::errors::ignore_missing;

/// The sequence number of the first segment of a log, and of its first group.
pub(super) const FIRST: u64 = 1;

const EXTENSION: &str = ".log";

/// The result of opening a log.
#[derive(Default)]
pub(super) struct ScannedLog {
    pub(super) index: Index,
    /// The end of the newest segment; `None` for an empty log.
    pub(super) tail: Option<Tail>,
    /// The number of the last group; 0 for an empty log.
    pub(super) last_group: u64,
    /// The segments that could not be removed.
    pub(super) obsolete: Vec<u64>,
}

/// The end of the newest segment, where the writer thread continues.
pub(super) struct Tail {
    pub(super) segment: u64,
    pub(super) file: Arc<dyn LogFile>,
    /// The start of the last write: the last group, or the start of the file if that group is the first.
    pub(super) last_write: u64,
    /// The offset of the next group.
    pub(super) position: u64,
    /// The length of the file; zeros from `position` on.
    pub(super) allocated: u64,
}

impl Tail {
    /// Repeats the last write. If its sync failed, the page cache has the group, but the kernel counts it as written.
    /// Another sync would succeed without writing it. All earlier writes were synced, because the writer thread stops
    /// after a failed sync.
    fn write_again(&self) -> io::Result<()> {
        // Fits into `usize`: `Scan::segment` has read the whole segment.
        let mut bytes = vec![0; (self.allocated - self.last_write) as usize];
        self.file.read_at(&mut bytes, self.last_write)?;
        self.file.write_at(&bytes, self.last_write)
    }
}

/// The name of a segment's file.
pub(super) fn segment_name(sequence: u64) -> String {
    format!("{sequence:020}{EXTENSION}")
}

/// Reads the log in `storage`. When this returns, all of the log is on stable storage.
pub(super) fn scan_log(storage: &dyn Storage) -> Result<ScannedLog, LogError> {
    let (leftovers, segments) = list_segments(storage)?;
    let mut scan = Scan { storage, scanned: ScannedLog::default(), bytes: Vec::new() };
    for (at, &segment) in segments.iter().enumerate() {
        scan.segment(segment, at == 0, at + 1 == segments.len())?;
    }
    let mut scanned = scan.scanned;
    if let (Some(missing), Some(&oldest)) = (scanned.index.missing(), segments.first()) {
        let what = format!("the segment is missing, and with it entries up to {missing}");
        return Err(LogError::Corrupt { file: storage.path(&segment_name(oldest - 1)), offset: 0, what });
    }
    if let Some(tail) = &scanned.tail {
        // The last group may be in the page cache only. From now on the member relies on it, so it must be on the disk.
        let name = segment_name(tail.segment);
        tail.write_again().map_err(LogError::io("write the last group of", storage.path(&name)))?;
        tail.file.sync().map_err(LogError::io("sync", storage.path(&name)))?;
        storage.sync_dir().map_err(LogError::io("sync the directory of", storage.path(&name)))?;
    }
    let removable = scanned.index.take_removable();
    scanned.obsolete = leftovers.into_iter().chain(removable).collect();
    // The writer thread repeats and reports a failed removal.
    drop(remove_segments(storage, &mut scanned.obsolete));
    Ok(scanned)
}

/// Deletes obsolete segments, and leaves those in the list that remain after an error.
pub(super) fn remove_segments(storage: &dyn Storage, segments: &mut Vec<u64>) -> Result<(), LogError> {
    while let Some(name) = segments.first().copied().map(segment_name) {
        ignore_missing(storage.remove(&name)).map_err(LogError::io("remove", storage.path(&name)))?;
        segments.remove(0);
    }
    Ok(())
}

/// Returns left-over segments, and the segments of the log in order. The log deletes its oldest segments first, but a
/// power failure may restore any of them, so those before a gap are left over.
fn list_segments(storage: &dyn Storage) -> Result<(Vec<u64>, Vec<u64>), LogError> {
    let names = storage.list().map_err(LogError::io("list", storage.path("")))?;
    let mut segments: Vec<u64> = names.iter().filter_map(|name| parse_name(name)).collect();
    segments.sort_unstable();
    let gap = segments.windows(2).rposition(|pair| pair[0] + 1 != pair[1]);
    let connected = segments.split_off(gap.map_or(0, |at| at + 1));
    Ok((segments, connected))
}

fn parse_name(name: &str) -> Option<u64> {
    let sequence = name.strip_suffix(EXTENSION)?.parse().ok()?;
    (sequence >= FIRST && segment_name(sequence) == name).then_some(sequence)
}

struct Scan<'a> {
    storage: &'a dyn Storage,
    scanned: ScannedLog,
    /// The current segment. All segments share the buffer.
    bytes: Vec<u8>,
}

impl Scan<'_> {
    fn segment(&mut self, segment: u64, oldest: bool, newest: bool) -> Result<(), LogError> {
        let name = segment_name(segment);
        let io = |action| LogError::io(action, self.storage.path(&name));
        let file = self.storage.open(&name).map_err(io("open"))?;
        let len = file.len().map_err(io("measure"))?;
        let size = usize::try_from(len).map_err(|_| {
            io("read")(io::Error::new(io::ErrorKind::FileTooLarge, "the segment does not fit in memory"))
        })?;
        let mut bytes = std::mem::take(&mut self.bytes);
        bytes.resize(size, 0);
        file.read_at(&mut bytes, 0).map_err(io("read"))?;
        let contents = Contents { segment, bytes: &bytes, oldest, newest };

        let Some((last_write, end)) = self.replay(&contents, &file)? else {
            // Nothing in this segment was acknowledged, so the log continues after the previous one.
            info!(file = %self.storage.path(&name).display(), "removing a segment whose creation was interrupted");
            self.storage.remove(&name).map_err(io("remove"))?;
            self.storage.sync_dir().map_err(io("sync the directory of"))?;
            return Ok(());
        };
        let mut allocated = len;
        if bytes[end..].iter().any(|&byte| byte != 0) {
            info!(
                file = %self.storage.path(&name).display(),
                offset = end,
                "truncating a torn write that was never acknowledged"
            );
            // Later groups go here, and no part of the torn write may remain after them.
            allocated = end as u64;
            file.set_len(allocated).map_err(io("cut"))?;
            file.sync().map_err(io("sync"))?;
        }
        self.bytes = bytes;
        let (last_write, position) = (last_write as u64, end as u64);
        self.scanned.tail = Some(Tail { segment, file, last_write, position, allocated });
        Ok(())
    }

    /// Replays the groups of a segment. Returns the start of the last write and the end of the last group; `None` if
    /// the first group is torn.
    fn replay(&mut self, contents: &Contents<'_>, file: &Arc<dyn LogFile>) -> Result<Option<(usize, usize)>, LogError> {
        match format::check_prologue(contents.segment, contents.bytes) {
            Ok(()) => {}
            Err(FormatError::Malformed(what)) => return self.torn_start(contents, what),
            Err(error) => return Err(self.error(contents, 0, error)),
        }
        let Some(first) = contents.group_at(format::PROLOGUE_BYTES) else {
            return self.torn_start(contents, "the first group is not intact".to_owned());
        };
        if contents.oldest {
            self.scanned.last_group = first.number.wrapping_sub(1);
        } else if first.number != self.scanned.last_group + 1 {
            return Err(self.lost_end(&first));
        }
        self.scanned.index.add_segment(contents.segment, Arc::clone(file));
        let (mut last_write, mut end) = (0, format::PROLOGUE_BYTES);
        while let Some(group) = contents.group_at(end) {
            self.group(contents, &group, end)?;
            // The first group was written together with the prologue.
            last_write = if end == format::PROLOGUE_BYTES { 0 } else { end };
            end = group.end();
        }
        self.check_end(contents, end)?;
        if let Some(segment) = self.scanned.index.newest_mut() {
            segment.bytes = end as u64;
        }
        Ok(Some((last_write, end)))
    }

    fn group(&mut self, contents: &Contents<'_>, group: &RecordGroup<'_>, at: usize) -> Result<(), LogError> {
        let expected = self.scanned.last_group + 1;
        if group.number != expected {
            let what = format!("found group {} instead of group {expected}", group.number);
            return Err(self.corrupt(contents, at, what));
        }
        let starts_segment = at == format::PROLOGUE_BYTES;
        let mut first = true;
        group.records(|offset, record| {
            let record = record.map_err(|error| self.error(contents, offset, error))?;
            let begins = matches!(record, Record::Mark(Mark::Begin(_)));
            if begins != (starts_segment && first) {
                return Err(self.corrupt(
                    contents,
                    offset,
                    "a segment must contain exactly one summary, as its first record".into(),
                ));
            }
            first = false;
            self.record(contents, offset, &record)
        })?;
        self.scanned.last_group = group.number;
        Ok(())
    }

    fn record(&mut self, contents: &Contents<'_>, offset: usize, record: &Record) -> Result<(), LogError> {
        if let Record::Mark(Mark::Begin(summary)) = record
            && !contents.oldest
            && summary != self.scanned.index.summary()
        {
            let what = "the segment does not continue the previous one".to_owned();
            return Err(self.corrupt(contents, offset, what));
        }
        self.scanned.index.apply(record).map_err(|gap| {
            let what = format!("found entry {} instead of entry {}", gap.found, gap.expected);
            self.corrupt(contents, offset, what)
        })
    }

    /// Accepts zeros or a torn write after the last intact group, and rejects corruption.
    fn check_end(&self, contents: &Contents<'_>, end: usize) -> Result<(), LogError> {
        if contents.bytes[end..].iter().all(|&byte| byte == 0) {
            return Ok(());
        }
        if !contents.newest {
            let what = "a group is not intact, and a later segment shows that it had been synced".to_owned();
            return Err(self.corrupt(contents, end, what));
        }
        match contents.later_group(end, self.scanned.last_group + 1) {
            None => Ok(()),
            Some(later) => {
                let what = format!("a group is not intact, and one at byte {later} shows that it had been synced");
                Err(self.corrupt(contents, end, what))
            }
        }
    }

    /// Decides about a segment whose first group is not intact: its creation was interrupted, or the segment is
    /// corrupt.
    fn torn_start(&self, contents: &Contents<'_>, what: String) -> Result<Option<(usize, usize)>, LogError> {
        // The log deletes a segment only after the sync of a later one. So if the creation of this segment was
        // interrupted, the previous one still exists.
        let expected = !contents.oldest || contents.segment == FIRST;
        let later = contents.later_group(0, self.scanned.last_group + 1);
        if contents.newest && expected && later.is_none() {
            return Ok(None);
        }
        Err(self.corrupt(contents, 0, what))
    }

    /// The previous segment ends too early.
    fn lost_end(&self, first: &RecordGroup<'_>) -> LogError {
        let (segment, offset) = self.scanned.tail.as_ref().map_or((FIRST, 0), |tail| (tail.segment, tail.position));
        let last = self.scanned.last_group;
        let what = format!("this segment ends with group {last}, but the next one starts with group {}", first.number);
        LogError::Corrupt { file: self.storage.path(&segment_name(segment)), offset, what }
    }

    fn error(&self, contents: &Contents<'_>, offset: usize, error: FormatError) -> LogError {
        match error {
            FormatError::Malformed(what) => self.corrupt(contents, offset, what),
            FormatError::UnknownVersion(found) => LogError::UnknownVersion {
                file: self.storage.path(&segment_name(contents.segment)),
                offset: offset as u64,
                found,
            },
        }
    }

    fn corrupt(&self, contents: &Contents<'_>, offset: usize, what: String) -> LogError {
        let file = self.storage.path(&segment_name(contents.segment));
        LogError::Corrupt { file, offset: offset as u64, what }
    }
}

/// A segment read into memory.
struct Contents<'a> {
    segment: u64,
    bytes: &'a [u8],
    oldest: bool,
    newest: bool,
}

impl<'a> Contents<'a> {
    fn group_at(&self, offset: usize) -> Option<RecordGroup<'a>> {
        format::group_at(self.segment, self.bytes, offset)
    }

    fn later_group(&self, offset: usize, number: u64) -> Option<usize> {
        format::later_group(self.segment, self.bytes, offset, number)
    }
}
