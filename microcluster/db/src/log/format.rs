//! Encodes and validates the prologue and the groups of a log segment. The parent module documents the format.

mod record;
#[cfg(test)]
mod tests;

pub(super) use record::{FormatError, Mark, Position, Record, Summary, decode_entry_record};

use crate::entry::Entry;
use record::{RECORD_HEADER_BYTES, decode_record};

/// The only version that this build writes and reads.
pub(super) const FORMAT_VERSION: u32 = 1;

/// The size of the start of a segment.
pub(super) const PROLOGUE_BYTES: usize = 24;

/// The size limit of an encoded entry, which protects the 32-bit lengths and offsets. The sequencer's limit is far
/// lower.
pub(super) const ENTRY_BYTES_MAX: usize = 256 << 20;

const PROLOGUE_MAGIC: &[u8; 8] = b"mc-raft\n";
const GROUP_MAGIC: [u8; 4] = [0xa7, b'G', b'r', b'p'];
const GROUP_HEADER_BYTES: usize = 24;
/// The encoder keeps at least this capacity between groups.
const CAPACITY_MIN: usize = 64 << 10;

/// Builds the bytes of a group. All groups share one buffer.
#[derive(Default)]
pub(super) struct GroupEncoder {
    bytes: Vec<u8>,
    segment: u64,
    /// The offset of `bytes` in the segment.
    offset: u64,
    /// The offset of the group's header in `bytes`.
    header: usize,
}

impl GroupEncoder {
    /// Starts a group at `offset` of a segment. At offset 0, the segment's prologue comes first.
    pub(super) fn start(&mut self, segment: u64, offset: u64) {
        // Frees the memory of a rare large group.
        let space = (2 * self.bytes.len()).max(CAPACITY_MIN);
        self.bytes.clear();
        self.bytes.shrink_to(space);
        self.segment = segment;
        self.offset = offset;
        if offset == 0 {
            encode_prologue(segment, &mut self.bytes);
        }
        self.header = self.bytes.len();
        self.bytes.resize(self.header + GROUP_HEADER_BYTES, 0);
    }

    pub(super) fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Adds an entry and returns its position.
    pub(super) fn entry(&mut self, entry: &Entry) -> Position {
        record::encode_entry_record(entry, self.segment, self.offset, &mut self.bytes)
    }

    /// Adds any other record.
    pub(super) fn mark(&mut self, mark: &Mark) {
        record::encode_mark_record(mark, self.segment, self.offset, &mut self.bytes);
    }

    /// Seals the group with its number. The bytes may be extended with zeros before they are written.
    pub(super) fn finish(&mut self, number: u64) -> &mut Vec<u8> {
        let body = &self.bytes[self.header + GROUP_HEADER_BYTES..];
        let header = GroupHeader {
            number,
            // `ENTRY_BYTES_MAX` and the bound of a group keep it far below 4 GiB.
            body_len: body.len() as u32,
            body_crc: crc32c::crc32c(body),
        };
        let header = header.encode(self.segment, self.offset + self.header as u64);
        self.bytes[self.header..][..GROUP_HEADER_BYTES].copy_from_slice(&header);
        &mut self.bytes
    }
}

/// Checks the start of a segment.
pub(super) fn check_prologue(segment: u64, file: &[u8]) -> Result<(), FormatError> {
    let Some(prologue) = file.first_chunk::<PROLOGUE_BYTES>() else {
        return Err("the segment is truncated within its prologue".into());
    };
    let (content, crc) = prologue.split_at(PROLOGUE_BYTES - 4);
    if &content[..8] != PROLOGUE_MAGIC || crc != crc32c::crc32c(content).to_le_bytes() {
        return Err("the segment does not start with a valid prologue".into());
    }
    let version = read_u32(content, 8);
    if version != FORMAT_VERSION {
        return Err(FormatError::UnknownVersion(version));
    }
    let stored = read_u64(content, 12);
    if stored != segment {
        return Err(FormatError::Malformed(format!("the file's prologue identifies it as segment {stored}")));
    }
    Ok(())
}

/// A group with valid checksums.
pub(super) struct RecordGroup<'a> {
    /// The number in the sequence of all groups.
    pub(super) number: u64,
    /// The offset of the first record in the segment.
    pub(super) body_offset: usize,
    body: &'a [u8],
}

