//! Finds the texts that users read: in the handbook, and in the string literals and doc comments of the crates.

use std::fs;
use std::path::{Path, PathBuf};

/// The changelog is missing because it also names what no longer exists, and the examples because they have their own
/// programs.
const PLACES: [&str; 6] = ["README.md", "SECURITY.md", "doc", "client/src", "microcluster", "microclusterd"];

/// A paragraph, a line of a code block, or a string literal.
pub(super) struct Text {
    /// Relative to the repository.
    pub file: String,
    pub line: usize,
    pub content: String,
}

pub(super) fn all(root: &Path) -> Vec<Text> {
    let mut texts = Vec::new();
    for path in PLACES.iter().flat_map(|place| files(root.join(place))) {
        let file = path.strip_prefix(root).unwrap().display().to_string();
        let read = || fs::read_to_string(&path).unwrap();
        let found = match path.extension().and_then(|extension| extension.to_str()) {
            Some("md") => of_markdown((1..).zip(read().lines())),
            Some("yml") => of_markdown((1..).zip(read().lines().map(str::trim))),
            Some("rs") if file.contains("/src/") => of_rust(&read()),
            _ => continue,
        };
        texts.extend(found.into_iter().map(|(line, content)| Text { file: file.clone(), line, content }));
    }
    texts
}

fn files(path: PathBuf) -> Vec<PathBuf> {
    let name = path.file_stem().unwrap().to_string_lossy();
    if name.ends_with("tests") || name == "target" {
        return Vec::new();
    }
    match path.is_dir() {
        true => fs::read_dir(path).unwrap().flat_map(|entry| files(entry.unwrap().path())).collect(),
        false => vec![path],
    }
}

/// Joins the lines of a paragraph, because inline code can span them.
fn of_markdown<'a>(lines: impl Iterator<Item = (usize, &'a str)>) -> Vec<(usize, String)> {
    let mut texts: Vec<(usize, String)> = Vec::new();
    let mut is_in_block = false;
    let mut continues = false;
    for (number, line) in lines {
        let line = line.trim();
        if line.starts_with("```") || line.is_empty() {
            is_in_block ^= !line.is_empty();
            continues = false;
            continue;
        }
        match texts.last_mut() {
            Some((_, text)) if continues && !line.starts_with('|') => text.extend([" ", line]),
            _ => texts.push((number, line.to_owned())),
        }
        continues = !is_in_block || line.ends_with('\\');
    }
    texts
}

/// Stops at the module of tests.
fn of_rust(source: &str) -> Vec<(usize, String)> {
    let mut rest = source.split("\nmod tests {").next().unwrap_or(source);
    let mut texts = Vec::new();
    let mut comments: Vec<(usize, &str)> = Vec::new();
    let mut line = 1;
    while let Some(start) = rest.find(['"', '\'', '/']) {
        let (before, token) = rest.split_at(start);
        line += before.matches('\n').count();
        let end_of = |end: &str| token[1..].find(end).map_or(token.len(), |at| 1 + at + end.len());
        let length = if token.starts_with("//") {
            let comment = &token[..end_of("\n")];
            if let Some(text) = comment.strip_prefix("///").or(comment.strip_prefix("//!")) {
                if comments.last().is_some_and(|(previous, _)| previous + 1 != line) {
                    comments.push((line, ""));
                }
                comments.push((line, text));
            }
            comment.len()
        } else if token.starts_with('"') && before.trim_end_matches('#').ends_with('r') {
            let hashes = &before[before.trim_end_matches('#').len()..];
            let length = end_of(&format!("\"{hashes}"));
            texts.push((line, token[..length].trim_matches(['"', '#']).to_owned()));
            length
        } else if token.starts_with('"') {
            let (content, length) = string_literal(token);
            texts.push((line, content));
            length
        } else {
            // These characters would otherwise start a string, or hide the start of one.
            ["'\"'", "'\\\"'", "'\\''"].into_iter().find(|it| token.starts_with(it)).map_or(1, str::len)
        };
        line += token[..length].matches('\n').count();
        rest = &token[length..];
    }
    texts.extend(of_markdown(comments.into_iter()));
    texts
}

/// The content of the literal at the start of `source`, and its length there.
fn string_literal(source: &str) -> (String, usize) {
    let mut content = String::new();
    let mut characters = source.char_indices().skip(1).peekable();
    while let Some((at, character)) = characters.next() {
        match character {
            '"' => return (content, at + 1),
            '\\' => match characters.next() {
                Some((_, '\n')) => while characters.next_if(|(_, it)| it.is_whitespace()).is_some() {},
                Some((_, 'n')) => content.push('\n'),
                escaped => content.extend(escaped.map(|(_, it)| it)),
            },
            _ => content.push(character),
        }
    }
    (content, source.len())
}

#[test]
fn messages_and_help_are_found_in_source_code() {
    let source = "/// a\n/// b\nfn f() { // \"c\"\n g('\"', \"d \\\n   e\\\"\", r#\"f\"g\"#) }\nmod tests { \"h\" }";
    let found = of_rust(source);
    assert_eq!(
        Vec::from_iter(found.iter().map(|(line, text)| (*line, &**text))),
        [(4, "d e\""), (5, "f\"g"), (1, "a b")]
    );
}
