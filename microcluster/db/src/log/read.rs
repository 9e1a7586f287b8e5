//! Reads log entries: locates them under the lock, then reads their segments without it.

use std::path::PathBuf;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};

use super::error::LogError;
use super::files::{LogFile, Storage};
use super::format::{self, FormatError, Position};
use super::index::Segment;
use super::startup_scan::segment_name;
use crate::entry::Entry;

/// The size limit of one read from a segment. A single entry may be larger.
const READ_BYTES: u64 = 1 << 20;

/// The entries that were found: first those in segments, then those in memory.
#[derive(Default)]
pub(super) struct Located {
    stored: Vec<Stretch>,
    cached: Vec<Entry>,
}

impl Located {
    pub(super) fn needs_io(&self) -> bool {
        !self.stored.is_empty()
    }

    /// Reads all entries. Blocks if [`Located::needs_io`].
    pub(super) fn read(self) -> Result<Vec<Entry>, LogError> {
        let mut entries = Vec::new();
        for stretch in self.stored {
            stretch.read(&mut entries)?;
        }
        entries.extend(self.cached);
        Ok(entries)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.stored.is_empty() && self.cached.is_empty()
    }

    pub(super) fn push_cached(&mut self, entry: Entry) {
        self.cached.push(entry);
    }

    /// Adds an entry that is in a segment, and before all entries in memory.
    pub(super) fn push_stored(&mut self, index: u64, segment: &Segment, position: Position, storage: &dyn Storage) {
        if let Some(stretch) = self.stored.last_mut()
            && stretch.takes(segment.sequence, position)
        {
            stretch.entries.push((index, position));
            return;
        }
        self.stored.push(Stretch {
            path: storage.path(&segment_name(segment.sequence)),
            segment: segment.sequence,
            file: Arc::clone(&segment.file),
            start: position.offset.into(),
            entries: vec![(index, position)],
        });
    }
}

/// Entries of one segment for one read. Keeps the file open, because a purge may remove it.
struct Stretch {
    path: PathBuf,
    segment: u64,
    file: Arc<dyn LogFile>,
    start: u64,
    entries: Vec<(u64, Position)>,
}

impl Stretch {
    fn takes(&self, segment: u64, position: Position) -> bool {
        self.segment == segment && position.end() - self.start <= READ_BYTES
    }

    fn read(self, entries: &mut Vec<Entry>) -> Result<(), LogError> {
        let end = self.entries.last().map_or(self.start, |(_, position)| position.end());
        // The difference of two 32-bit offsets.
        let mut bytes = BytesMut::zeroed((end - self.start) as usize);
        self.file.read_at(&mut bytes, self.start).map_err(LogError::io("read", &self.path))?;
        let bytes = bytes.freeze();
        for &(index, position) in &self.entries {
            entries.push(self.decode(&bytes, index, position)?);
        }
        Ok(())
    }

    fn decode(&self, bytes: &Bytes, index: u64, position: Position) -> Result<Entry, LogError> {
        let offset = u64::from(position.offset);
        let at = (offset - self.start) as usize;
        let record = bytes.slice(at..at + position.len as usize);
        let corrupt = |what| LogError::Corrupt { file: self.path.clone(), offset, what };
        match format::decode_entry_record(self.segment, offset, record) {
            Ok(entry) if entry.log_id.index == index => Ok(entry),
            Ok(entry) => Err(corrupt(format!("found entry {} instead of entry {index}", entry.log_id.index))),
            Err(FormatError::Malformed(what)) => Err(corrupt(what)),
            Err(FormatError::UnknownVersion(found)) => {
                Err(LogError::UnknownVersion { file: self.path.clone(), offset, found })
            }
        }
    }
}

/// Fails unless the first `synced` bytes of a segment consist of intact groups.
pub(super) fn verify_segment(
    storage: &dyn Storage,
    segment: u64,
    file: &dyn LogFile,
    synced: u64,
) -> Result<(), LogError> {
    let path = storage.path(&segment_name(segment));
    let mut bytes = vec![0; file.len().map_err(LogError::io("measure", &path))?.min(synced) as usize];
    file.read_at(&mut bytes, 0).map_err(LogError::io("read", &path))?;
    let start = format::check_prologue(segment, &bytes).ok().map(|()| format::PROLOGUE_BYTES);
    let ends = std::iter::successors(start, |offset| Some(format::group_at(segment, &bytes, *offset)?.end()));
    match ends.last().unwrap_or(0) as u64 {
        end if end == synced => Ok(()),
        offset => Err(LogError::Corrupt { file: path, offset, what: "a synced group is not intact".to_owned() }),
    }
}
