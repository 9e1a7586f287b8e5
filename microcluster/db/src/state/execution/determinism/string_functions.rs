//! Linear-time replacements for SQLite's superlinear string functions. A single call to one of the built-in versions
//! can take minutes on strings of a few megabytes, and cannot be interrupted.
//!
//! The results match SQLite's. The work is proportional to the length of the arguments, and counts towards the
//! statement's limit.

use std::borrow::Cow;
use std::ffi::c_uint;
use std::sync::Arc;
use std::time::Duration;

use memchr::memmem;
use rusqlite::functions::{Context, FunctionFlags};
use rusqlite::types::ValueRef;
use rusqlite::{Connection, Error, Result, ffi};

use crate::entry::{Borrowed, RawText, VALUE_BYTES_MAX};
use crate::state::work_unit;

/// A low estimate of the time for one step of SQLite's virtual machine.
const STEP_NANOS: u64 = 10;
/// How many bytes a function reads in the time of one step of SQLite's virtual machine.
const BYTES_PER_STEP: usize = 64;
/// How many pairs of keys SQLite compares in this time.
const PAIRS_PER_STEP: u64 = 8;
/// SQLite's mark for texts that are JSON.
const JSON: c_uint = b'J' as c_uint;

/// The results depend only on the arguments, so indexes and checks may use these functions.
const FLAGS: FunctionFlags =
    FunctionFlags::SQLITE_UTF8.union(FunctionFlags::SQLITE_INNOCUOUS).union(FunctionFlags::SQLITE_DETERMINISTIC);

/// The limit of a statement, which long calls ask.
pub(in crate::state) trait Bound: Send + Sync + 'static {
    /// Adds steps, and returns whether the statement may continue.
    fn add(&self, steps: u64) -> bool;
}

/// The deadline of the current work unit.
pub(in crate::state) struct Deadline;

impl Bound for Deadline {
    fn add(&self, steps: u64) -> bool {
        work_unit::has_time_for(Duration::from_nanos(steps.saturating_mul(STEP_NANOS)))
    }
}

/// Adds the functions to `connection`.
pub(in crate::state) fn install<B: Bound>(connection: &Connection, bound: &Arc<B>) -> Result<()> {
    let limit_of = Arc::clone(bound);
    connection.create_scalar_function("instr", 2, FLAGS, move |context| instr(&*limit_of, context))?;
    let limit_of = Arc::clone(bound);
    connection.create_scalar_function("replace", 3, FLAGS, move |context| replace(&*limit_of, context))?;
    for (name, at_start, at_end) in [("trim", true, true), ("ltrim", true, false), ("rtrim", false, true)] {
        let limit_of = Arc::clone(bound);
        connection
            .create_scalar_function(name, 2, FLAGS, move |context| trim(&*limit_of, context, at_start, at_end))?;
    }
    let limit_of = Arc::clone(bound);
    connection.create_scalar_function("unhex", 2, FLAGS, move |context| unhex(&*limit_of, context))?;
    let limit_of = Arc::clone(bound);
    let is_json = FunctionFlags::SQLITE_RESULT_SUBTYPE;
    connection.create_scalar_function("json_patch", 2, FLAGS | is_json, move |context| {
        let patched = json_patch(&*limit_of, context, "SELECT json_patch(?1, ?2)")?.map(RawText);
        let mark = patched.as_ref().map(|_| JSON);
        Ok((patched, mark))
    })?;
    let limit_of = Arc::clone(bound);
    connection.create_scalar_function("jsonb_patch", 2, FLAGS, move |context| {
        json_patch(&*limit_of, context, "SELECT jsonb_patch(?1, ?2)")
    })
}

fn instr(bound: &impl Bound, context: &Context<'_>) -> Result<Option<i64>> {
    let (text, part) = (context.get_raw(0), context.get_raw(1));
    let is_binary = matches!((text, part), (ValueRef::Blob(_), ValueRef::Blob(_)));
    let (Some(text), Some(part)) = (text_of(text)?, text_of(part)?) else { return Ok(None) };
    count(bound, text.len() + part.len())?;
    let position = match part.first() {
        // Inside of a character, SQLite looks for nothing.
        Some(first) if !is_binary && is_continuation(*first) => text.starts_with(&part).then_some(0),
        _ => memmem::find(&text, &part),
    };
    let Some(at) = position else { return Ok(Some(0)) };
    let before = &text[..at];
    let characters = before.iter().skip(1).filter(|byte| is_binary || !is_continuation(**byte)).count();
    Ok(Some(1 + (characters + usize::from(at > 0)) as i64))
}

