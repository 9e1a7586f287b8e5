//! An incremental SQL statement splitter: a state machine that reads each byte once.

use super::newlines;

/// The longest word that decides where a statement ends: `TEMPORARY`.
const KEYWORD_BYTES_MAX: usize = 9;
const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

/// The position of a statement in the script.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Span {
    /// The offset of its first byte.
    pub start: usize,
    /// The offset just past its semicolon.
    pub end: usize,
    /// The 1-based line on which it starts.
    pub line: usize,
}

/// Splits a script that arrives in chunks, for example from standard input. It uses constant memory.
///
/// ```
/// use microcluster_client::sql::{Span, Splitter};
///
/// let mut splitter = Splitter::new();
/// assert_eq!(splitter.read(b"SELECT "), None);
/// assert_eq!(splitter.read(b"1; SELECT"), Some(Span { start: 0, end: 9, line: 1 }));
/// // The splitter stops after the semicolon.
/// assert_eq!(splitter.position(), 9);
/// assert_eq!(splitter.read(b" SELECT"), None);
/// assert_eq!(splitter.finish(), Some(Span { start: 10, end: 16, line: 1 }));
/// ```
#[derive(Debug, Clone)]
pub struct Splitter {
    /// Bytes read so far.
    position: usize,
    token: Token,
    phase: Phase,
    word: Word,
    /// The first byte of the present statement, and its line.
    start: Option<(usize, usize)>,
    /// The first NUL byte after the last token of the present statement.
    nul: Option<usize>,
    /// The line of the byte `counted`.
    line: usize,
    counted: usize,
}

/// What the last byte belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Token {
    /// The last byte has ended a token, or is a blank.
    None,
    Word,
    /// A quoted text, name or blob, up to this byte. A doubled quote reads as two quoted texts, with the same result.
    Quoted(u8),
    /// One `-`: a second one makes it a comment.
    Dash,
    /// `/`, which may begin a comment.
    Slash,
    LineComment,
    BlockComment {
        /// The last byte was a `*` that may end it.
        star: bool,
    },
    /// `$name`, `:name`, `@name` or `#name`. Parentheses directly after the name belong to it.
    Variable {
        named: bool,
    },
    /// A colon in a variable: a second one belongs to the name.
    VariableColon {
        named: bool,
    },
    VariableParenthesis,
}

/// The position in a statement. A semicolon ends every statement but `CREATE TRIGGER`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Start,
    Explain,
    Create,
    Trigger,
    /// In a trigger, after a semicolon.
    TriggerSemicolon,
    /// In a trigger, after the `END` that follows a semicolon. Another `END` belongs to a `CASE`.
    TriggerEnd,
    Other,
}

/// The first bytes of a word, in capitals.
#[derive(Debug, Clone, Default)]
struct Word {
    bytes: [u8; KEYWORD_BYTES_MAX],
    length: usize,
}

impl Default for Splitter {
    fn default() -> Self {
        Splitter::new()
    }
}

impl Splitter {
    /// Creates a splitter at the start of a script.
    #[must_use]
    pub fn new() -> Self {
        Splitter {
            position: 0,
            token: Token::None,
            phase: Phase::Start,
            word: Word::default(),
            start: None,
            nul: None,
            line: 1,
            counted: 0,
        }
    }

    /// The number of bytes read so far.
    #[must_use]
    pub fn position(&self) -> usize {
        self.position
    }

