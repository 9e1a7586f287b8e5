//! Estimates how much memory a JSON text needs once it is parsed, without parsing it.

/// An element in a vector that may be half empty, or a field in a struct.
const VALUE_BYTES: usize = 64;
/// In a tree: the key of a field, and its part of a node of the map.
const KEY_BYTES: usize = 64;
/// In a tree: the first node of a map, which has space for eleven fields.
const MAP_BYTES: usize = 640;
/// In a tree: the smallest vector of values.
const LIST_BYTES: usize = 128;
/// `serde_json` rejects a text that is nested more deeply.
const DEPTH_MAX: usize = 128;

/// Reads a text in chunks.
#[derive(Debug)]
pub(crate) struct JsonScan {
    is_tree: bool,
    is_in_string: bool,
    is_escaped: bool,
    depth: usize,
}

impl JsonScan {
    /// For a text that may become a tree of `serde_json::Value`s.
    pub fn of_tree() -> JsonScan {
        JsonScan { is_tree: true, ..JsonScan::of_structs() }
    }

    /// For a text whose objects all become structs.
    pub fn of_structs() -> JsonScan {
        JsonScan { is_tree: false, is_in_string: false, is_escaped: false, depth: 0 }
    }

    /// How many bytes the values in the next chunk need in addition to their text.
    pub fn overhead(&mut self, chunk: &[u8]) -> usize {
        let (mut bytes, mut rest) = (0_usize, chunk);
        loop {
            if self.is_in_string && !self.is_escaped {
                rest = &rest[memchr::memchr2(b'"', b'\\', rest).unwrap_or(rest.len())..];
            }
            let Some(byte) = rest.split_off_first() else { return bytes };
            if self.is_in_string {
                self.is_in_string = self.is_escaped || *byte != b'"';
                self.is_escaped = !self.is_escaped && *byte == b'\\';
                continue;
            }
            self.is_in_string = *byte == b'"';
            match byte {
                b'{' | b'[' => self.depth += 1,
                b'}' | b']' => self.depth = self.depth.saturating_sub(1),
                _ => {}
            }
            bytes = bytes.saturating_add(match (byte, self.is_tree) {
                _ if self.depth > DEPTH_MAX => 0,
                (b',', _) | (b'{' | b'[', false) => VALUE_BYTES,
                (b':', true) => KEY_BYTES,
                (b'{', true) => MAP_BYTES,
                (b'[', true) => LIST_BYTES,
                _ => 0,
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_structure_outside_of_strings_counts_wherever_a_chunk_ends() {
        let text = br#"{"a,\"{":["\\",0]}"#;
        for at in 0..text.len() {
            let mut scan = JsonScan::of_tree();
            let bytes = scan.overhead(&text[..at]) + scan.overhead(&text[at..]);
            assert_eq!(bytes, MAP_BYTES + KEY_BYTES + LIST_BYTES + VALUE_BYTES, "{at}");
        }
        assert_eq!(JsonScan::of_structs().overhead(text), 3 * VALUE_BYTES);
        assert_eq!(JsonScan::of_tree().overhead(&[b'['; 1000]), DEPTH_MAX * LIST_BYTES);
    }
}
