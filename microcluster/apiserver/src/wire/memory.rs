//! Reserves memory for objects before they are parsed, because a tree can need a hundred times the size of its text.

use microcluster::MemoryReservation;

use crate::wire::api_error::Result;

/// How many trees of an object a write has at a time: the old one, the new one, and its managed fields.
const TREES: usize = 3;
/// The memory for a smaller object is not worth a scan of its text.
const LARGE_BYTES: usize = 16 << 10;
/// A field that may be the only one of its map.
const FIELD_BYTES: usize = 700;
const ELEMENT_BYTES: usize = 128;
/// Without a comma, a closing bracket or a line break, YAML can only nest further, and the parser limits that.
const NESTING_BYTES_MAX: usize = 256 * 2 * FIELD_BYTES;
/// What the aliases of a YAML document can add, up to the parser's limit on them.
const ALIASES_BYTES: usize = 16 << 20;

/// Reserves memory for a write with this body in JSON or YAML.
pub(crate) fn reserve_for_body(media_type: &str, body: &[u8]) -> Result<()> {
    let tree = if media_type.ends_with("yaml") { yaml_size(body) } else { MemoryReservation::json_size(body) };
    Ok(MemoryReservation::working_memory(tree.saturating_mul(TREES))?)
}

/// Reserves memory for a write with the given number of protobuf fields, about half of which begin a map, and with
/// embedded JSON.
pub(crate) fn reserve_for_fields(count: usize, json_bytes: usize) -> microcluster::Result<()> {
    MemoryReservation::working_memory((count * FIELD_BYTES / 2 + json_bytes).saturating_mul(TREES))
}

/// Reserves memory for parsing a stored object or a list of them.
pub(crate) fn reserve_for_json(text: &[u8]) -> Result<()> {
    if text.len() < LARGE_BYTES {
        return Ok(());
    }
    Ok(MemoryReservation::working_memory(2 * text.len() + MemoryReservation::json_size(text))?)
}

/// Only a parser can tell YAML's structure from its strings, so every character counts that could be structure.
fn yaml_size(text: &[u8]) -> usize {
    let size = |byte: &u8| match byte {
        b':' | b'{' | b'?' => FIELD_BYTES,
        b',' | b'[' | b'-' => ELEMENT_BYTES,
        _ => 0,
    };
    let has =
        |sign| text.windows(3).any(|at| b" [{,".contains(&at[0]) && at[1] == sign && at[2].is_ascii_alphanumeric());
    let aliases = if has(b'&') && has(b'*') { ALIASES_BYTES } else { 0 };
    text.split_inclusive(|byte| b",]}\r\n".contains(byte))
        .map(|part| part.iter().map(size).fold(0, usize::saturating_add).min(NESTING_BYTES_MAX))
        .fold(text.len() + aliases, usize::saturating_add)
}
