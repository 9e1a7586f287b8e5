//! Decodes input to UTF-8. Handles byte-order marks and UTF-16.

use std::io::{self, Read};

/// Bytes that are read at once.
const PART_BYTES: usize = 1 << 20;

/// A text that is read in parts.
#[derive(Debug)]
pub(super) struct Input<R> {
    source: R,
    encoding: Encoding,
    /// The first bytes of a UTF-16 character whose other bytes are not read yet.
    rest: Vec<u8>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Encoding {
    /// Nothing was read yet.
    Unknown,
    Utf8,
    /// Windows writes little-endian files.
    Utf16 {
        big_endian: bool,
    },
}

impl<R: Read> Input<R> {
    pub fn new(source: R) -> Self {
        Input { source, encoding: Encoding::Unknown, rest: Vec::new() }
    }

    /// The next bytes of the text without its byte-order mark; an empty vector at the end. Only UTF-16 is checked.
    pub fn read(&mut self) -> io::Result<Vec<u8>> {
        let mut part = std::mem::take(&mut self.rest);
        let is_end = self.source.by_ref().take(PART_BYTES as u64).read_to_end(&mut part)? < PART_BYTES;
        if self.encoding == Encoding::Unknown {
            let (encoding, mark) = match part.as_slice() {
                [0xff, 0xfe, ..] => (Encoding::Utf16 { big_endian: false }, 2),
                [0xfe, 0xff, ..] => (Encoding::Utf16 { big_endian: true }, 2),
                [0xef, 0xbb, 0xbf, ..] => (Encoding::Utf8, 3),
                _ => (Encoding::Utf8, 0),
            };
            self.encoding = encoding;
            part.drain(..mark);
        }
        let Encoding::Utf16 { big_endian } = self.encoding else { return Ok(part) };
        let text = self.decode(&part, big_endian)?;
        if is_end && !self.rest.is_empty() {
            return Err(not_utf16());
        }
        Ok(text.into_bytes())
    }

    /// Decodes all complete characters, and keeps the other bytes in `rest`.
    fn decode(&mut self, bytes: &[u8], big_endian: bool) -> io::Result<String> {
        let unit = |pair: &[u8]| {
            let pair = [pair[0], pair[1]];
            if big_endian { u16::from_be_bytes(pair) } else { u16::from_le_bytes(pair) }
        };
        let mut units: Vec<u16> = bytes.chunks_exact(2).map(unit).collect();
        // A surrogate whose second half is not read yet.
        units.pop_if(|last| (0xd800..0xdc00).contains(last));
        self.rest = bytes[units.len() * 2..].to_vec();
        char::decode_utf16(units).collect::<Result<_, _>>().map_err(|_| not_utf16())
    }
}

fn not_utf16() -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        "the input starts as UTF-16 but contains invalid bytes; save it as UTF-8",
    )
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    /// Gives a few bytes at a time, as a slow pipe does.
    struct Slow<'a>(&'a [u8]);

    impl Read for Slow<'_> {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            let length = buffer.len().min(3);
            self.0.read(&mut buffer[..length])
        }
    }

    fn all(bytes: &[u8]) -> io::Result<String> {
        let mut input = Input::new(Slow(bytes));
        let mut text = Vec::new();
        loop {
            let part = input.read()?;
            if part.is_empty() {
                return Ok(String::from_utf8(text).unwrap());
            }
            text.extend(part);
        }
    }

    #[test]
    fn utf_16_is_decoded_across_parts() {
        // Longer than a part, with characters of four bytes at odd places.
        let text = format!("SELECT 'é\u{1f600}x{}';\r\n", "\u{1f600}".repeat(PART_BYTES / 3));
        let marked = format!("\u{feff}{text}");
        assert_eq!(all(&marked.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>()).unwrap(), text);
        assert_eq!(all(&marked.encode_utf16().flat_map(u16::to_be_bytes).collect::<Vec<_>>()).unwrap(), text);
        assert_eq!(all(marked.as_bytes()).unwrap(), text);
        assert_eq!(all(text.as_bytes()).unwrap(), text);
        assert_eq!(all(b"").unwrap(), "");
    }

    #[test]
    fn invalid_utf_16_is_refused() {
        for bytes in [&b"\xff\xfeS\0E"[..], b"\xff\xfe\x00\xd8", b"\xff\xfe\x00\xdcS\0"] {
            assert_eq!(all(bytes).unwrap_err().kind(), io::ErrorKind::InvalidData, "{bytes:?}");
        }
    }
}
