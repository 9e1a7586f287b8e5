//! Tests of encodings and line endings, also at the boundaries of chunks.
#![allow(clippy::unwrap_used)]

use super::*;

/// Returns one byte at a time, as a slow pipe may.
pub(crate) struct Slow<'a>(pub &'a [u8]);

impl Read for Slow<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.by_ref().take(1).read(buffer)
    }
}

fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(bytes).collect()
}

fn encodings(text: &str) -> [Vec<u8>; 4] {
    let marked = format!("\u{feff}{text}");
    [text.into(), utf16(&marked, u16::to_le_bytes), utf16(&marked, u16::to_be_bytes), marked.into()]
}

#[test]
fn all_encodings_and_line_endings_give_the_same_text() {
    let text = "name: é\u{1f600}\n\n\0last\u{feff}\u{fffd}\n";
    for ending in ["\n", "\r\n", "\r"] {
        let saved = text.replace('\n', ending);
        for bytes in encodings(&saved) {
            assert_eq!(read_to_string(bytes.as_slice(), 100).unwrap(), text, "{bytes:?}");
            assert_eq!(io::read_to_string(Decoder::new(Slow(&bytes))).unwrap(), saved);
        }
    }
    assert!(encodings("").iter().all(|bytes| read_to_string(bytes.as_slice(), 0).unwrap().is_empty()));
}

#[test]
fn text_that_grows_when_it_is_decoded_is_read_whole() {
    let text = "№\u{1f600}№№\n".repeat(CHUNK_BYTES / 4);
    assert!(encodings(&text).iter().all(|bytes| read_to_string(bytes.as_slice(), usize::MAX).unwrap() == text));
}

#[test]
fn other_encodings_are_rejected_with_the_line() {
    for (bytes, line) in [
        (&b"a;\r\nb;\rM\xfcller"[..], 3),
        (b"\xef\xbb\xbfa\n\xfc", 2),
        (b"a\n\xc3", 2),
        (b"\xff\xfeS\0\n\0E", 2),
        (b"\xff\xfeS\0\x00\xd8", 1),
        (b"\xff\xfe\x00\xdcS\0", 1),
        (b"\xff\xfe\0\0a\0\0\0", 1),
        (b"\0\0\xfe\xff\0\0\0a", 1),
        (&utf16("№,name\n", u16::to_le_bytes), 1),
        (&utf16("name\n", u16::to_be_bytes), 1),
        (&utf16("\r\nname\r\n", u16::to_le_bytes), 2),
    ] {
        for read in [read_to_string(bytes, 100), read_to_string(Slow(bytes), 100)] {
            let error = read.unwrap_err();
            assert_eq!(error.kind(), ErrorKind::InvalidData);
            let advice = "the input is not UTF-8, or UTF-16 with a byte-order mark; save it as UTF-8";
            assert_eq!(error.to_string(), format!("line {line}: {advice}"), "{bytes:?}");
        }
    }
    assert_eq!(read_to_string(io::repeat(b'a'), 10).unwrap_err().kind(), ErrorKind::FileTooLarge);
}
