//! Reads text files as editors and shells save them: UTF-8, or UTF-16 with a byte-order mark, and with LF, CRLF or CR
//! line endings. The daemon and `microctl` read configuration, PEM, tokens, SQL and CSV through this module.
//!
//! ```
//! use microcluster_client::text;
//!
//! let saved = "\u{feff}name: c1\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>();
//! assert_eq!(text::read_to_string(saved.as_slice(), 1024)?, "name: c1\n");
//! # Ok::<(), std::io::Error>(())
//! ```

use std::fmt;
use std::fs::File;
use std::io::{self, BufRead, BufReader, ErrorKind, Read};
use std::path::Path;

use encoding_rs::{DecoderResult, UTF_8};

const CHUNK_BYTES: usize = 64 << 10;
pub(crate) const FILE_BYTES_MAX: usize = 16 << 20;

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
    Decoder::new(source).take((bytes_max as u64).saturating_add(1)).read_to_end(&mut bytes)?;
    if bytes.len() > bytes_max {
        return Err(io::Error::new(ErrorKind::FileTooLarge, format!("the input is larger than {bytes_max} bytes")));
    }
    Ok(String::from_utf8(bytes).map_err(io::Error::other)?.replace("\r\n", "\n").replace('\r', "\n"))
}

/// Decodes a stream of any length to valid UTF-8 without a byte-order mark, and keeps its line endings.
///
/// At the first invalid byte, reading fails with [`ErrorKind::InvalidData`] and a message that names the line. So does
/// a NUL in the first line that is not empty, because UTF-16 without a byte-order mark can also be valid UTF-8.
pub struct Decoder<R> {
    source: BufReader<R>,
    decoder: encoding_rs::Decoder,
    text: String,
    /// How many bytes of `text` the caller has read.
    consumed: usize,
    after_text: Next,
    /// The line on which `text` ends, and its last byte.
    line: usize,
    last_byte: u8,
    is_past_first_line: bool,
}

#[derive(Clone, Copy)]
enum Next {
    Chunk,
    End,
    InvalidByte,
}

impl<R: Read> Decoder<R> {
    /// Reads nothing yet.
    pub fn new(source: R) -> Self {
        Decoder {
            source: BufReader::with_capacity(CHUNK_BYTES, source),
            decoder: UTF_8.new_decoder(),
            text: String::with_capacity(CHUNK_BYTES),
            consumed: 0,
            after_text: Next::Chunk,
            line: 1,
            last_byte: b'\n',
            is_past_first_line: false,
        }
    }

    fn decode_chunk(&mut self) -> io::Result<()> {
        let bytes = self.source.fill_buf()?;
        let is_last = bytes.is_empty();
        self.text.clear();
        self.consumed = 0;
        let (result, length) = self.decoder.decode_to_string_without_replacement(bytes, &mut self.text, is_last);
        self.source.consume(length);
        self.after_text = match result {
            DecoderResult::Malformed(..) => Next::InvalidByte,
            DecoderResult::InputEmpty if is_last => Next::End,
            DecoderResult::InputEmpty | DecoderResult::OutputFull => Next::Chunk,
        };
        if let Some(nul) = self.count_lines() {
            self.text.truncate(nul);
            self.after_text = Next::InvalidByte;
        }
        Ok(())
    }

    /// Stops at a NUL in the first line, and returns its position in `text`.
    fn count_lines(&mut self) -> Option<usize> {
        for (position, byte) in self.text.bytes().enumerate() {
            match (self.last_byte, byte) {
                (_, 0) if !self.is_past_first_line => return Some(position),
                (b'\r', b'\n') => {}
                (b'\r' | b'\n', b'\r' | b'\n') => self.line += 1,
                (_, b'\r' | b'\n') => (self.line, self.is_past_first_line) = (self.line + 1, true),
                _ => {}
            }
            self.last_byte = byte;
        }
        None
    }
}

impl<R: Read> BufRead for Decoder<R> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        const INVALID: &str = "the input is not UTF-8, or UTF-16 with a byte-order mark; save it as UTF-8";
        while self.consumed == self.text.len() {
            match self.after_text {
                Next::Chunk => self.decode_chunk()?,
                Next::End => break,
                Next::InvalidByte => {
                    return Err(io::Error::new(ErrorKind::InvalidData, format!("line {}: {INVALID}", self.line)));
                }
            }
        }
        Ok(&self.text.as_bytes()[self.consumed..])
    }

    fn consume(&mut self, amount: usize) {
        self.consumed = self.text.len().min(self.consumed + amount);
    }
}

impl<R: Read> Read for Decoder<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.fill_buf()?.read(buffer)?;
        self.consume(length);
        Ok(length)
    }
}

/// Omits the text, which may be a key.
impl<R> fmt::Debug for Decoder<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Decoder").field("line", &self.line).finish_non_exhaustive()
    }
}

#[cfg(test)]
pub(crate) mod tests;
