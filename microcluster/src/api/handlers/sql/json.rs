//! JSON encoding of SQL values and results. Rows are written directly into the response, without building a JSON tree.

use std::cell::Cell;
use std::io::Write;

use serde_json::Value as Json;

use crate::db::{QueryResult, Value};
use crate::error::Error;

const HEAD: &[u8] =
    br#"{"type":"sync","status":"Success","status_code":200,"operation":"","error_code":0,"error":"","metadata":{"Results":"#;
const TAIL: &[u8] = b"}}";
const HEX_DIGITS: &[u8; 16] = b"0123456789abcdef";

/// Reads one parameter of a request. It accepts blobs as [`results`] writes them, so that clients can write back what
/// they read.
pub(super) fn value((index, json): (usize, Json)) -> Result<Value, Error> {
    let reject = |what| {
        let number = index + 1;
        Error::bad_request(format!(
            "parameter ?{number} is {what}; a parameter must be null, true, false, a number, a string, {{\"text\": \
             …}} or {{\"blob\": …}} with hexadecimal digits"
        ))
    };
    match json {
        Json::Null => Ok(Value::Null),
        Json::Bool(flag) => Ok(Value::Integer(flag.into())),
        Json::String(text) => {
            let digits = text.strip_prefix("x'").and_then(|rest| rest.strip_suffix('\''));
            Ok(digits.and_then(bytes).map_or(Value::Text(text), Value::Blob))
        }
        Json::Number(number) => match (number.as_i64(), number.is_u64(), number.as_f64()) {
            (Some(integer), _, _) => Ok(Value::Integer(integer)),
            (None, true, _) => Err(reject("an integer outside the signed 64-bit range")),
            (None, false, Some(real)) => Ok(Value::Real(real)),
            (None, false, None) => Err(reject("a number that cannot be represented")),
        },
        Json::Array(_) => Err(reject("a list")),
        Json::Object(fields) => {
            let mut fields = fields.into_iter();
            match (fields.next(), fields.next()) {
                (Some((kind, Json::String(text))), None) if kind == "text" => Ok(Value::Text(text)),
                (Some((kind, Json::String(digits))), None) if kind == "blob" => {
                    bytes(&digits.to_ascii_lowercase()).map(Value::Blob).ok_or_else(|| reject("not a valid blob"))
                }
                _ => Err(reject("an unsupported object")),
            }
        }
    }
}

/// Reads lower-case hexadecimal digits.
fn bytes(digits: &str) -> Option<Vec<u8>> {
    let digit = |digit: u8| HEX_DIGITS.iter().position(|known| *known == digit).map(|value| value as u8);
    let pairs = digits.as_bytes().chunks(2);
    pairs.map(|pair| if let [high, low] = pair { Some((digit(*high)? << 4) | digit(*low)?) } else { None }).collect()
}

/// The whole answer, including the envelope. `writes` tells by index whether a statement wrote the rows that it
/// returns. `is_tagged` marks the strings that look like another type.
pub(super) fn results(results: &[QueryResult], is_tagged: bool, writes: impl Fn(usize) -> bool) -> Vec<u8> {
    let mut out = Vec::with_capacity(256);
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
            out.extend_from_slice(br#"{"type":"select","columns":"#);
            list(out, columns, |out, column| write_text(out, column));
            out.extend_from_slice(br#","rows":"#);
            list(out, rows, |out, row| list(out, row, |out, value| write_value(out, value, is_tagged)));
            put(out, format_args!(r#","rows_affected":{}}}"#, if writes { rows.len() } else { 0 }));
        }
        QueryResult::Changed { rows_affected } => {
            out.extend_from_slice(br#"{"type":"exec","columns":null,"rows":null,"rows_affected":"#);
            put(out, format_args!("{rows_affected}}}"));
        }
    }
}

fn write_value(out: &mut Vec<u8>, value: &Value, is_tagged: bool) {
    match value {
        Value::Null => out.extend_from_slice(b"null"),
        Value::Integer(integer) => put(out, format_args!("{integer}")),
        Value::Real(real) if real.is_finite() => {
            // This always writes a point or an exponent, so that the number stays a real one.
            serde_json::to_writer(&mut *out, real).unwrap_or(());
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
    // Writing a text to a vector cannot fail.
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

fn put(out: &mut Vec<u8>, text: std::fmt::Arguments<'_>) {
    // Writing to a vector cannot fail.
    out.write_fmt(text).unwrap_or(());
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use microcluster_client::{Envelope, SqlResult, SqlResults};
    use serde_json::json;

    use super::*;

    fn written(answers: &[QueryResult]) -> Envelope<SqlResults> {
        serde_json::from_slice(&results(answers, false, |_| false)).unwrap()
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
        let answers = [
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
        assert_eq!(written(&answers), Envelope::success(SqlResults { results: Some(expected) }));
    }

    #[test]
    fn results_of_no_statement_are_null() {
        assert_eq!(written(&[]), Envelope::success(SqlResults { results: None }));
    }

    #[test]
    fn parameters_keep_their_exact_value_or_are_refused() {
        let good = [
            (json!(null), Value::Null),
            (json!(true), Value::Integer(1)),
            (json!(i64::MAX), Value::Integer(i64::MAX)),
            (json!(1.5), Value::Real(1.5)),
            (json!("x"), Value::Text("x".into())),
            (json!("x'00ff'"), Value::Blob(vec![0, 255])),
            (json!("x''"), Value::Blob(vec![])),
            (json!("x'0'"), Value::Text("x'0'".into())),
            (json!("x'FF'"), Value::Text("x'FF'".into())),
            (json!({"text": "x'00ff'"}), Value::Text("x'00ff'".into())),
            (json!({"blob": "00Ff"}), Value::Blob(vec![0, 255])),
        ];
        for (json, expected) in good {
            assert_eq!(value((0, json)).unwrap(), expected);
        }
        for json in
            [json!(u64::MAX), json!([1]), json!({"a": 1}), json!({"blob": "0"}), json!({"blob": "00", "text": ""})]
        {
            let error = value((1, json)).unwrap_err();
            assert_eq!(error.status(), 400);
            assert!(error.message().contains("?2"), "{error}");
        }
    }
}
