//! An SQL tokenizer that matches SQLite's. It needs no schema. Not part of the public API.
//!
//! Members use it while they apply log entries, so the tokens of a text must never change between versions.

/// SQLite treats this character as white space, except within a name.
const BYTE_ORDER_MARK: char = '\u{feff}';

/// The tokens of a text without white space and comments, each with its offset.
#[derive(Debug, Clone)]
pub struct Tokens<'a> {
    text: &'a str,
    at: usize,
}

/// Iterates over the tokens of `text`.
pub fn tokens(text: &str) -> Tokens<'_> {
    Tokens { text, at: 0 }
}

/// The tokens of a short statement, without the semicolons around it. A literal with doubled quotes is one token.
pub fn statement_tokens(text: &str) -> Vec<&str> {
    let mut spans: Vec<(usize, usize)> = Vec::new();
    for (at, token) in tokens(text).skip_while(|(_, token)| *token == ";") {
        let quote = token.get(..1).filter(|first| ["'", "\"", "`"].contains(first));
        match spans.last_mut() {
            Some((start, end)) if *end == at && quote.is_some_and(|quote| text[*start..].starts_with(quote)) => {
                *end += token.len();
            }
            _ => spans.push((at, at + token.len())),
        }
    }
    let mut all: Vec<&str> = spans.into_iter().map(|(start, end)| &text[start..end]).collect();
    while all.pop_if(|last| *last == ";").is_some() {}
    all
}

/// The word or literal in one of the [`statement_tokens`]. `None` for punctuation and for a quote that is not closed.
pub fn unquoted(token: &str) -> Option<String> {
    match token.chars().next()? {
        '[' => Some(token[1..].strip_suffix(']')?.to_owned()),
        quote @ ('\'' | '"' | '`') => {
            let mark = &token[..1];
            Some(token[1..].strip_suffix(quote)?.replace(&mark.repeat(2), mark))
        }
        first => (is_part_of_name(first) && first != '$').then(|| token.to_owned()),
    }
}

/// Whether a text begins with these words, apart from white space and comments.
pub fn begins_with(text: &str, words: &[&str]) -> bool {
    let mut tokens = tokens(text);
    words.iter().all(|word| tokens.next().is_some_and(|(_, token)| token.eq_ignore_ascii_case(word)))
}

/// A name in quotes, as SQL reads it.
pub fn identifier(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

impl<'a> Iterator for Tokens<'a> {
    type Item = (usize, &'a str);

    fn next(&mut self) -> Option<(usize, &'a str)> {
        loop {
            let rest = &self.text[self.at..];
            // Most callers need only the keyword with which a statement starts.
            if rest.as_bytes().first()?.is_ascii_alphabetic() {
                let (at, word) = (self.at, &rest[..word_length(rest)]);
                self.at += word.len();
                return Some((at, word));
            }
            // For SQLite, a NUL ends the text.
            let first = rest.chars().next().filter(|first| *first != '\0')?;
            let length = token_length(rest, first).clamp(first.len_utf8(), rest.len());
            let (at, token) = (self.at, &rest[..length]);
            self.at += length;
            let is_comment = token.starts_with("--") || token.starts_with("/*");
            if !is_comment && !first.is_ascii_whitespace() && first != BYTE_ORDER_MARK {
                return Some((at, token));
            }
        }
    }
}

/// The length of the first token of `text`, whose first character is `first`. A literal with a doubled quote counts as
/// two tokens.
fn token_length(text: &str, first: char) -> usize {
    let after = &text[first.len_utf8()..];
    let until = |end: &str| after.find(end).map_or(text.len(), |at| first.len_utf8() + at + end.len());
    match first {
        '\'' | '"' | '`' => until(&text[..1]),
        '[' => until("]"),
        '-' if after.starts_with('-') => until("\n"),
        '/' if after.starts_with('*') => text[2..].find("*/").map_or(text.len(), |at| at + 4),
        '?' => 1 + after.bytes().take_while(u8::is_ascii_digit).count(),
        ':' | '@' | '$' => 1 + name_length(after),
        BYTE_ORDER_MARK => first.len_utf8(),
        c if is_part_of_name(c) => word_length(text),
        _ => first.len_utf8(),
    }
}

/// Needs no decoding, because no byte of a longer character is ASCII.
fn word_length(text: &str) -> usize {
    text.bytes().position(|byte| !byte.is_ascii_alphabetic() && !is_part_of_name(byte.into())).unwrap_or(text.len())
}

fn is_part_of_name(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_' || c == '$' || !c.is_ascii()
}

/// The length of a parameter's name. The name may contain `::`, and end with a suffix in parentheses.
fn name_length(text: &str) -> usize {
    let mut length = 0;
    while let Some(c) = text[length..].chars().next() {
        let rest = &text[length..];
        if is_part_of_name(c) {
            length += c.len_utf8();
        } else if rest.starts_with("::") {
            length += 2;
        } else if c == '(' && length > 0 {
            return rest
                .find(|c: char| c == ')' || c.is_ascii_whitespace())
                .map_or(length, |end| if rest[end..].starts_with(')') { length + end + 1 } else { length });
        } else {
            break;
        }
    }
    length
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comments_and_white_space_are_left_out() {
        let found: Vec<_> = tokens("-- a;b\n DELETE /* ; */ FROM \"t;1\" ;x\0 y").collect();
        assert_eq!(found, [(8, "DELETE"), (23, "FROM"), (28, "\"t;1\""), (34, ";"), (35, "x")]);
        assert!(begins_with(" /**/delete\nfrom t", &["DELETE", "FROM"]));
        assert!(!begins_with("DELETE", &["DELETE", "FROM"]));
        let found: Vec<_> = tokens("\u{feff}SELECT a\u{feff}b").collect();
        assert_eq!(found, [(3, "SELECT"), (10, "a\u{feff}b")]);
    }
}