/// Reads the group at `offset` of a segment; `None` if it is not intact.
pub(super) fn group_at(segment: u64, file: &[u8], offset: usize) -> Option<RecordGroup<'_>> {
    let header = GroupHeader::decode(segment, file, offset)?;
    let body_offset = offset + GROUP_HEADER_BYTES;
    let body = file.get(body_offset..)?.get(..header.body_len as usize)?;
    (crc32c::crc32c(body) == header.body_crc).then_some(RecordGroup { number: header.number, body_offset, body })
}

/// Finds the header of a group after `offset` with a number above `number`. Such a header proves that group `number`
/// had been written and synced in full.
pub(super) fn later_group(segment: u64, file: &[u8], offset: usize, number: u64) -> Option<usize> {
    let mut from = offset + 1;
    loop {
        from += file.get(from..)?.iter().position(|&byte| byte == GROUP_MAGIC[0])?;
        // The header has its own checksum, so a false match costs little.
        if GroupHeader::decode(segment, file, from).is_some_and(|header| header.number > number) {
            return Some(from);
        }
        from += 1;
    }
}

impl RecordGroup<'_> {
    /// The offset after the group in the segment.
    pub(super) fn end(&self) -> usize {
        self.body_offset + self.body.len()
    }

    /// Calls `each` with every record and its offset.
    pub(super) fn records<E>(
        &self,
        mut each: impl FnMut(usize, Result<Record, FormatError>) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut rest = self.body;
        while !rest.is_empty() {
            let offset = self.end() - rest.len();
            let len = match rest.first_chunk::<RECORD_HEADER_BYTES>() {
                Some(header) => RECORD_HEADER_BYTES + read_u32(header, 0) as usize,
                None => rest.len(),
            };
            let Some((record, after)) = rest.split_at_checked(len) else {
                return each(offset, Err("a record is longer than its group".into()));
            };
            // The group's checksum covers the record's content.
            each(offset, decode_record(offset, record))?;
            rest = after;
        }
        Ok(())
    }
}

/// What precedes the records of a group.
struct GroupHeader {
    number: u64,
    body_len: u32,
    body_crc: u32,
}

impl GroupHeader {
    fn encode(&self, segment: u64, offset: u64) -> [u8; GROUP_HEADER_BYTES] {
        let mut bytes = [0; GROUP_HEADER_BYTES];
        bytes[..4].copy_from_slice(&GROUP_MAGIC);
        bytes[4..8].copy_from_slice(&self.body_len.to_le_bytes());
        bytes[8..16].copy_from_slice(&self.number.to_le_bytes());
        bytes[16..20].copy_from_slice(&self.body_crc.to_le_bytes());
        let crc = crc_at(segment, offset, &bytes[..20]);
        bytes[20..].copy_from_slice(&crc.to_le_bytes());
        bytes
    }

    fn decode(segment: u64, file: &[u8], offset: usize) -> Option<Self> {
        let bytes = file.get(offset..)?.first_chunk::<GROUP_HEADER_BYTES>()?;
        let valid = bytes[..4] == GROUP_MAGIC && read_u32(bytes, 20) == crc_at(segment, offset as u64, &bytes[..20]);
        valid.then(|| Self { number: read_u64(bytes, 8), body_len: read_u32(bytes, 4), body_crc: read_u32(bytes, 16) })
    }
}

fn encode_prologue(segment: u64, out: &mut Vec<u8>) {
    let start = out.len();
    out.extend_from_slice(PROLOGUE_MAGIC);
    out.extend_from_slice(&FORMAT_VERSION.to_le_bytes());
    out.extend_from_slice(&segment.to_le_bytes());
    let crc = crc32c::crc32c(&out[start..]);
    out.extend_from_slice(&crc.to_le_bytes());
}

/// A checksum that is valid only at this offset of this segment, so that old bytes from another place do not match.
fn crc_at(segment: u64, offset: u64, content: &[u8]) -> u32 {
    let place = crc32c::crc32c_append(crc32c::crc32c(&segment.to_le_bytes()), &offset.to_le_bytes());
    crc32c::crc32c_append(place, content)
}

/// Panics if `bytes` are too short, so callers check the length first.
fn read_u32(bytes: &[u8], at: usize) -> u32 {
    let mut value = [0; 4];
    value.copy_from_slice(&bytes[at..at + 4]);
    u32::from_le_bytes(value)
}

/// As [`read_u32`].
fn read_u64(bytes: &[u8], at: usize) -> u64 {
    let mut value = [0; 8];
    value.copy_from_slice(&bytes[at..at + 8]);
    u64::from_le_bytes(value)
}
