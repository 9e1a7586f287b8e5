//! Encodes a chunk of consecutive log entries, each prefixed with its length as a little-endian `u32`.

use bytes::Bytes;
use openraft::EntryPayload;

use super::codec::{CodecError, decode_entry, encode_entry};
use super::raft_types::Entry;
use super::request::Batch;

const LENGTH_BYTES: usize = 4;

pub(crate) fn encode(entries: &[Entry]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for entry in entries {
        let start = bytes.len() + LENGTH_BYTES;
        bytes.resize(start, 0);
        encode_entry(entry, &mut bytes);
        // The log rejects entries that are nearly as long.
        let length = u32::try_from(bytes.len() - start).unwrap_or(u32::MAX);
        bytes[start - LENGTH_BYTES..start].copy_from_slice(&length.to_le_bytes());
    }
    bytes
}

pub(crate) fn decode(mut bytes: Bytes) -> Result<Vec<Entry>, CodecError> {
    let mut entries = Vec::new();
    while !bytes.is_empty() {
        let short = CodecError::Short { found: bytes.len() };
        let length = bytes.first_chunk().map(|length| u32::from_le_bytes(*length) as usize);
        let length = length.filter(|length| *length <= bytes.len() - LENGTH_BYTES).ok_or(short)?;
        entries.push(decode_entry(bytes.split_to(LENGTH_BYTES + length).slice(LENGTH_BYTES..))?);
    }
    Ok(entries)
}

/// The time of the latest request in an entry, in milliseconds since 1970. The entry was committed after that.
pub(crate) fn time_ms(entry: &Entry) -> Option<i64> {
    let EntryPayload::Normal(command) = &entry.payload else { return None };
    Batch::decode(command).ok()?.requests.iter().map(|request| request.time_ms).max()
}
