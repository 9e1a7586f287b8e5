//! Tests of encodings and line endings, also at the boundaries of chunks.
#![allow(clippy::unwrap_used)]

use super::*;

/// Returns a few bytes at a time, as a slow pipe does.
struct Slow<'a>(&'a [u8]);

impl Read for Slow<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = buffer.len().min(333);
        self.0.read(&mut buffer[..length])
    }
}

fn encodings(text: &str) -> Vec<Vec<u8>> {
    let forms = |text: String| {
        let utf16 = |bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect::<Vec<u8>>();
        [text.clone().into_bytes(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)]
    };
    [text.to_owned(), format!("\u{feff}{text}")].into_iter().flat_map(forms).collect()
}

fn sql(script: &str) -> String {
    io::read_to_string(Reader::sql(script.as_bytes())).unwrap()
}

#[test]
fn all_encodings_and_line_endings_give_the_same_text() {
    let text = "name: é\u{1f600}\n\nlast\u{feff}\n";
    for ending in ["\n", "\r\n", "\r"] {
        let saved = text.replace('\n', ending);
        for bytes in encodings(&saved) {
            assert_eq!(read_to_string(bytes.as_slice(), 100).unwrap(), text, "{bytes:?}");
            assert_eq!(io::read_to_string(Reader::keeping_line_endings(bytes.as_slice())).unwrap(), saved);
        }
    }
    assert!(encodings("").iter().all(|bytes| read_to_string(bytes.as_slice(), 0).unwrap().is_empty()));
}

#[test]
fn characters_and_line_endings_can_span_chunks() {
    for padding in (1..8).flat_map(|before| [CHUNK_BYTES - before, CHUNK_BYTES / 2 - before]) {
        let text = format!("{}\u{1f600}\n\nz", "a".repeat(padding));
        for bytes in &encodings(&text.replace('\n', "\r\n"))[..2] {
            assert!(read_to_string(Slow(bytes), usize::MAX).unwrap() == text, "{padding}");
        }
    }
}

#[test]
fn other_encodings_are_rejected_with_the_line() {
    for (bytes, expected) in [
        (&b"a;\r\nb;\rM\xfcller"[..], "line 3: the input is not UTF-8"),
        (b"a\n\xc3", "line 2: the input is not UTF-8"),
        (b"\xff\xfeS\0\n\0E", "line 2: the input starts as UTF-16"),
        (b"\xff\xfeS\0\x00\xd8", "line 1: the input starts as UTF-16"),
        (b"\xff\xfe\x00\xdcS\0", "line 1: the input starts as UTF-16"),
        (b"\xff\xfe\0\0a\0\0\0", "the input is UTF-32"),
    ] {
        for reader in [Reader::new(bytes), Reader::sql(bytes), Reader::keeping_line_endings(bytes)] {
            let error = io::read_to_string(reader).unwrap_err();
            assert!(error.kind() == ErrorKind::InvalidData && error.to_string().starts_with(expected), "{error}");
        }
    }
    assert_eq!(read_to_string(io::repeat(b'a'), 10).unwrap_err().kind(), ErrorKind::FileTooLarge);
}

#[test]
fn a_cr_ends_a_line_of_sql_except_in_quotes() {
    assert_eq!(
        sql("-- it's\rSELECT 'a\rb\nc''\r', -- \"\r[d\r];\rSELECT 2;\r"),
        "-- it's\nSELECT 'a\rb\nc''\r', -- \"\n[d\r];\nSELECT 2;\n"
    );
    assert_eq!(sql("SELECT 1;\n-- appended\rSELECT 2;"), "SELECT 1;\n-- appended\nSELECT 2;");
    for unchanged in ["SELECT 'a\r\nb',\r\n2;\r\n", "BEGIN;\nCREATE TABLE t (a -- \r); DROP TABLE u; --\n);\n"] {
        assert_eq!(sql(unchanged), unchanged);
    }
}
