//! Splits SQL scripts into statements at the same boundaries as SQLite.
//!
//! ```
//! use microcluster_client::sql::statements;
//!
//! let text = "-- two rows\nINSERT INTO t VALUES (';');\nSELECT * FROM t";
//! let found: Vec<_> = statements(text).map(|statement| (statement.line, statement.text)).collect();
//! assert_eq!(found, [(2, "INSERT INTO t VALUES (';');"), (3, "SELECT * FROM t")]);
//! ```

mod script_reader;
mod splitter;
#[doc(hidden)]
pub mod tokens;

pub use script_reader::ScriptReader;
pub use splitter::{Span, Splitter};

/// Starts the comment in the first line of a dump that lacks tables. Their names follow.
pub const PARTIAL_DUMP: &str = "this dump lacks what the user may not read:";

/// One statement of an SQL script.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Statement<'a> {
    /// The statement, from its first word to its semicolon. A final statement without a semicolon
    /// extends to the end of the script and includes trailing comments, because SQLite keeps those in
    /// the definition of a view or an index.
    ///
    /// SQLite stops reading at a NUL byte. Reject a statement that contains one, or SQLite will run
    /// only part of it.
    pub text: &'a str,
    /// The byte offset of the statement in the script.
    pub offset: usize,
    /// The 1-based line on which the statement starts.
    pub line: usize,
}

impl Statement<'_> {
    /// Returns the line of a byte offset within this statement, such as one from `sqlite3_error_offset`.
    #[must_use]
    pub fn line_at(&self, offset: usize) -> usize {
        self.line + newlines(&self.text.as_bytes()[..offset.min(self.text.len())])
    }
}

/// Iterates over the statements of a script. Whitespace, comments, NUL bytes, byte-order marks and
/// extra semicolons between statements are skipped.
pub fn statements(text: &str) -> Statements<'_> {
    Statements { text, splitter: Splitter::new() }
}

/// The iterator returned by [`statements`].
#[derive(Debug, Clone)]
pub struct Statements<'a> {
    text: &'a str,
    splitter: Splitter,
}

impl<'a> Iterator for Statements<'a> {
    type Item = Statement<'a>;

    fn next(&mut self) -> Option<Statement<'a>> {
        let rest = &self.text.as_bytes()[self.splitter.position()..];
        let Span { start, end, line } = self.splitter.read(rest).or_else(|| self.splitter.finish())?;
        // No panic: a statement begins and ends between two characters.
        Some(Statement { text: &self.text[start..end], offset: start, line })
    }
}

fn newlines(bytes: &[u8]) -> usize {
    bytes.iter().filter(|byte| **byte == b'\n').count()
}

#[cfg(test)]
mod tests;
