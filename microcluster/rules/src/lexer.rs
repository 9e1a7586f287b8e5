//! Splits a rule into tokens.

use crate::CompileError;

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
            (false, false) => Token::Text(literal_text(body)?),
            (true, false) => Token::Bytes(decode_literal(body, true)?),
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

/// The text that a quoted text stands for.
fn literal_text(body: &str) -> Result<String, String> {
    String::from_utf8(decode_literal(body, false)?).map_err(|error| error.to_string())
}

/// The bytes that a literal stands for. In a string, `\xe9` is a character, and in bytes it is one byte.
fn decode_literal(body: &str, is_bytes: bool) -> Result<Vec<u8>, String> {
    let (mut bytes, mut rest) = (Vec::with_capacity(body.len()), body);
    while let Some((plain, after)) = rest.split_once('\\') {
        bytes.extend_from_slice(plain.as_bytes());
        let Some(escape) = after.chars().next() else { return Err("a string ends with a backslash".into()) };
        let (character, length) = escaped(escape, after).ok_or_else(|| format!("unknown escape '\\{escape}'"))?;
        match escape {
            'u' | 'U' if is_bytes => return Err("bytes literals do not support '\\u' and '\\U'".into()),
            // All other escapes stand for a code below 256.
            _ if is_bytes => bytes.push(character as u8),
            _ => bytes.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes()),
        }
        rest = &after[length..];
    }
    bytes.extend_from_slice(rest.as_bytes());
    Ok(bytes)
}

/// The character for what follows a backslash, and the length of the escape.
fn escaped(escape: char, rest: &str) -> Option<(char, usize)> {
    let code = |from: usize, to: usize, radix: u32| -> Option<(char, usize)> {
        let digits = rest.get(from..to).filter(|digits| digits.chars().all(|digit| digit.is_digit(radix)))?;
        Some((char::from_u32(u32::from_str_radix(digits, radix).ok()?)?, to))
    };
    let simple = match escape {
        'a' => '\x07',
        'b' => '\x08',
        'f' => '\x0c',
        'n' => '\n',
        'r' => '\r',
        't' => '\t',
        'v' => '\x0b',
        '\\' | '\'' | '"' | '`' | '?' => escape,
        'x' | 'X' => return code(1, 3, 16),
        'u' => return code(1, 5, 16),
        'U' => return code(1, 9, 16),
        '0'..='3' => return code(0, 3, 8),
        _ => return None,
    };
    Some((simple, 1))
}
