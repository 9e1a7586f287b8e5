//! Reads text files as editors and shells save them: UTF-8 or UTF-16, with or without a byte-order mark, and with LF,
//! CRLF or CR line endings. The daemon and `microctl` read configuration, PEM, tokens, SQL and CSV through this module.
//!
//! ```
//! use microcluster_client::text;
//!
//! let saved = "\u{feff}name: c1\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>();
//! assert_eq!(text::read_to_string(saved.as_slice(), 1024)?, "name: c1\n");
//! # Ok::<(), std::io::Error>(())
//! ```

mod encoding;
mod line_endings;

use std::fmt;
use std::fs::File;
use std::io::{self, BufRead, ErrorKind, Read};
use std::path::Path;

use encoding::Encoding;
use line_endings::{LineEndings, Script};

const CHUNK_BYTES: usize = 64 << 10;
const FILE_BYTES_MAX: usize = 16 << 20;

/// Reads a text file of at most 16 MiB, with LF line endings.
///
/// # Errors
/// As [`read_to_string`].
pub fn read_file(path: impl AsRef<Path>) -> io::Result<String> {
    read_to_string(File::open(path)?, FILE_BYTES_MAX)
}

/// Reads all of `source` as text with LF line endings.
///
/// # Errors
/// Returns the source's errors, [`ErrorKind::InvalidData`] for an unsupported encoding, and
/// [`ErrorKind::FileTooLarge`] if the text exceeds `bytes_max`. The messages never quote the text.
pub fn read_to_string(source: impl Read, bytes_max: usize) -> io::Result<String> {
    let mut bytes = Vec::new();
    Reader::new(source).take((bytes_max as u64).saturating_add(1)).read_to_end(&mut bytes)?;
    if bytes.len() > bytes_max {
        return Err(io::Error::new(ErrorKind::FileTooLarge, format!("the input is larger than {bytes_max} bytes")));
    }
    String::from_utf8(bytes).map_err(io::Error::other)
}

/// Decodes a stream of any length to valid UTF-8 without a byte-order mark.
///
/// At the first invalid byte, reading fails with [`ErrorKind::InvalidData`] and a message that names the line.
pub struct Reader<R> {
    source: R,
    /// `None` before the first read.
    encoding: Option<Encoding>,
    line_endings: LineEndings,
    /// The start of a character whose remaining bytes are in the next chunk.
    undecoded: Vec<u8>,
    /// The last chunk ended with a CR, which is withheld because an LF may follow.
    has_pending_cr: bool,
    text: String,
    /// How many bytes of `text` the caller has read.
    consumed: usize,
    /// The line on which `text` ends.
    line: usize,
    after_text: Next,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Next {
    Chunk,
    End,
    InvalidByte(Encoding),
}

impl<R: Read> Reader<R> {
    /// Converts all line endings to LF. For YAML, JSON, PEM and similar formats.
    pub fn new(source: R) -> Self {
        Reader::with(source, LineEndings::Normalised)
    }

    /// For an SQL script. SQLite ends a `--` comment only at LF, so CR line endings become LF. Strings and quoted names
    /// do not change.
    pub fn sql(source: R) -> Self {
        Reader::with(source, LineEndings::Sql(Script::default()))
    }

    /// Keeps all line endings. For CSV, where only the parser knows which of them belong to a value.
    pub fn keeping_line_endings(source: R) -> Self {
        Reader::with(source, LineEndings::Kept)
    }

    fn with(source: R, line_endings: LineEndings) -> Self {
        Reader {
            source,
            encoding: None,
            line_endings,
            undecoded: Vec::new(),
            has_pending_cr: false,
            text: String::new(),
            consumed: 0,
            line: 1,
            after_text: Next::Chunk,
        }
    }

    fn decode_chunk(&mut self) -> io::Result<()> {
        let is_last = self.source.by_ref().take(CHUNK_BYTES as u64).read_to_end(&mut self.undecoded)? < CHUNK_BYTES;
        let is_first = self.encoding.is_none();
        let encoding = *self.encoding.get_or_insert_with(|| Encoding::detect(&self.undecoded));
        let mut text = String::from(if self.has_pending_cr { "\r" } else { "" });
        let is_valid = encoding.decode(&mut self.undecoded, &mut text);
        if !is_valid || is_last && !self.undecoded.is_empty() {
            self.after_text = Next::InvalidByte(encoding);
        } else if is_last {
            self.after_text = Next::End;
        }
        self.has_pending_cr = self.after_text == Next::Chunk && text.ends_with('\r');
        let text = &text[..text.len() - usize::from(self.has_pending_cr)];
        self.text = self.line_endings.convert(if is_first { text.trim_start_matches('\u{feff}') } else { text });
        self.line += self.line_endings.count(&self.text);
        self.consumed = 0;
        Ok(())
    }
}

impl<R: Read> BufRead for Reader<R> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        while self.consumed == self.text.len() {
            match self.after_text {
                Next::Chunk => self.decode_chunk()?,
                Next::End => break,
                Next::InvalidByte(encoding) => return Err(encoding.error(self.line)),
            }
        }
        Ok(&self.text.as_bytes()[self.consumed..])
    }

    fn consume(&mut self, amount: usize) {
        self.consumed = self.text.len().min(self.consumed + amount);
    }
}

impl<R: Read> Read for Reader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.fill_buf()?.read(buffer)?;
        self.consume(length);
        Ok(length)
    }
}

/// Omits the text, which may be a key.
impl<R> fmt::Debug for Reader<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reader").field("encoding", &self.encoding).field("line", &self.line).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
