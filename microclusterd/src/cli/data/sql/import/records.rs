//! Parses CSV records. The `csv` crate does not report which fields were quoted, and accepts an unclosed quote.

use std::fs::File;
use std::io::{BufRead, Read, Seek};

use anyhow::bail;
use microcluster_client::text::Decoder;

use super::{Csv, Quotes};
use crate::cli::data::sql::export::is_blank;
use crate::cli::data::sql::script_chunks::REQUEST_BYTES_MAX;

/// The separators that are detected.
pub(super) const SEPARATORS: [u8; 4] = *b",;\t|";
/// The dialect is detected from this many bytes.
const START_BYTES: u64 = 64 << 10;

/// The syntax of a file.
#[derive(Debug, Clone, Copy)]
pub(super) struct Dialect {
    pub separator: u8,
    /// Quotes enclose fields.
    pub has_quotes: bool,
    /// Spaces after a separator are not part of the next field.
    pub is_padded: bool,
    /// The lines before the text, such as `sep=;` for Excel, and those before the records, with a title.
    preamble_lines: usize,
    skipped_lines: usize,
    /// The first line ends with LF alone.
    pub has_line_feeds: bool,
}

impl Dialect {
    /// Detects the dialect from the first line after the title that is not blank. `widths` are the expected field
    /// counts, if any.
    pub fn detect(file: &File, options: &Csv, widths: &[usize], title_lines: usize) -> anyhow::Result<Dialect> {
        let start = |skipped: usize, bytes: u64| {
            let mut start = Vec::new();
            after_lines(file, skipped)?.take(bytes).read_to_end(&mut start)?;
            anyhow::Ok(start)
        };
        let declared = match start(0, 6)?[..] {
            [b's' | b'S', b'e' | b'E', b'p' | b'P', b'=', byte, b'\r' | b'\n'] if is_separator(byte) => Some(byte),
            _ => None,
        };
        let preamble_lines = usize::from(declared.is_some()).max(options.skip_lines.unwrap_or(0));
        let (skipped_lines, has_quotes) = (preamble_lines + title_lines, options.quotes != Some(Quotes::Literal));
        let lines = start(skipped_lines, START_BYTES)?;
        let blanks = lines.iter().take_while(|byte| b" \r\n".contains(byte)).count();
        let (line, has_line_feeds) = outside_quotes(&lines[blanks..], has_quotes);
        let separator = match options.separator.or(declared) {
            Some(separator) => separator,
            None => detect_separator(&line, widths)?,
        };
        let mut fields = line.split(|byte| *byte == separator).skip(1).filter(|field| !field.is_empty()).peekable();
        let is_padded = fields.peek().is_some() && fields.all(|field| field.starts_with(b" "));
        Ok(Dialect { separator, has_quotes, is_padded, preamble_lines, skipped_lines, has_line_feeds })
    }

    pub fn without_quotes(self) -> Dialect {
        Dialect { has_quotes: false, ..self }
    }

    /// The same dialect, with the title lines as its first records.
    pub fn with_title(self) -> Dialect {
        Dialect { skipped_lines: self.preamble_lines, ..self }
    }
}

pub(super) fn is_separator(byte: u8) -> bool {
    byte.is_ascii_punctuation() && byte != b'"' || byte == b'\t'
}

/// The first record without the content of its quoted fields, and whether it ends without a CR.
fn outside_quotes(text: &[u8], has_quotes: bool) -> (Vec<u8>, bool) {
    let (mut outside, mut is_quoted) = (Vec::new(), false);
    for &byte in text {
        match byte {
            b'"' if has_quotes => {
                let before = outside.trim_ascii_end().last();
                let can_open = before.is_none_or(u8::is_ascii_punctuation) || outside.ends_with(b"\t");
                is_quoted = !is_quoted && can_open;
                outside.push(byte);
            }
            _ if is_quoted => {}
            b'\r' => return (outside, false),
            b'\n' => break,
            _ => outside.push(byte),
        }
    }
    (outside, true)
}

fn detect_separator(line: &[u8], widths: &[usize]) -> anyhow::Result<u8> {
    let fits = |separator: &u8| widths.contains(&line.split(|byte| byte == separator).count());
    if fits(&b',') {
        return Ok(b',');
    }
    let mut candidates: Vec<u8> = SEPARATORS.into_iter().filter(|separator| line.contains(separator)).collect();
    if candidates.iter().any(fits) {
        candidates.retain(fits);
    }
    if let [one, other, ..] = candidates[..] {
        let (one, other) = (char::from(one), char::from(other));
        bail!(
            "the first line contains both {one:?} and {other:?}, so the separator is ambiguous: choose one with \
             --separator, or pass --skip-lines if that line is a title"
        );
    }
    Ok(candidates.first().copied().unwrap_or(b','))
}

/// The text after its first lines.
fn after_lines(mut file: &File, count: usize) -> anyhow::Result<Decoder<File>> {
    file.rewind()?;
    let (mut text, mut left, mut previous) = (Decoder::new(file.try_clone()?), count, 0);
    while let Some(&byte) = text.fill_buf()?.first() {
        let completes_ending = (previous, byte) == (b'\r', b'\n');
        if left == 0 && !completes_ending {
            break;
        }
        left -= usize::from(b"\r\n".contains(&byte) && !completes_ending);
        previous = byte;
        text.consume(1);
    }
    Ok(text)
}

