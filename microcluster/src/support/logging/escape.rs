//! Escapes the characters with which stored text could control a terminal: control characters, and Unicode's
//! bidirectional overrides, embeddings and isolates. The escapes are those of JSON, so escaped JSON keeps its meaning.
//!
//! Tables, messages and logs are always escaped. Data formats such as CSV and SQL are escaped only for a terminal.

use std::borrow::Cow;

/// Escapes a text, but keeps its tabs and its LF and CRLF line endings.
pub fn text(text: &str) -> Cow<'_, str> {
    escape(text, |rest| rest.starts_with(['\t', '\n']) || rest.starts_with("\r\n"))
}

/// Escapes a value that must stay on one line.
pub fn line(text: &str) -> Cow<'_, str> {
    escape(text, |_| false)
}

/// Escapes a cell of a table, which can have several lines.
pub fn cell(text: &str) -> Cow<'_, str> {
    escape(text, |rest| rest.starts_with('\n'))
}

/// Quotes an argument of a printed command, if a POSIX shell would not read it as this one word.
pub fn shell_word(word: impl std::fmt::Display) -> String {
    let word = word.to_string();
    let is_plain = !word.is_empty() && word.chars().all(|it| it.is_ascii_alphanumeric() || "-_./:@=,".contains(it));
    if is_plain { word } else { format!("'{}'", word.replace('\'', r"'\''")) }
}

/// `is_kept` gets the text from a control character on.
fn escape(text: &str, is_kept: impl Fn(&str) -> bool) -> Cow<'_, str> {
    let (mut escaped, mut copied) = (String::new(), 0);
    for (at, character) in text.char_indices() {
        let is_bidirectional = matches!(character, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
        if !(character.is_control() || is_bidirectional) || is_kept(&text[at..]) {
            continue;
        }
        escaped.push_str(&text[copied..at]);
        match character {
            '\t' | '\n' | '\r' => escaped.extend(character.escape_default()),
            _ => escaped.push_str(&format!("\\u{:04x}", u32::from(character))),
        }
        copied = at + character.len_utf8();
    }
    if escaped.is_empty() { text.into() } else { (escaped + &text[copied..]).into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shell_reads_a_quoted_word_unchanged() {
        assert_eq!(shell_word("/var/lib/app-1/cluster.key"), "/var/lib/app-1/cluster.key");
        for word in ["", "my state", "it's", "$HOME;`false`", "~/*", "a\\b\"c"] {
            let script = format!("printf '<%s>' {}", shell_word(word));
            let output = std::process::Command::new("sh").args(["-c", &script]).output().unwrap();
            assert_eq!(String::from_utf8(output.stdout).unwrap(), format!("<{word}>"));
        }
    }

    #[test]
    fn only_layout_characters_are_kept() {
        let stored = "a\u{1b}[31m\u{9b}\u{202e}\u{2066}é\rb\tc\r\nd";
        assert_eq!(text(stored), "a\\u001b[31m\\u009b\\u202e\\u2066é\\rb\tc\r\nd");
        assert_eq!(cell(stored), "a\\u001b[31m\\u009b\\u202e\\u2066é\\rb\\tc\\r\nd");
        assert_eq!(line(stored), "a\\u001b[31m\\u009b\\u202e\\u2066é\\rb\\tc\\r\\nd");
        let json = serde_json::to_string(stored).unwrap();
        assert_eq!(serde_json::from_str::<String>(&text(&json)).unwrap(), stored);
    }
}
