//! Splits a script that is too large for one transaction into chunks, each of which runs as a transaction.

use anyhow::bail;
use microcluster_client::sql::{Span, Splitter};

use super::classify::{Completeness, Setting, StatementClass, kind, reject_invalid};

/// A chunk with this many bytes ends at the end of its last line. Other clients can write between two chunks.
const CHUNK_BYTES: usize = 1 << 20;
/// The limit for a statement and for a chunk. A request has at most 16 MiB, including the JSON around its text.
pub(super) const REQUEST_BYTES_MAX: usize = (16 << 20) - 4096;

/// Takes a text in parts and returns its chunks. Its memory does not grow with the text.
#[derive(Debug)]
pub(super) struct Chunker {
    splitter: Splitter,
    /// The part of the text that is still needed. It begins with the byte `offset` of the text.
    text: Vec<u8>,
    offset: usize,
    is_ended: bool,
    chunk: Chunk,
    /// An earlier load has run the lines before this one.
    from_line: usize,
    /// The present settings that differ from the defaults.
    settings: Vec<Setting>,
    /// Statements that write the schema directly. They come last, because SQLite rejects writes to the tables behind a
    /// virtual table as soon as the virtual table exists.
    schema: Chunk,
    foreign_keys_were_off: bool,
    completeness: Completeness,
}

/// Statements that run as one transaction.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(super) struct Chunk {
    pub text: String,
    /// The lines on which the statements begin: in the chunk, and in the whole text.
    lines: Vec<(usize, usize)>,
    /// How many lines the chunk has.
    length: usize,
    /// The line on which the last statement ends, in the whole text.
    last: usize,
}

impl Chunker {
    /// At the beginning of a text. The chunks leave out the statements before `from_line`.
    pub fn new(from_line: usize) -> Self {
        Chunker {
            splitter: Splitter::new(),
            text: Vec::new(),
            offset: 0,
            is_ended: false,
            chunk: Chunk::default(),
            from_line,
            settings: Vec::new(),
            schema: Chunk::default(),
            foreign_keys_were_off: false,
            completeness: Completeness::default(),
        }
    }

    /// Takes the next bytes of the text.
    pub fn push(&mut self, bytes: &[u8]) {
        let needed = self.splitter.open_statement().map_or(self.splitter.position(), |(start, _)| start);
        self.text.drain(..needed - self.offset);
        self.offset = needed;
        self.text.extend_from_slice(bytes);
    }

    /// Marks the end of the text.
    pub fn end(&mut self) {
        self.is_ended = true;
    }

    /// Whether the text has switched foreign keys off, so that rows may refer to missing rows.
    pub fn foreign_keys_were_off(&self) -> bool {
        self.foreign_keys_were_off
    }

    /// The next chunk; `None` if that needs more text, and after the last chunk.
    pub fn next(&mut self) -> anyhow::Result<Option<Chunk>> {
        loop {
            let boundary = self.splitter.read(&self.text[self.splitter.position() - self.offset..]);
            let Some(span) = boundary.or_else(|| if self.is_ended { self.splitter.finish() } else { None }) else {
                break;
            };
            if let Some(chunk) = self.take(span, boundary.is_some())? {
                return Ok(Some(chunk));
            }
        }
        if let Some((start, line)) = self.splitter.open_statement()
            && self.splitter.position() - start > REQUEST_BYTES_MAX
        {
            bail!(
                "line {line}: the statement that starts here is longer than 16 MiB; is a quote or a semicolon missing? \
                 A dump with a blob of over 8 MiB needs `microctl restore`, which replaces all tables"
            );
        }
        if !self.is_ended {
            return Ok(None);
        }
        self.completeness.check()?;
        let last = [std::mem::take(&mut self.chunk), std::mem::take(&mut self.schema)];
        let mut last = last.into_iter().filter(|chunk| !chunk.text.is_empty());
        let next = last.next();
        self.schema = last.next().unwrap_or_default();
        Ok(next)
    }

    /// Adds a statement to the present chunk. If that chunk is already long enough, returns it and begins the next
    /// chunk with the statement.
    fn take(&mut self, span: Span, has_semicolon: bool) -> anyhow::Result<Option<Chunk>> {
        let Span { start, end, line } = span;
        let bytes = &self.text[start - self.offset..end - self.offset];
        let text = std::str::from_utf8(bytes)?;
        reject_invalid(text, line)?;
        let kind = kind(text);
        self.completeness.note(&kind, line)?;
        // A short script is one atomic chunk, so SQLite can judge its last statement.
        if !has_semicolon && kind != StatementClass::Commit && end >= CHUNK_BYTES / 2 {
            bail!("line {line}: the script is truncated here, or its last statement lacks a quote or a semicolon");
        }
        match kind {
            // Left out, because each chunk is a transaction of its own.
            StatementClass::Begin | StatementClass::Commit => return Ok(None),
            StatementClass::Rollback => bail!(
                "line {line}: the script ends with ROLLBACK, because the tool that wrote it hit an error; rows may be \
                 missing"
            ),
            StatementClass::Schema => {
                if self.schema.text.is_empty() {
                    self.schema.text.push_str("PRAGMA writable_schema=ON;");
                }
                self.schema.add(text, line);
                if self.schema.text.len() > REQUEST_BYTES_MAX {
                    bail!("line {line}: more than 16 MiB of statements write directly to sqlite_schema");
                }
                return Ok(None);
            }
            StatementClass::Setting(setting) => {
                self.settings.retain(|known| known.name != setting.name);
                if !setting.is_default() {
                    self.foreign_keys_were_off |= setting.name == "foreign_keys";
                    self.settings.push(setting);
                }
                // The next chunks begin with the present settings. This chunk needs the change itself.
                if !self.chunk.text.is_empty() {
                    self.chunk.add(text, line);
                }
                return Ok(None);
            }
            StatementClass::Other if line < self.from_line => return Ok(None),
            StatementClass::Other => {}
        }
        let length = self.chunk.text.len();
        let is_new_line = line > self.chunk.last;
        let is_too_long = length > 0 && length + text.len() > REQUEST_BYTES_MAX;
        if is_too_long && !is_new_line {
            bail!("line {line}: more than 16 MiB of statements on one line; put each on its own line");
        }
        let full = (is_too_long || length >= CHUNK_BYTES && is_new_line).then(|| std::mem::take(&mut self.chunk));
        if self.chunk.text.is_empty() {
            self.chunk.text.extend(self.settings.iter().map(Setting::to_string));
        }
        self.chunk.add(text, line);
        Ok(full)
    }
}

impl Chunk {
    /// The line in the whole text on which it begins.
    pub fn first_line(&self) -> usize {
        self.lines.first().map_or(1, |(_, line)| *line)
    }

    /// The line in the whole text on which it ends.
    pub fn last_line(&self) -> usize {
        self.last
    }

    /// The line in the whole text for a line of the chunk.
    pub fn line(&self, line: usize) -> usize {
        let index = self.lines.partition_point(|(begin, _)| *begin <= line);
        self.lines[..index].last().map_or(line, |(begin, original)| original + line - begin)
    }

    /// Adds a statement on a line of its own; the first one follows the settings on their line.
    fn add(&mut self, text: &str, line: usize) {
        if !self.lines.is_empty() {
            self.text.push('\n');
        }
        self.length += 1;
        self.lines.push((self.length, line));
        self.text.push_str(text);
        let breaks = text.matches('\n').count();
        self.length += breaks;
        self.last = line + breaks;
    }
}

#[cfg(test)]
mod tests;
