//! Reads an SQL script from a file, and converts the line endings that SQLite does not recognise.

use std::fmt;
use std::io::{self, BufRead, Cursor, Read};

use super::Splitter;
use crate::text::Decoder;

/// Decodes an SQL script like [`Decoder`]. SQLite ends a `--` comment only at LF, so CR line endings become LF. Strings
/// and quoted names do not change.
pub struct ScriptReader<R> {
    text: Decoder<R>,
    line_endings: LineEndings,
    /// The CR at the end of the last chunk, which an LF may follow.
    withheld: Option<u8>,
    converted: Cursor<Vec<u8>>,
}

impl<R: Read> ScriptReader<R> {
    /// Reads nothing yet.
    pub fn new(source: R) -> Self {
        let text = Decoder::new(source);
        ScriptReader { text, line_endings: LineEndings::default(), withheld: None, converted: Cursor::default() }
    }
}

impl<R: Read> Read for ScriptReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut is_last = false;
        while !is_last && self.converted.fill_buf()?.is_empty() {
            let decoded = self.text.fill_buf()?;
            let (mut chunk, length) = ([self.withheld.as_slice(), decoded].concat(), decoded.len());
            self.text.consume(length);
            is_last = length == 0;
            self.withheld = chunk.pop_if(|byte| *byte == b'\r' && !is_last);
            self.converted = Cursor::new(self.line_endings.convert(&chunk));
        }
        self.converted.read(buffer)
    }
}

/// Omits the script, which may contain secrets.
impl<R> fmt::Debug for ScriptReader<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ScriptReader").field("text", &self.text).finish_non_exhaustive()
    }
}

#[derive(Default)]
struct LineEndings {
    splitter: Splitter,
    /// Whether a line has ended with LF or CRLF.
    uses_line_feeds: bool,
}

impl LineEndings {
    /// A chunk must not end within a CRLF.
    fn convert(&mut self, mut chunk: &[u8]) -> Vec<u8> {
        let mut converted = Vec::with_capacity(chunk.len());
        // Only the first LF outside quotes affects the conversion.
        while let Some(end) = chunk.iter().position(|byte| *byte == b'\r' || *byte == b'\n' && !self.uses_line_feeds) {
            let (line, rest) = chunk.split_at(end);
            let (ending, rest) = rest.split_at(if rest.starts_with(b"\r\n") { 2 } else { 1 });
            self.push(line, &mut converted);
            let ending = self.convert_ending(ending);
            self.push(ending, &mut converted);
            chunk = rest;
        }
        self.push(chunk, &mut converted);
        converted
    }

    fn convert_ending<'a>(&mut self, ending: &'a [u8]) -> &'a [u8] {
        if self.splitter.is_quoted() {
            return ending;
        }
        self.uses_line_feeds |= ending != b"\r";
        // A dump repeats the comments of stored definitions. A CR in one of them must not turn its rest into SQL.
        let is_in_statement = self.uses_line_feeds && self.splitter.open_statement().is_some();
        if ending != b"\r" || is_in_statement { ending } else { b"\n" }
    }

    fn push(&mut self, text: &[u8], converted: &mut Vec<u8>) {
        converted.extend_from_slice(text);
        let start = self.splitter.position();
        while self.splitter.read(&text[self.splitter.position() - start..]).is_some() {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::text::tests::Slow;

    #[test]
    fn a_cr_ends_a_line_of_sql_except_in_quotes() {
        let crlf = "SELECT 'a\r\nb',\r\n2;\r\n";
        let dump = "BEGIN;\nCREATE TABLE t (a -- \r); DROP TABLE u; --\n);\n";
        for (script, expected) in [
            (
                "-- it's\rSELECT 'a\rb\nc''\r', -- \"\r[d\r];\rSELECT 2;\r",
                "-- it's\nSELECT 'a\rb\nc''\r', -- \"\n[d\r];\nSELECT 2;\n",
            ),
            ("SELECT 1;\n-- appended\rSELECT 2;", "SELECT 1;\n-- appended\nSELECT 2;"),
            (crlf, crlf),
            (dump, dump),
        ] {
            assert_eq!(io::read_to_string(ScriptReader::new(script.as_bytes())).unwrap(), expected);
            assert_eq!(io::read_to_string(ScriptReader::new(Slow(script.as_bytes()))).unwrap(), expected);
        }
    }
}
