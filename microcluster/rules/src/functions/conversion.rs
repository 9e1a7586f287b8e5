//! Type conversion functions.

use super::{Arguments, Row};
use crate::EvaluationError;
use crate::cost::Cost::*;
use crate::value::Value;
use crate::value::time::{Duration, Timestamp};

pub(super) const CONVERSIONS: &[Row] = &[
    ("dyn(A) -> dyn", Fixed, |a| a.value(0).cloned()),
    ("type(A) -> type", Fixed, |a| Ok(Value::Type(a.value(0)?.type_name()))),
    ("bool(bool) -> bool", Fixed, |a| a.value(0).cloned()),
    ("bool(string) -> bool", Fixed, |a| match a.text(0)? {
        "1" | "t" | "true" | "TRUE" | "True" | "T" => Ok(Value::Bool(true)),
        "0" | "f" | "false" | "FALSE" | "False" | "F" => Ok(Value::Bool(false)),
        _ => Err(unreadable(a)),
    }),
    ("int(int) -> int", Fixed, |a| a.value(0).cloned()),
    ("int(uint) -> int", Fixed, |a| i64::try_from(a.uint(0)?).map(Value::Int).map_err(|_| a.overflow())),
    ("int(double) -> int", Fixed, |a| {
        let value = a.double(0)?;
        // The bounds are those that a double holds exactly.
        let fits = value > i64::MIN as f64 && value < i64::MAX as f64;
        if fits { Ok(Value::Int(value as i64)) } else { Err(a.overflow()) }
    }),
    ("int(string) -> int", Fixed, |a| parsed(a, |text| text.parse().ok()).map(Value::Int)),
    ("int(timestamp) -> int", Fixed, |a| Ok(Value::Int(a.timestamp(0)?.seconds()))),
    ("uint(uint) -> uint", Fixed, |a| a.value(0).cloned()),
    ("uint(int) -> uint", Fixed, |a| u64::try_from(a.int(0)?).map(Value::Uint).map_err(|_| a.overflow())),
    ("uint(double) -> uint", Fixed, |a| {
        let value = a.double(0)?;
        let fits = value >= 0.0 && value < u64::MAX as f64;
        if fits { Ok(Value::Uint(value as u64)) } else { Err(a.overflow()) }
    }),
    ("uint(string) -> uint", Fixed, |a| parsed(a, |text| text.parse().ok()).map(Value::Uint)),
    ("double(double) -> double", Fixed, |a| a.value(0).cloned()),
    ("double(int) -> double", Fixed, |a| Ok(Value::Double(a.int(0)? as f64))),
    ("double(uint) -> double", Fixed, |a| Ok(Value::Double(a.uint(0)? as f64))),
    ("double(string) -> double", Fixed, |a| parsed(a, |text| text.parse().ok()).map(Value::Double)),
    ("string(string) -> string", Fixed, |a| a.value(0).cloned()),
    ("string(bool) -> string", Fixed, |a| Ok(Value::text(a.bool(0)?.to_string()))),
    ("string(int) -> string", Fixed, |a| Ok(Value::text(a.int(0)?.to_string()))),
    ("string(uint) -> string", Fixed, |a| Ok(Value::text(a.uint(0)?.to_string()))),
    ("string(double) -> string", Fixed, |a| Ok(Value::text(double(a.double(0)?)))),
    ("string(bytes) -> string", Read, |a| {
        let text =
            std::str::from_utf8(a.bytes(0)?).map_err(|_| EvaluationError::invalid("the bytes are not valid UTF-8"))?;
        Ok(Value::text(text))
    }),
    ("string(timestamp) -> string", Fixed, |a| Ok(Value::text(a.timestamp(0)?.to_string()))),
    ("string(duration) -> string", Fixed, |a| Ok(Value::text(a.duration(0)?.to_string()))),
    ("string(ip) -> string", Fixed, |a| Ok(Value::text(a.ip(0)?.to_string()))),
    ("string(cidr) -> string", Fixed, |a| Ok(Value::text(a.cidr(0)?.to_string()))),
    ("bytes(bytes) -> bytes", Fixed, |a| a.value(0).cloned()),
    ("bytes(string) -> bytes", Read, |a| Ok(Value::Bytes(a.text(0)?.as_bytes().into()))),
    ("timestamp(timestamp) -> timestamp", Fixed, |a| a.value(0).cloned()),
    ("timestamp(int) -> timestamp", Fixed, |a| {
        Timestamp::from_seconds(a.int(0)?).map(Value::Timestamp).ok_or(a.overflow())
    }),
    ("timestamp(string) -> timestamp", Fixed, |a| {
        Timestamp::parse(a.text(0)?).map(Value::Timestamp).ok_or_else(|| unreadable(a))
    }),
    ("duration(duration) -> duration", Fixed, |a| a.value(0).cloned()),
    ("duration(string) -> duration", Fixed, |a| parsed(a, Duration::parse).map(Value::Duration)),
];

/// Parses a number or duration. Longer texts are rejected unread, so that the cost is fixed.
fn parsed<T>(a: &Arguments<'_, '_>, parse: fn(&str) -> Option<T>) -> Result<T, EvaluationError> {
    Some(a.text(0)?).filter(|text| text.len() <= 1000).and_then(parse).ok_or_else(|| unreadable(a))
}

/// A conversion has the name of the type that it returns.
fn unreadable(a: &Arguments<'_, '_>) -> EvaluationError {
    EvaluationError::invalid(format!("'{:.40}' is not a valid {}", a.text(0).unwrap_or_default(), a.name))
}

/// The shortest text that reads as this number. Very large and small numbers have an exponent.
pub(super) fn double(value: f64) -> String {
    if value.is_nan() {
        return "NaN".into();
    }
    if value.is_infinite() {
        return if value > 0.0 { "+Inf".into() } else { "-Inf".into() };
    }
    let scientific = format!("{value:e}");
    let (digits, exponent) = scientific.split_once('e').unwrap_or((&scientific, "0"));
    let exponent: i32 = exponent.parse().unwrap_or(0);
    if !(-4..6).contains(&exponent) {
        return format!("{digits}e{}{:02}", if exponent < 0 { '-' } else { '+' }, exponent.abs());
    }
    value.to_string()
}