    /// Whether the input so far ends inside a statement or a block comment.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.open_statement().is_some() || matches!(self.token, Token::BlockComment { .. })
    }

    /// Whether the input so far ends inside a string, a blob or a quoted name.
    pub(super) fn is_quoted(&self) -> bool {
        matches!(self.token, Token::Quoted(_))
    }

    /// The offset and line at which the unfinished statement starts. The caller can discard all earlier bytes.
    #[must_use]
    pub fn open_statement(&self) -> Option<(usize, usize)> {
        // The `-` or `/` is either an operator or the start of a comment.
        let operator = || matches!(self.token, Token::Dash | Token::Slash).then(|| (self.position - 1, self.line));
        self.start.or_else(operator)
    }

    /// Reads `bytes` up to the end of the next statement and returns its span, or `None` if no
    /// statement ends in them. The next call must start with the byte at [`Splitter::position`].
    pub fn read(&mut self, bytes: &[u8]) -> Option<Span> {
        let base = self.position;
        let mut at = 0;
        let mut span = None;
        while span.is_none() && at < bytes.len() {
            let byte = bytes[at];
            match self.token {
                Token::None => {
                    span = self.begin(bytes, base, at);
                    at += 1;
                }
                Token::Word => {
                    let length = bytes[at..].iter().position(|byte| !is_word(*byte)).unwrap_or(bytes.len() - at);
                    // Only the first words of a statement and those in a trigger decide where it ends.
                    if self.phase != Phase::Other {
                        at += self.extend_word(&bytes[at..at + length]);
                    } else {
                        at += length;
                    }
                    if self.token == Token::Word && at < bytes.len() {
                        self.end_word();
                    }
                }
                Token::Quoted(end) => at += self.skip_to(&bytes[at..], end),
                Token::LineComment => at += self.skip_to(&bytes[at..], b'\n'),
                Token::BlockComment { star } => {
                    if star && byte == b'/' {
                        self.token = Token::None;
                        at += 1;
                    } else if byte == b'*' {
                        self.token = Token::BlockComment { star: true };
                        at += 1;
                    } else {
                        self.token = Token::BlockComment { star: false };
                        at += bytes[at..].iter().position(|byte| *byte == b'*').unwrap_or(bytes.len() - at);
                    }
                }
                Token::Dash | Token::Slash => match (self.token, byte) {
                    (Token::Dash, b'-') => {
                        self.token = Token::LineComment;
                        at += 1;
                    }
                    (Token::Slash, b'*') => {
                        self.token = Token::BlockComment { star: false };
                        at += 1;
                    }
                    // The last byte was an operator. The next round reads the present byte.
                    _ => {
                        self.note_symbol(bytes, base, base + at - 1);
                        self.token = Token::None;
                    }
                },
                Token::Variable { named } => {
                    match byte {
                        b':' => self.token = Token::VariableColon { named },
                        b'(' if named => self.token = Token::VariableParenthesis,
                        byte if is_word(byte) => self.token = Token::Variable { named: true },
                        _ => {
                            self.token = Token::None;
                            continue;
                        }
                    }
                    at += 1;
                }
                Token::VariableColon { named } => {
                    // A single colon begins the next variable.
                    let doubled = byte == b':';
                    self.token = Token::Variable { named: named && doubled };
                    at += usize::from(doubled);
                }
                Token::VariableParenthesis => {
                    if byte == b')' || is_blank(byte) {
                        self.token = Token::None;
                    }
                    at += 1;
                }
            }
        }
        self.count_lines(bytes, base, base + at);
        self.position = base + at;
        span
    }

    /// Marks the end of the script. Returns the final statement if it has no semicolon.
    pub fn finish(&mut self) -> Option<Span> {
        match self.token {
            Token::Word => self.end_word(),
            Token::Dash | Token::Slash => {
                self.start = self.open_statement();
                self.nul = None;
            }
            _ => {}
        }
        self.token = Token::None;
        let end = self.nul.unwrap_or(self.position);
        self.end_statement(end)
    }

    /// Reads the first byte of a token.
    fn begin(&mut self, bytes: &[u8], base: usize, at: usize) -> Option<Span> {
        let place = base + at;
        match bytes[at] {
            0 => {
                if self.start.is_some() && self.nul.is_none() {
                    self.nul = Some(place);
                }
                return None;
            }
            byte if is_blank(byte) => return None,
            b'-' => self.token = Token::Dash,
            b'/' => self.token = Token::Slash,
            b';' => {
                self.nul = None;
                match self.phase {
                    Phase::Trigger | Phase::TriggerSemicolon => self.phase = Phase::TriggerSemicolon,
                    _ => return self.end_statement(place + 1),
                }
            }
            // Before `is_word`, because `$` can also be a character of a word.
            b'$' | b'@' | b'#' | b':' => {
                self.note_symbol(bytes, base, place);
                self.token = Token::Variable { named: false };
            }
            byte if is_word(byte) => {
                self.note_start(bytes, base, place);
                self.token = Token::Word;
                self.word.length = 0;
                self.extend_word(&[byte]);
            }
            byte => {
                self.note_symbol(bytes, base, place);
                match byte {
                    b'\'' | b'"' | b'`' => self.token = Token::Quoted(byte),
                    b'[' => self.token = Token::Quoted(b']'),
                    _ => {}
                }
            }
        }
        None
    }

    /// Notes the start of a token other than a word.
    fn note_symbol(&mut self, bytes: &[u8], base: usize, place: usize) {
        self.note_start(bytes, base, place);
        self.follow(b"");
    }

    fn note_start(&mut self, bytes: &[u8], base: usize, place: usize) {
        if self.start.is_none() {
            self.count_lines(bytes, base, place);
            self.start = Some((place, self.line));
        }
        self.nul = None;
    }

    /// Adds bytes to the word and returns how many. A byte-order mark at the start of a word counts as a blank.
    fn extend_word(&mut self, bytes: &[u8]) -> usize {
        for (index, byte) in bytes.iter().enumerate() {
            if let Some(place) = self.word.bytes.get_mut(self.word.length) {
                *place = byte.to_ascii_uppercase();
            }
            self.word.length += 1;
            if self.word.length == BYTE_ORDER_MARK.len() && self.word.bytes.starts_with(BYTE_ORDER_MARK) {
                self.token = Token::None;
                if self.phase == Phase::Start {
                    self.start = None;
                }
                return index + 1;
            }
        }
        bytes.len()
    }

    fn end_word(&mut self) {
        self.token = Token::None;
        if self.phase != Phase::Other {
            let word = self.word.bytes;
            self.follow(word.get(..self.word.length).unwrap_or_default());
        }
    }

    /// Changes the phase after a word, or after another token, which is `""`.
    fn follow(&mut self, word: &[u8]) {
        self.phase = match (self.phase, word) {
            (Phase::Start, b"EXPLAIN") => Phase::Explain,
            (Phase::Start | Phase::Explain, b"CREATE") => Phase::Create,
            // EXPLAIN QUERY PLAN
            (Phase::Explain, _) => Phase::Explain,
            (Phase::Create, b"TEMP" | b"TEMPORARY") => Phase::Create,
            (Phase::Create, b"TRIGGER") => Phase::Trigger,
            (Phase::TriggerSemicolon, b"END") => Phase::TriggerEnd,
            (Phase::Trigger | Phase::TriggerSemicolon | Phase::TriggerEnd, _) => Phase::Trigger,
            (Phase::Start | Phase::Create | Phase::Other, _) => Phase::Other,
        };
    }

    fn end_statement(&mut self, end: usize) -> Option<Span> {
        self.phase = Phase::Start;
        self.nul = None;
        // An empty statement has no start.
        self.start.take().map(|(start, line)| Span { start, end, line })
    }

    /// Skips the rest of a token that ends with the byte `end`, and returns the number of skipped bytes.
    fn skip_to(&mut self, bytes: &[u8], end: u8) -> usize {
        match bytes.iter().position(|byte| *byte == end) {
            Some(index) => {
                self.token = Token::None;
                index + 1
            }
            None => bytes.len(),
        }
    }

    /// Counts the lines up to a place. An operator in the part before this one is already counted.
    fn count_lines(&mut self, bytes: &[u8], base: usize, place: usize) {
        if place > self.counted {
            self.line += newlines(&bytes[self.counted - base..place - base]);
            self.counted = place;
        }
    }
}

/// SQLite's blanks. SQLite accepts the vertical tab only after another blank.
fn is_blank(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t'..=b'\r')
}

fn is_word(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_' || byte == b'$' || byte >= 0x80
}