fn replace(bound: &impl Bound, context: &Context<'_>) -> Result<Option<RawText>> {
    let (Some(text), Some(part)) = (text_of(context.get_raw(0))?, text_of(context.get_raw(1))?) else {
        return Ok(None);
    };
    if part.first().is_none_or(|first| *first == 0) {
        return Ok(Some(RawText(text.into_owned())));
    }
    let Some(new) = text_of(context.get_raw(2))? else { return Ok(None) };
    count(bound, text.len() + part.len())?;
    let finder = memmem::Finder::new(&part);
    let length = if new.len() > part.len() {
        let length = text.len() + finder.find_iter(&text).count() * (new.len() - part.len());
        if length > VALUE_BYTES_MAX as usize {
            return Err(failure(ffi::SQLITE_TOOBIG));
        }
        count(bound, length)?;
        length
    } else {
        text.len()
    };
    let (mut replaced, mut copied) = (Vec::with_capacity(length), 0);
    for at in finder.find_iter(&text) {
        replaced.extend_from_slice(&text[copied..at]);
        replaced.extend_from_slice(&new);
        copied = at + part.len();
    }
    replaced.extend_from_slice(&text[copied..]);
    Ok(Some(RawText(replaced)))
}

fn trim(bound: &impl Bound, context: &Context<'_>, at_start: bool, at_end: bool) -> Result<Option<RawText>> {
    let (Some(text), Some(set)) = (text_of(context.get_raw(0))?, text_of(context.get_raw(1))?) else {
        return Ok(None);
    };
    count(bound, text.len() + set.len())?;
    let set = until_nul(&set);
    let is_valid = std::str::from_utf8(set).is_ok();
    let mut characters = split_characters(set);
    if is_valid {
        characters.sort_unstable();
    }
    let mut rest = &*text;
    // The length of a character of the set at one end of the text.
    let length_at = |rest: &[u8], is_start: bool| {
        if is_valid {
            // No character is the start or the end of another one.
            let mut lengths = 1..=rest.len().min(4);
            return Ok(lengths.find(|length| {
                let end = if is_start { &rest[..*length] } else { &rest[rest.len() - length..] };
                characters.binary_search(&end).is_ok()
            }));
        }
        count(bound, set.len())?;
        let is_at = |part: &&&[u8]| if is_start { rest.starts_with(part) } else { rest.ends_with(part) };
        Ok::<_, Error>(characters.iter().find(is_at).map(|part| part.len()))
    };
    while at_start && let Some(length) = length_at(rest, true)? {
        rest = &rest[length..];
    }
    while at_end && let Some(length) = length_at(rest, false)? {
        rest = &rest[..rest.len() - length];
    }
    Ok(Some(RawText(rest.to_vec())))
}

fn unhex(bound: &impl Bound, context: &Context<'_>) -> Result<Option<Vec<u8>>> {
    let (Some(text), Some(ignored)) = (text_of(context.get_raw(0))?, text_of(context.get_raw(1))?) else {
        return Ok(None);
    };
    count(bound, text.len() + ignored.len())?;
    let mut text = until_nul(&text);
    let mut rest = &*ignored;
    let mut characters = Vec::new();
    while !rest.is_empty() {
        characters.push(read_character(&mut rest));
    }
    characters.sort_unstable();
    let digit = |byte: u8| char::from(byte).to_digit(16);
    let mut bytes = Vec::with_capacity(text.len() / 2);
    while let Some(first) = text.first() {
        match (digit(*first), text.get(1).copied().and_then(digit)) {
            (Some(high), Some(low)) => {
                bytes.push((high << 4 | low) as u8);
                text = &text[2..];
            }
            (Some(_), None) => return Ok(None),
            (None, _) if characters.binary_search(&read_character(&mut text)).is_ok() => {}
            (None, _) => return Ok(None),
        }
    }
    Ok(Some(bytes))
}

/// SQLite compares each key of one object with those of the other.
fn json_patch(bound: &impl Bound, context: &Context<'_>, sql: &str) -> Result<Option<Vec<u8>>> {
    let keys = |index| match context.get_raw(index) {
        ValueRef::Text(text) => memchr::memchr_iter(b':', text).count() as u64,
        // In the binary form, a key and its value take at least three bytes.
        ValueRef::Blob(bytes) => bytes.len() as u64 / 3,
        _ => 0,
    };
    if !bound.add(keys(0).saturating_mul(keys(1)) / PAIRS_PER_STEP) {
        return Err(failure(ffi::SQLITE_INTERRUPT));
    }
    by_sqlite(sql, &[context.get_raw(0), context.get_raw(1)])
}

