//! JSON encoding of SQL values and results. Rows are written directly into the response, without building a JSON tree.

use std::cell::Cell;
use std::convert::Infallible;

use axum::extract::FromRequestParts;
use http::header::USER_AGENT;
use http::request::Parts;
use microcluster_client::internal::QueryString;

use crate::api::Describe;
use crate::db::{AsInternal, QueryResult, Value};

pub(super) const HEAD: &[u8] =
    br#"{"type":"sync","status":"Success","status_code":200,"operation":"","error_code":0,"error":"","metadata":{"Results":"#;
pub(super) const TAIL: &[u8] = b"}}";
const HEX_DIGITS: &[u8; 16] = b"0123456789abcdef";
/// The longest number with its comma.
const SCALAR_BYTES: usize = 25;
/// The fields of a result without its columns and rows.
const RESULT_BYTES: usize = 96;
/// A vector or a string without its content, and the allocator's overhead.
const ALLOCATION_BYTES: usize = 40;

/// The user agents that expect every string to be plain.
const AGENTS_WITHOUT_TAGS: [&[u8]; 2] = [
    b"Go-http-client/",
    // Only for 0.2.0: its `microctl` reads the names of tables and columns as plain strings.
    b"microcluster-client/0.2.",
];

/// Whether the response marks the strings that look like another type.
#[derive(Clone, Copy)]
pub(super) struct TextTags(pub bool);

impl Describe for TextTags {}

impl<S: Sync> FromRequestParts<S> for TextTags {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _state: &S) -> Result<TextTags, Infallible> {
        let agent = parts.headers.get(USER_AGENT).map_or(&[][..], |agent| agent.as_bytes());
        let expects_plain = AGENTS_WITHOUT_TAGS.iter().any(|prefix| agent.starts_with(prefix));
        Ok(TextTags(!expects_plain || QueryString::of(&parts.uri).flag("tagged")))
    }
}

/// How many bytes results need.
pub(super) struct Sizes {
    pub rows: usize,
    /// An upper bound.
    pub json: usize,
}

pub(super) fn sizes(results: &[QueryResult]) -> Sizes {
    let mut sizes = Sizes { rows: size_of_val(results), json: HEAD.len() + (1 + results.len()) * RESULT_BYTES };
    for result in results {
        let QueryResult::Rows { columns, rows } = result else { continue };
        sizes.rows += columns.iter().map(|column| ALLOCATION_BYTES + column.len()).sum::<usize>();
        sizes.json += columns.iter().map(|column| text_size(column)).sum::<usize>();
        sizes.rows += rows.len() * ALLOCATION_BYTES;
        sizes.json += rows.len() * "[],".len();
        for value in rows.iter().flatten() {
            sizes.rows += value.internal().size();
            sizes.json += match value {
                Value::Null | Value::Integer(_) | Value::Real(_) => SCALAR_BYTES,
                Value::Text(text) => text_size(text),
                Value::Blob(bytes) => SCALAR_BYTES + 2 * bytes.len(),
            };
        }
    }
    sizes
}

/// An upper bound on the size of a string in JSON.
pub(super) fn text_size(text: &str) -> usize {
    let escape = |byte| match byte {
        b'"' | b'\\' | b'\n' | b'\r' | b'\t' => 1,
        ..b' ' => 5,
        _ => 0,
    };
    // Without an early exit, the compiler vectorises this scan.
    let has_escapes = text.bytes().fold(false, |has, byte| has | (byte < b' ') | (byte == b'"') | (byte == b'\\'));
    r#"{"text":""},"#.len() + text.len() + if has_escapes { text.bytes().map(escape).sum() } else { 0 }
}

/// The whole response, including the envelope. `writes` tells by index whether a statement wrote the rows that it
/// returns. `is_tagged` marks the strings that look like another type.
pub(super) fn results(
    results: &[QueryResult],
    capacity: usize,
    is_tagged: bool,
    writes: impl Fn(usize) -> bool,
) -> Vec<u8> {
    let mut out = Vec::with_capacity(capacity);
    out.extend_from_slice(HEAD);
    if results.is_empty() {
        out.extend_from_slice(b"null");
    } else {
        let index = Cell::new(0);
        list(&mut out, results, |out, result| {
            write_result(out, result, is_tagged, writes(index.replace(index.get() + 1)))
        });
    }
    out.extend_from_slice(TAIL);
    out
}

