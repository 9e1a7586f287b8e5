//! String functions. Indexes count characters, not bytes.

use std::borrow::Cow;

use super::{Arguments, Row};
use crate::cost::Cost::*;
use crate::value::Value;
use crate::{EvaluationError, Pattern};

pub(super) const TEXTS: &[Row] = &[
    ("size(string) -> int", Scan, |a| length(a.text(0)?)),
    ("(string).size() -> int", Scan, |a| length(a.text(0)?)),
    ("(string).contains(string) -> bool", Find, |a| Ok(Value::Bool(a.text(0)?.contains(a.text(1)?)))),
    ("(string).startsWith(string) -> bool", Affix, |a| Ok(Value::Bool(a.text(0)?.starts_with(a.text(1)?)))),
    ("(string).endsWith(string) -> bool", Affix, |a| Ok(Value::Bool(a.text(0)?.ends_with(a.text(1)?)))),
    ("(string).lowerAscii() -> string", Read, |a| Ok(Value::text(a.text(0)?.to_ascii_lowercase()))),
    ("(string).upperAscii() -> string", Read, |a| Ok(Value::text(a.text(0)?.to_ascii_uppercase()))),
    ("(string).trim() -> string", Read, |a| Ok(Value::text(a.text(0)?.trim()))),
    ("(string).charAt(int) -> string", Scan, |a| {
        let from = offset(a.text(0)?, a.int(1)?)?;
        Ok(Value::text(a.text(0)?[from..].chars().next().map(String::from).unwrap_or_default()))
    }),
    ("(string).substring(int) -> string", Read, |a| Ok(Value::text(&a.text(0)?[offset(a.text(0)?, a.int(1)?)?..]))),
    ("(string).substring(int, int) -> string", Read, |a| {
        let (from, to) = (offset(a.text(0)?, a.int(1)?)?, offset(a.text(0)?, a.int(2)?)?);
        a.text(0)?.get(from..to).map(Value::text).ok_or(EvaluationError::OutOfBounds(a.int(2)?))
    }),
    ("(string).indexOf(string) -> int", Read, |a| position(a.text(0)?, 0, |text| text.find(a.text(1).ok()?))),
    ("(string).indexOf(string, int) -> int", Read, |a| match start(a)? {
        Some(from) => position(a.text(0)?, from, |text| text.find(a.text(1).ok()?)),
        None => Ok(Value::Int(-1)),
    }),
    ("(string).lastIndexOf(string) -> int", Read, |a| position(a.text(0)?, 0, |text| text.rfind(a.text(1).ok()?))),
    ("(string).lastIndexOf(string, int) -> int", Read, |a| {
        // The last match that begins at the position or before it.
        let Some(from) = start(a)? else { return Ok(Value::Int(-1)) };
        let (text, wanted) = (a.text(0)?, a.text(1)?);
        let end = text.ceil_char_boundary(from.saturating_add(wanted.len()));
        position(text, 0, |text| {
            text[..end].rmatch_indices(wanted).map(|(start, _)| start).find(|start| *start <= from)
        })
    }),
    ("(string).replace(string, string) -> string", Build, |a| replace(a, usize::MAX)),
    ("(string).replace(string, string, int) -> string", Build, |a| replace(a, limit(a.int(3)?))),
    ("(string).split(string) -> list<string>", Build, |a| split(a, usize::MAX)),
    ("(string).split(string, int) -> list<string>", Build, |a| split(a, limit(a.int(2)?))),
    ("(list<string>).join() -> string", Texts, |a| join(a, "")),
    ("(list<string>).join(string) -> string", Texts, |a| join(a, a.text(1)?)),
    ("strings.quote(string) -> string", Read, |a| Ok(Value::text(quote(a.text(0)?)))),
];

pub(super) const PATTERNS: &[Row] = &[
    ("(string).matches(string) -> bool", Search, |a| Ok(Value::Bool(pattern(a)?.is_match(a.text(0)?)))),
    ("matches(string, string) -> bool", Search, |a| Ok(Value::Bool(pattern(a)?.is_match(a.text(0)?)))),
    ("(string).find(string) -> string", Search, |a| {
        Ok(Value::text(pattern(a)?.find_all(a.text(0)?).next().unwrap_or_default()))
    }),
    ("(string).findAll(string) -> list<string>", Search, |a| find_all(a, usize::MAX)),
    ("(string).findAll(string, int) -> list<string>", Search, |a| find_all(a, limit(a.int(2)?))),
];

