//! Converts the line endings of a text, chunk by chunk. A chunk never ends within a CRLF.

use crate::sql::Splitter;

pub(super) enum LineEndings {
    Normalised,
    Sql(Script),
    Kept,
}

impl LineEndings {
    pub fn convert(&mut self, chunk: &str) -> String {
        match self {
            LineEndings::Normalised if chunk.contains('\r') => chunk.replace("\r\n", "\n").replace('\r', "\n"),
            LineEndings::Normalised | LineEndings::Kept => chunk.to_owned(),
            LineEndings::Sql(script) => script.convert(chunk),
        }
    }

    /// The number of line endings in a converted chunk.
    pub fn count(&self, chunk: &str) -> usize {
        let line_feeds = chunk.bytes().filter(|byte| *byte == b'\n').count();
        match self {
            LineEndings::Kept => line_feeds + chunk.split('\r').skip(1).filter(|rest| !rest.starts_with('\n')).count(),
            LineEndings::Normalised | LineEndings::Sql(_) => line_feeds,
        }
    }
}

/// The position in an SQL script.
#[derive(Default)]
pub(super) struct Script {
    splitter: Splitter,
    /// Whether a line has ended with LF or CRLF.
    uses_line_feeds: bool,
}

impl Script {
    fn convert(&mut self, mut chunk: &str) -> String {
        let mut converted = String::with_capacity(chunk.len());
        while let Some(end) = self.find_ending(chunk) {
            let (line, rest) = chunk.split_at(end);
            let (ending, rest) = rest.split_at(if rest.starts_with("\r\n") { 2 } else { 1 });
            self.push(line, &mut converted);
            let ending = self.convert_ending(ending);
            self.push(ending, &mut converted);
            chunk = rest;
        }
        self.push(chunk, &mut converted);
        converted
    }

    /// Only the first LF outside quotes affects the conversion.
    fn find_ending(&self, chunk: &str) -> Option<usize> {
        if self.uses_line_feeds {
            return chunk.find('\r');
        }
        chunk.bytes().position(|byte| byte == b'\r' || byte == b'\n')
    }

    fn convert_ending<'a>(&mut self, ending: &'a str) -> &'a str {
        if self.splitter.is_quoted() {
            return ending;
        }
        self.uses_line_feeds |= ending != "\r";
        // A dump repeats the comments of stored definitions. A CR in one of them must not turn its rest into SQL.
        let is_in_statement = self.uses_line_feeds && self.splitter.open_statement().is_some();
        if ending != "\r" || is_in_statement { ending } else { "\n" }
    }

    fn push(&mut self, text: &str, converted: &mut String) {
        converted.push_str(text);
        let start = self.splitter.position();
        while self.splitter.read(&text.as_bytes()[self.splitter.position() - start..]).is_some() {}
    }
}
