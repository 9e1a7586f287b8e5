//! Compiles the statements of an SQL script one by one, in a single pass.
//!
//! All members must split a script identically, so SQLite's own parser determines the statement boundaries.

use rusqlite::fallible_iterator::FallibleIterator;
use rusqlite::{CachedStatement, Connection, Error, Statement, ffi};

use super::{compile_anonymous, tokens};

/// With this many semicolons, [`expect_one`] itself counts the statements of a text.
const SEMICOLONS_MAX: usize = 64;

/// A text and its current statement: the last one that [`Script::next`] tried to compile.
pub(crate) struct Script {
    /// Ends with a NUL. Otherwise SQLite copies the whole rest of the text before each statement.
    text: String,
    /// Where the current statement begins.
    begin: usize,
    /// Where the next statement begins.
    end: usize,
    /// The number of the current statement, from 1 on.
    number: u64,
}

impl Script {
    pub fn new(text: &str) -> Script {
        Script::after(0, text)
    }

    /// A text that follows this many other statements of its request.
    pub fn after(statements: u64, text: &str) -> Script {
        let mut with_end = String::with_capacity(text.len() + 1);
        with_end.push_str(text);
        with_end.push('\0');
        Script { text: with_end, begin: 0, end: 0, number: statements }
    }

    /// Compiles the next statement; `None` after the last.
    pub fn next<'c>(&mut self, connection: &'c Connection) -> rusqlite::Result<Option<Statement<'c>>> {
        self.begin = self.end;
        self.number += 1;
        let statement = rusqlite::Batch::new(connection, &self.text[self.begin..]).next()?;
        let length = match &statement {
            None => None,
            // Without parameters, the expanded text is the compiled text.
            Some(statement) if statement.parameter_count() == 0 => {
                let no_memory = || Error::SqliteFailure(ffi::Error::new(ffi::SQLITE_NOMEM), None);
                Some(statement.expanded_sql().ok_or_else(no_memory)?.len())
            }
            // Triggers have no parameters, so the first semicolon ends this statement.
            Some(_) => Some(self.length_ahead()),
        };
        self.end = length.map_or(self.text.len(), |length| (self.begin + length).min(self.text.len()));
        Ok(statement)
    }

    /// Skips the current statement, which did not compile.
    pub fn skip(&mut self) {
        self.end = self.begin + self.length_ahead();
    }

    /// Moves to the next statement without compiling it, and returns its text.
    pub fn next_text(&mut self) -> &str {
        self.begin = self.end;
        self.number += 1;
        self.skip();
        self.sql()
    }

    /// The text of the current statement.
    pub fn sql(&self) -> &str {
        &self.text[self.begin..self.end]
    }

    /// Like [`Script::sql`], also if the statement did not compile.
    pub fn current(&self) -> &str {
        if self.end > self.begin { self.sql() } else { &self.text[self.begin..self.begin + self.length_ahead()] }
    }

    /// The text after the current statement.
    pub fn rest(&self) -> &str {
        &self.text[self.end..]
    }

    /// Whether another statement follows the current one.
    pub fn has_more(&self) -> bool {
        let mut behind = tokens(self.rest());
        if self.end == self.begin {
            behind.find(|(_, token)| *token == ";");
        }
        behind.any(|(_, token)| token != ";")
    }

    /// A prefix for messages: the number of the current statement, and its line or the line that `error` names. Empty
    /// for the first statement on the first line.
    pub fn place(&self, error: Option<&Error>) -> String {
        let offset = match error {
            Some(Error::SqlInputError { offset, .. }) => usize::try_from(*offset).ok(),
            _ => None,
        };
        let first = || tokens(&self.text[self.begin..]).next().map_or(0, |(at, _)| at);
        let at = (self.begin + offset.unwrap_or_else(first)).min(self.text.len());
        let line = 1 + self.text.as_bytes()[..at].iter().filter(|byte| **byte == b'\n').count();
        match (self.number, line) {
            (..=1, 1) => String::new(),
            (number, line) => format!("statement {number}, line {line}: "),
        }
    }

    fn length_ahead(&self) -> usize {
        let rest = &self.text[self.begin..];
        let semicolon = tokens(rest).skip_while(|(_, token)| *token == ";").find(|(_, token)| *token == ";");
        // Without the NUL at the end.
        semicolon.map_or(rest.len().saturating_sub(1), |(at, _)| at + 1)
    }
}