fn write_result(out: &mut Vec<u8>, result: &QueryResult, is_tagged: bool, writes: bool) {
    match result {
        QueryResult::Rows { columns, rows } => {
            write_rows_start(out, columns);
            list(out, rows, |out, row| write_row(out, row, is_tagged));
            out.extend_from_slice(br#","rows_affected":"#);
            write_number(out, if writes { rows.len() } else { 0 });
        }
        QueryResult::Changed { rows_affected } => {
            out.extend_from_slice(br#"{"type":"exec","columns":null,"rows":null,"rows_affected":"#);
            write_number(out, rows_affected);
        }
    }
    out.push(b'}');
}

/// A result up to its list of rows.
pub(super) fn write_rows_start(out: &mut Vec<u8>, columns: &[String]) {
    out.extend_from_slice(br#"{"type":"select","columns":"#);
    list(out, columns, |out, column| write_text(out, column));
    out.extend_from_slice(br#","rows":"#);
}

pub(super) fn write_row(out: &mut Vec<u8>, row: &[Value], is_tagged: bool) {
    list(out, row, |out, value| write_value(out, value, is_tagged));
}

fn write_value(out: &mut Vec<u8>, value: &Value, is_tagged: bool) {
    match value {
        Value::Null => out.extend_from_slice(b"null"),
        Value::Integer(integer) => write_number(out, integer),
        Value::Real(real) if real.is_finite() => {
            // This always writes a point or an exponent, so that the number stays a real one.
            write_number(out, real);
        }
        // JSON cannot express infinity. SQLite can read these words back.
        Value::Real(real) if *real > 0.0 => out.extend_from_slice(br#""Inf""#),
        Value::Real(_) => out.extend_from_slice(br#""-Inf""#),
        Value::Text(text) if is_tagged && is_ambiguous(text) => {
            out.extend_from_slice(br#"{"text":"#);
            write_text(out, text);
            out.push(b'}');
        }
        Value::Text(text) => write_text(out, text),
        Value::Blob(bytes) => {
            out.reserve(bytes.len() * 2 + 5);
            out.extend_from_slice(b"\"x'");
            for byte in bytes {
                out.push(HEX_DIGITS[usize::from(byte >> 4)]);
                out.push(HEX_DIGITS[usize::from(byte & 15)]);
            }
            out.extend_from_slice(b"'\"");
        }
    }
}

/// Whether a client could mistake a string for a blob or an infinite number.
fn is_ambiguous(text: &str) -> bool {
    matches!(text, "Inf" | "-Inf") || text.starts_with("x'") && text.ends_with('\'')
}

fn write_text(out: &mut Vec<u8>, text: &str) {
    // Writing a string to a vector cannot fail.
    serde_json::to_writer(out, text).unwrap_or(());
}

fn list<T>(out: &mut Vec<u8>, items: &[T], write: impl Fn(&mut Vec<u8>, &T)) {
    out.push(b'[');
    for (index, item) in items.iter().enumerate() {
        if index > 0 {
            out.push(b',');
        }
        write(out, item);
    }
    out.push(b']');
}

fn write_number(out: &mut Vec<u8>, number: impl serde::Serialize) {
    // Writing to a vector cannot fail.
    serde_json::to_writer(out, &number).unwrap_or(());
}

#[cfg(test)]
mod tests {
    use microcluster_client::{Envelope, SqlResult, SqlResults};
    use serde_json::json;

    use super::*;

    fn written(responses: &[QueryResult]) -> Envelope<SqlResults> {
        serde_json::from_slice(&results(responses, 0, false, |_| false)).unwrap()
    }

    #[test]
    fn results_can_be_read_as_the_wire_types() {
        let rows = vec![
            vec![Value::Null, Value::Integer(i64::MIN), Value::Real(2.0), Value::Real(1e300)],
            vec![
                Value::Text("<&>\"\n\u{0}é".into()),
                Value::Integer(i64::MAX),
                Value::Blob(vec![0, 255, 16]),
                Value::Real(f64::NEG_INFINITY),
            ],
        ];
        let columns = vec!["a\"".to_owned(), "b".into(), "c".into(), "d".into()];
        let responses = [
            QueryResult::Rows { columns: columns.clone(), rows },
            QueryResult::Changed { rows_affected: 3 },
            QueryResult::Rows { columns: vec!["x".into()], rows: vec![] },
        ];
        let expected = vec![
            SqlResult::select(
                columns,
                vec![
                    vec![json!(null), json!(i64::MIN), json!(2.0), json!(1e300)],
                    vec![json!("<&>\"\n\u{0}é"), json!(i64::MAX), json!("x'00ff10'"), json!("-Inf")],
                ],
            ),
            SqlResult::exec(3),
            SqlResult::select(vec!["x".into()], vec![]),
        ];
        assert_eq!(written(&responses), Envelope::success(SqlResults::from(expected)));
    }

    #[test]
    fn results_of_no_statement_are_null() {
        assert_eq!(written(&[]), Envelope::success(SqlResults::default()));
    }

    #[test]
    fn the_estimated_size_is_an_upper_bound_that_is_close() {
        let long = [Value::Text("\"\u{1}é".repeat(1000)), Value::Blob(vec![0; 1000])];
        let short = [Value::Integer(i64::MIN), Value::Real(-f64::MIN_POSITIVE), Value::Text("Inf".into())];
        let responses = [QueryResult::Rows { columns: vec!["a".into()], rows: vec![long.into(), short.into()] }];
        let (written, estimated) = (results(&responses, 0, true, |_| false).len(), sizes(&responses).json);
        assert!((written..written + 200).contains(&estimated), "{estimated} for {written}");
    }
}
