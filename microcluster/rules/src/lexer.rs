//! Splits a rule into tokens.

use crate::CompileError;
use crate::literal;

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Token<'s> {
    Word(&'s str),
    Int(&'s str),
    Uint(&'s str),
    Double(&'s str),
    Text(String),
    Bytes(Vec<u8>),
    Symbol(&'static str),
    End,
}

/// Longer symbols come before their beginnings.
const SYMBOLS: [&str; 25] = [
    "==", "!=", "<=", ">=", "&&", "||", "<", ">", "!", "+", "-", "*", "/", "%", "?", ":", ",", ".", "[", "]", "{", "}",
    "(", ")", "=",
];

/// The tokens of `text`, each with the byte where it begins. The last one is [`Token::End`].
pub(crate) fn tokens(text: &str) -> Result<Vec<(Token<'_>, usize)>, CompileError> {
    let mut tokens = Vec::new();
    let mut offset = 0;
    loop {
        offset += blank(&text[offset..]);
        let (token, length) = token(&text[offset..]).map_err(|message| CompileError { message, position: offset })?;
        let end = token == Token::End;
        tokens.push((token, offset));
        if end {
            return Ok(tokens);
        }
        offset += length;
    }
}

/// The length of white space and comments.
fn blank(text: &str) -> usize {
    let mut rest = text;
    loop {
        rest = rest.trim_start_matches([' ', '\t', '\r', '\n', '\x0c']);
        if !rest.starts_with("//") {
            return text.len() - rest.len();
        }
        rest = rest.find('\n').map_or("", |end| &rest[end..]);
    }
}

/// The first token of a text that does not begin with white space, and its length in bytes.
fn token(text: &str) -> Result<(Token<'_>, usize), String> {
    let Some(first) = text.chars().next() else { return Ok((Token::End, 0)) };
    if let Some(quoted) = Quoted::open(text) {
        return quoted.read(text);
    }
    if first.is_ascii_digit() || (first == '.' && text[1..].starts_with(|next: char| next.is_ascii_digit())) {
        return number(text);
    }
    if first.is_ascii_alphabetic() || first == '_' {
        let length = text.find(|next: char| !next.is_ascii_alphanumeric() && next != '_').unwrap_or(text.len());
        return Ok((Token::Word(&text[..length]), length));
    }
    let symbol = SYMBOLS.into_iter().find(|symbol| text.starts_with(symbol));
    symbol.map(|symbol| (Token::Symbol(symbol), symbol.len())).ok_or_else(|| format!("unexpected '{first}'"))
}

fn number(text: &str) -> Result<(Token<'_>, usize), String> {
    let digits = |from: usize| text[from..].bytes().take_while(u8::is_ascii_digit).count();
    let whole = |length: usize| match text.as_bytes().get(length) {
        Some(b'u' | b'U') => (Token::Uint(&text[..length]), length + 1),
        _ => (Token::Int(&text[..length]), length),
    };
    if text.starts_with("0x") || text.starts_with("0X") {
        return Ok(whole(2 + text[2..].bytes().take_while(u8::is_ascii_hexdigit).count()));
    }
    let mut length = digits(0);
    let mut real = false;
    if text[length..].starts_with('.') && digits(length + 1) > 0 {
        real = true;
        length += 1 + digits(length + 1);
    }
    if text[length..].starts_with(['e', 'E']) {
        let sign = usize::from(text[length + 1..].starts_with(['+', '-']));
        match digits(length + 1 + sign) {
            0 => return Err("a number has an incomplete exponent".into()),
            exponent => length += 1 + sign + exponent,
        }
        real = true;
    }
    Ok(if real { (Token::Double(&text[..length]), length) } else { whole(length) })
}

/// The beginning of a quoted text: `'`, `"`, `'''` or `"""`, after `r` for a raw text and `b` for bytes.
struct Quoted {
    bytes: bool,
    raw: bool,
    prefix: usize,
    quote: &'static str,
}

impl Quoted {
    fn open(text: &str) -> Option<Self> {
        let bytes = text.starts_with(['b', 'B']);
        let raw = text[usize::from(bytes)..].starts_with(['r', 'R']);
        let prefix = usize::from(bytes) + usize::from(raw);
        let quote = ["'''", "\"\"\"", "'", "\""].into_iter().find(|quote| text[prefix..].starts_with(quote))?;
        Some(Self { bytes, raw, prefix, quote })
    }

    fn read<'s>(&self, text: &'s str) -> Result<(Token<'s>, usize), String> {
        let start = self.prefix + self.quote.len();
        let end = start + self.end(&text[start..]).ok_or("a string has no closing quote")?;
        let body = &text[start..end];
        let token = match (self.bytes, self.raw) {
            (false, true) => Token::Text(body.into()),
            (true, true) => Token::Bytes(body.into()),
            (false, false) => Token::Text(literal::text(body)?),
            (true, false) => Token::Bytes(literal::decode(body, true)?),
        };
        Ok((token, end + self.quote.len()))
    }

    /// Where the text ends. Line breaks are allowed within triple quotes only.
    fn end(&self, body: &str) -> Option<usize> {
        let mut escaped = false;
        for (offset, next) in body.char_indices() {
            if escaped {
                escaped = false;
            } else if next == '\\' && !self.raw {
                escaped = true;
            } else if body[offset..].starts_with(self.quote) {
                return Some(offset);
            }
            if self.quote.len() == 1 && matches!(next, '\n' | '\r') {
                return None;
            }
        }
        None
    }
}