#[derive(Debug, Clone)]
pub(super) struct Cell {
    pub text: String,
    pub is_quoted: bool,
}

impl Cell {
    /// Whether the field has neither a value nor quotes.
    pub fn is_blank(&self) -> bool {
        !self.is_quoted && is_blank(&self.text)
    }
}

#[derive(Debug, Clone)]
pub(super) struct InputRecord {
    /// The line on which the record starts.
    pub line: usize,
    /// At least one; a blank line has one blank cell.
    pub cells: Vec<Cell>,
}

impl InputRecord {
    pub fn used_cells(&self) -> impl Iterator<Item = &Cell> {
        self.cells.iter().filter(|cell| !is_blank(&cell.text))
    }
}

/// Reads the records of a file.
pub(super) struct Records {
    text: Decoder<File>,
    dialect: Dialect,
    line: usize,
    /// The last byte of the previous line ending.
    line_ending: char,
    record_bytes: usize,
}

impl Records {
    pub fn open(file: &File, dialect: Dialect) -> anyhow::Result<Records> {
        let (text, line) = (after_lines(file, dialect.skipped_lines)?, dialect.skipped_lines.saturating_add(1));
        Ok(Records { text, dialect, line, line_ending: '\n', record_bytes: 0 })
    }

    /// The next record; `None` at the end of the file.
    pub fn next(&mut self) -> anyhow::Result<Option<InputRecord>> {
        if self.text.fill_buf()?.is_empty() {
            return Ok(None);
        }
        self.record_bytes = 0;
        let mut record = InputRecord { line: self.line, cells: vec![self.cell()?] };
        while self.skip(self.dialect.separator)? {
            record.cells.push(self.cell()?);
        }
        self.skip(b'\r')?;
        self.line_ending = if self.skip(b'\n')? { '\n' } else { '\r' };
        self.line += 1;
        Ok(Some(record))
    }

    /// The next record that is not blank.
    pub fn next_with_values(&mut self) -> anyhow::Result<Option<InputRecord>> {
        while let Some(record) = self.next()? {
            if !record.cells.iter().all(Cell::is_blank) {
                return Ok(Some(record));
            }
        }
        Ok(None)
    }

    /// Reads a field up to the next separator or line ending.
    fn cell(&mut self) -> anyhow::Result<Cell> {
        let (line, separator, mut bytes) = (self.line, self.dialect.separator, Vec::new());
        let is_end = |byte: u8| byte == separator || byte == b'\r' || byte == b'\n';
        while self.dialect.is_padded && self.skip(b' ')? {}
        if !self.dialect.has_quotes || !self.skip(b'"')? {
            self.read_until(is_end, &mut bytes)?;
            return Ok(Cell { text: String::from_utf8(bytes)?, is_quoted: false });
        }
        loop {
            self.read_until(|byte| byte == b'"', &mut bytes)?;
            if !self.skip(b'"')? {
                bail!("line {line}: a field starts with a quote that is never closed; {QUOTE_ADVICE}");
            }
            if !self.skip(b'"')? {
                break;
            }
            bytes.push(b'"');
        }
        let text = String::from_utf8(bytes)?;
        self.line += text.matches(self.line_ending).count();
        while self.skip(b' ')? {}
        if self.text.fill_buf()?.first().is_some_and(|byte| !is_end(*byte)) {
            bail!("line {line}: a quoted field has text after its closing quote on line {}; {QUOTE_ADVICE}", self.line);
        }
        Ok(Cell { text, is_quoted: true })
    }

    /// Consumes the next byte if it is `expected`.
    fn skip(&mut self, expected: u8) -> anyhow::Result<bool> {
        let is_next = self.text.fill_buf()?.first() == Some(&expected);
        self.text.consume(usize::from(is_next));
        self.record_bytes += usize::from(is_next);
        Ok(is_next)
    }

    fn read_until(&mut self, is_end: impl Fn(u8) -> bool, bytes: &mut Vec<u8>) -> anyhow::Result<()> {
        loop {
            let available = self.text.fill_buf()?;
            let length = available.iter().position(|byte| is_end(*byte)).unwrap_or(available.len());
            let is_complete = length < available.len() || available.is_empty();
            bytes.extend_from_slice(&available[..length]);
            self.text.consume(length);
            self.record_bytes += length;
            if self.record_bytes > REQUEST_BYTES_MAX {
                bail!(
                    "line {}: the row is longer than 16 MiB; add a missing quote, or pass `--quotes literal`. \
                     A blob of over 8 MiB cannot be imported; restore a dump or an SQLite file instead",
                    self.line
                );
            }
            if is_complete {
                return Ok(());
            }
        }
    }
}

const QUOTE_ADVICE: &str = "enclose the field in quotes and write each quote inside it twice, or pass \
    `--quotes literal` if quotes are text, or --skip-lines if the file starts with a title";