/// Compiles a text of one statement, or takes the statement from the cache of `connection`. Bind its parameters by
/// position, because they may have lost their names.
pub(crate) fn prepare_one<'c>(connection: &'c Connection, sql: &str) -> rusqlite::Result<CachedStatement<'c>> {
    expect_one(connection, sql)?;
    compile_anonymous(sql, |sql| connection.prepare_cached(sql))
}

/// Whether [`prepare_one`] has failed with `error` only because `sql` has no statement, but for example a comment. Some
/// versions of rusqlite compile such a text and others do not, and all members need the same outcome.
pub(crate) fn lacks_statement(connection: &Connection, sql: &str, error: &Error) -> bool {
    // The statement cache trims the text.
    !matches!(error, Error::SqliteFailure(..) | Error::SqlInputError { .. })
        && matches!(Script::new(sql.trim()).next(connection), Ok(None))
}

/// Rejects a text of several statements with rusqlite's error. rusqlite's own check recurses for each statement, so
/// thousands of statements would overflow the stack.
pub(crate) fn expect_one(connection: &Connection, sql: &str) -> rusqlite::Result<()> {
    // Without an early end, because the compiler then counts many bytes at a time.
    if sql.bytes().filter(|byte| *byte == b';').count() < SEMICOLONS_MAX {
        return Ok(());
    }
    let (mut script, mut count) = (Script::new(sql), 0);
    while script.next(connection)?.is_some() {
        count += 1;
    }
    if count > 1 { Err(Error::MultipleStatement) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn texts(text: &str) -> Vec<String> {
        let connection = Connection::open_in_memory().unwrap();
        let mut script = Script::new(text);
        let mut texts = Vec::new();
        while script.next(&connection).unwrap().is_some() {
            texts.push(script.sql().trim().to_owned());
        }
        texts
    }

    #[test]
    fn splits_statements_where_sqlite_does() {
        let text = "-- one;\nSELECT ';' /* ; */;;\n SELECT ?1, 'é;'; VALUES (1)";
        assert_eq!(texts(text), ["-- one;\nSELECT ';' /* ; */;", ";\n SELECT ?1, 'é;';", "VALUES (1)"]);
        let connection = Connection::open_in_memory().unwrap();
        connection.execute_batch("CREATE TABLE a(b)").unwrap();
        let trigger = "CREATE TRIGGER t AFTER INSERT ON a BEGIN SELECT 1; SELECT ';'; END;";
        let mut script = Script::new(&format!("{trigger};SELECT 2"));
        script.next(&connection).unwrap().unwrap();
        assert!(script.sql().ends_with("END;"), "{}", script.sql());
        assert!(script.has_more());
        script.next(&connection).unwrap().unwrap();
        assert_eq!(script.sql(), ";SELECT 2");
        assert!(!script.has_more());
        assert!(texts(" -- nothing\n;").is_empty());
    }

    #[test]
    fn names_the_statement_and_the_line_of_an_error() {
        let connection = Connection::open_in_memory().unwrap();
        let mut script = Script::new("SELECT 1;\nSELECT 2;\n-- here\n\nSELECT\n3 3;SELECT 4");
        script.next(&connection).unwrap();
        assert_eq!(script.place(None), "");
        script.next(&connection).unwrap();
        assert_eq!(script.place(None), "statement 2, line 2: ");
        let error = script.next(&connection).unwrap_err();
        assert_eq!(script.place(Some(&error)), "statement 3, line 6: ");
        assert_eq!(script.place(None), "statement 3, line 5: ");
        assert!(script.has_more());
    }

    /// A copy of the rest of the text for each statement would take minutes, and recursion would overflow the stack.
    #[test]
    #[ignore = "slow"]
    fn splits_a_very_long_text() {
        let connection = Connection::open_in_memory().unwrap();
        let text =
            "SELECT 1, 'a text that is as long as those in rows are, or a little longer than most';\n".repeat(100_000);
        let mut script = Script::new(&text);
        let mut count = 0;
        while script.next(&connection).unwrap().is_some() {
            count += 1;
        }
        assert_eq!(count, 100_000);
        assert_matches!(expect_one(&connection, &text), Err(Error::MultipleStatement));
        expect_one(&connection, &format!("SELECT '{}'", ";".repeat(100_000))).unwrap();
    }
}