/// The pattern that the compiler prepared, or the one that the rule made.
fn pattern<'b>(a: &Arguments<'_, 'b>) -> Result<Cow<'b, Pattern>, EvaluationError> {
    match a.pattern {
        Some(pattern) => Ok(Cow::Borrowed(pattern)),
        None => a.text(1)?.parse::<Pattern>().map(Cow::Owned).map_err(|e| EvaluationError::invalid(e.to_string())),
    }
}

fn find_all<'a>(a: &Arguments<'a, '_>, limit: usize) -> Result<Value<'a>, EvaluationError> {
    Ok(Value::list(pattern(a)?.find_all(a.text(0)?).take(limit).map(Value::text).collect()))
}

fn length<'a>(text: &str) -> Result<Value<'a>, EvaluationError> {
    Ok(Value::Int(text.chars().count() as i64))
}

/// The byte at which a character begins. The position after the last character is valid.
fn offset(text: &str, position: i64) -> Result<usize, EvaluationError> {
    let characters = text.char_indices().map(|(offset, _)| offset).chain([text.len()]);
    let character = usize::try_from(position).ok().and_then(|position| characters.into_iter().nth(position));
    character.ok_or(EvaluationError::OutOfBounds(position))
}

/// The byte at which a search begins, after the third argument. A search from the end finds the empty text alone.
fn start(a: &Arguments<'_, '_>) -> Result<Option<usize>, EvaluationError> {
    let (text, position) = (a.text(0)?, a.index(2)?);
    let end = a.text(1)?.is_empty().then_some(text.len());
    Ok(text.char_indices().nth(position).map(|(offset, _)| offset).or(end))
}

/// The character that a search from the byte `from` finds, or -1.
fn position<'a>(text: &str, from: usize, find: impl Fn(&str) -> Option<usize>) -> Result<Value<'a>, EvaluationError> {
    let index = find(&text[from..]).map(|index| text[..from + index].chars().count() as i64);
    Ok(Value::Int(index.unwrap_or(-1)))
}

/// A negative number of results stands for all of them.
fn limit(number: i64) -> usize {
    usize::try_from(number).unwrap_or(usize::MAX)
}

fn replace<'a>(a: &mut Arguments<'a, '_>, limit: usize) -> Result<Value<'a>, EvaluationError> {
    let (text, old, new) = (a.text(0)?, a.text(1)?, a.text(2)?);
    let matches = text.matches(old).take(limit).count();
    a.budget.spend((matches as u64).saturating_mul(new.len() as u64) / 10)?;
    Ok(Value::text(text.replacen(old, new, matches)))
}

fn split<'a>(a: &Arguments<'a, '_>, limit: usize) -> Result<Value<'a>, EvaluationError> {
    let (text, separator) = (a.text(0)?, a.text(1)?);
    let parts: Vec<_> = match (separator, limit) {
        (_, 0) => Vec::new(),
        // Without a separator, each character is a part, and the last part has the rest.
        ("", limit) => {
            let ends = text.char_indices().skip(1).map(|(offset, _)| offset).take(limit - 1);
            let mut from = 0;
            let mut parts: Vec<_> = ends.map(|end| &text[std::mem::replace(&mut from, end)..end]).collect();
            parts.extend(Some(&text[from..]).filter(|rest| !rest.is_empty()));
            parts
        }
        (separator, limit) => text.splitn(limit, separator).collect(),
    };
    Ok(Value::list(parts.into_iter().map(Value::text).collect()))
}

fn join<'a>(a: &mut Arguments<'a, '_>, separator: &str) -> Result<Value<'a>, EvaluationError> {
    let mut joined = String::new();
    for (index, part) in a.list(0)?.iter().enumerate() {
        let Value::Text(part) = part? else { return Err(a.no_overload()) };
        a.budget.spend((part.len() + separator.len()) as u64 / 10)?;
        joined.push_str(if index > 0 { separator } else { "" });
        joined.push_str(&part);
    }
    Ok(Value::text(joined))
}

/// The text as a literal in double quotes.
pub(super) fn quote(text: &str) -> String {
    let mut quoted = String::with_capacity(text.len() + 2);
    quoted.push('"');
    for next in text.chars() {
        match next {
            '\x07' => quoted.push_str("\\a"),
            '\x08' => quoted.push_str("\\b"),
            '\x0c' => quoted.push_str("\\f"),
            '\n' => quoted.push_str("\\n"),
            '\r' => quoted.push_str("\\r"),
            '\t' => quoted.push_str("\\t"),
            '\x0b' => quoted.push_str("\\v"),
            '\\' | '"' => quoted.extend(['\\', next]),
            next => quoted.push(next),
        }
    }
    quoted.push('"');
    quoted
}