/// Counts the work of processing `bytes` bytes.
fn count(bound: &impl Bound, bytes: usize) -> Result<()> {
    let may_continue = bytes < BYTES_PER_STEP || bound.add((bytes / BYTES_PER_STEP) as u64);
    if may_continue { Ok(()) } else { Err(failure(ffi::SQLITE_INTERRUPT)) }
}

fn failure(code: i32) -> Error {
    Error::SqliteFailure(ffi::Error::new(code), None)
}

/// The value as a text; `None` for NULL.
fn text_of(value: ValueRef<'_>) -> Result<Option<Cow<'_, [u8]>>> {
    Ok(match value {
        ValueRef::Null => None,
        ValueRef::Text(bytes) | ValueRef::Blob(bytes) => Some(Cow::Borrowed(bytes)),
        ValueRef::Integer(number) => Some(Cow::Owned(number.to_string().into_bytes())),
        ValueRef::Real(_) => by_sqlite("SELECT CAST(?1 AS TEXT)", &[value])?.map(Cow::Owned),
    })
}

/// The text or blob that SQLite itself computes; `None` for NULL.
fn by_sqlite(sql: &str, arguments: &[ValueRef<'_>]) -> Result<Option<Vec<u8>>> {
    thread_local! {
        static SQLITE: Result<Connection> = Connection::open_in_memory();
    }
    SQLITE.with(|connection| {
        let connection = connection.as_ref().map_err(|_| failure(ffi::SQLITE_NOMEM))?;
        let arguments = arguments.iter().map(|value| Borrowed(*value));
        connection.prepare_cached(sql)?.query_row(rusqlite::params_from_iter(arguments), |row| {
            match row.get_ref(0)? {
                ValueRef::Text(bytes) | ValueRef::Blob(bytes) => Ok(Some(bytes.to_vec())),
                _ => Ok(None),
            }
        })
    })
}

fn until_nul(text: &[u8]) -> &[u8] {
    &text[..memchr::memchr(0, text).unwrap_or(text.len())]
}

fn is_continuation(byte: u8) -> bool {
    byte & 0xC0 == 0x80
}

/// The characters of a text as SQLite sees them, also in one that is not valid UTF-8.
fn split_characters(mut text: &[u8]) -> Vec<&[u8]> {
    let mut characters = Vec::new();
    while !text.is_empty() {
        let mut rest = text;
        read_character(&mut rest);
        characters.push(&text[..text.len() - rest.len()]);
        text = rest;
    }
    characters
}

/// Reads the first character of a text as SQLite does, also in one that is not valid UTF-8.
fn read_character(text: &mut &[u8]) -> u32 {
    let Some((first, mut rest)) = text.split_first() else { return 0 };
    let mut character = u32::from(*first);
    if *first >= 0xC0 {
        character = u32::from(match first {
            0xC0..=0xDF => first & 0x1F,
            0xE0..=0xEF => first & 0x0F,
            0xF0..=0xF7 => first & 0x07,
            0xF8..=0xFB => first & 0x03,
            0xFD => 1,
            _ => 0,
        });
        while let Some((next, behind)) = rest.split_first().filter(|(next, _)| is_continuation(**next)) {
            character = character << 6 | u32::from(next & 0x3F);
            rest = behind;
        }
        if character < 0x80 || character & 0xFFFF_F800 == 0xD800 {
            character = 0xFFFD;
        }
    }
    *text = rest;
    character
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use proptest::prelude::*;
    use rusqlite::types::Value;

    use super::*;
    use crate::support::fuzz::cases;

    /// As many steps as a statement may take.
    struct Steps(AtomicU64);

    impl Bound for Steps {
        fn add(&self, steps: u64) -> bool {
            self.0.fetch_add(steps, Ordering::Relaxed) + steps < 3_000_000
        }
    }

    fn with_functions() -> Connection {
        let connection = Connection::open_in_memory().unwrap();
        install(&connection, &Arc::new(Steps(AtomicU64::new(0)))).unwrap();
        connection
    }

    /// Short texts of few characters, so that they often contain each other. Some are not valid UTF-8.
    fn value() -> impl Strategy<Value = Value> {
        let bytes = prop_oneof![
            proptest::sample::select(vec![
                "a",
                "b",
                "é",
                "\u{10000}",
                "0",
                "F",
                " ",
                "\0",
                "e\u{301}",
                "{\"a\":",
                "1}"
            ])
            .prop_map(|part| part.as_bytes().to_vec()),
            proptest::sample::select(vec![0x80, 0xA9, 0xC3, 0xE0, 0xF0, 0xFE, 0xFF]).prop_map(|byte| vec![byte]),
        ];
        let bytes = proptest::collection::vec(bytes, 0..7).prop_map(|parts| parts.concat());
        prop_oneof![
            8 => (bytes, any::<bool>()).prop_map(|(bytes, is_text)| Value::Blob(if is_text { [b"t", &*bytes].concat() } else { bytes })),
            1 => Just(Value::Null),
            1 => (-20..200_i64).prop_map(Value::Integer),
            1 => proptest::sample::select(vec![0.1, 1e100, -0.0, 1e15, 123.456, f64::INFINITY]).prop_map(Value::Real),
        ]
    }

    proptest! {
        #![proptest_config(cases(4_000))]

        #[test]
        fn results_are_those_of_sqlite(a in value(), b in value(), c in value(), as_text in any::<[bool; 3]>()) {
            thread_local! {
                static BOTH: (Connection, Connection) = (Connection::open_in_memory().unwrap(), with_functions());
            }
            let cast = |index: usize| {
                let number = index + 1;
                if as_text[index] { format!("CAST(?{number} AS TEXT)") } else { format!("?{number}") }
            };
            let (x, y, z) = (cast(0), cast(1), cast(2));
            let call = format!(
                "SELECT instr({x}, {y}), replace({x}, {y}, {z}), trim({x}, {y}), ltrim({x}, {y}), rtrim({x}, {y}), \
                 unhex({x}, {y}), typeof(replace({x}, {y}, {z})), ?3"
            );
            BOTH.with(|(sqlite, ours)| {
                let read = |connection: &Connection| {
                    let mut statement = connection.prepare_cached(&call).unwrap();
                    statement.query_row((&a, &b, &c), |row| {
                        Ok((0..8).map(|index| format!("{:?}", row.get_ref(index).unwrap())).collect::<Vec<_>>())
                    }).unwrap()
                };
                prop_assert_eq!(read(ours), read(sqlite), "{}", call);
                Ok(())
            })?;
        }
    }

    #[test]
    #[ignore = "slow"]
    fn long_texts_take_no_longer_than_others() {
        let connection = with_functions();
        let sql = "WITH t(a, b) AS (SELECT printf('%.*c', 9000000, 'a'), printf('%.*c', 4000000, 'a') || 'b')
            SELECT instr(a, b) + length(replace(a, b, '')) + length(trim(a, b)) + length(unhex(a, b)) FROM t";
        // With SQLite's own functions, this takes hours.
        assert_eq!(connection.query_row(sql, (), |row| row.get::<_, i64>(0)).unwrap(), 9_000_000 + 4_500_000);
    }

    #[test]
    fn a_patch_of_json_is_json() {
        let connection = with_functions();
        let sql =
            "SELECT json_array(json_patch('{\"a\":1}', '{\"a\":null,\"b\":2}')) || typeof(jsonb_patch('{}', '{}'))
            || ifnull(json_patch(NULL, '{}'), '-')";
        assert_eq!(connection.query_row(sql, (), |row| row.get::<_, String>(0)).unwrap(), "[{\"b\":2}]blob-");
        let error = connection.query_row("SELECT json_patch('{', '{}')", (), |_| Ok(())).unwrap_err();
        assert!(error.to_string().contains("malformed JSON"), "{error}");
    }

    #[test]
    fn work_beyond_the_limit_interrupts_the_statement() {
        let connection = with_functions();
        let keys = "(SELECT json_group_object('key' || value, 1) FROM generate)";
        let long = format!(
            "WITH RECURSIVE generate(value) AS (SELECT 1 UNION ALL SELECT value + 1 FROM generate LIMIT 9000)
             SELECT json_patch({keys}, {keys})"
        );
        let many = "WITH RECURSIVE n(x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM n LIMIT 1000)
            SELECT sum(instr(t, x)) FROM n, (SELECT printf('%.*c', 1000000, 'a') AS t)";
        for sql in [&*long, many] {
            let error = connection.query_row(sql, (), |_| Ok(())).unwrap_err();
            assert_eq!(error.sqlite_error_code(), Some(rusqlite::ErrorCode::OperationInterrupted), "{error}");
        }
    }
}
