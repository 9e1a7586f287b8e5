//! The values of a row, and their conversions between storage classes.
//!
//! `try_get` checks the storage class first. `try_get_unchecked`, which the `query!` macros use, does not, and relies
//! on SQLite's conversions: for example, a `NUMERIC` column stores `2.0` as an integer.

use std::borrow::Cow;
use std::str::FromStr;

use microcluster::db::Value;
use sqlx_core::error::BoxDynError;
use sqlx_core::value::ValueRef;

use super::Sqlite;
use super::type_info::{DataType, SqliteTypeInfo};

/// An owned value of a row.
#[derive(Debug, Clone)]
pub struct SqliteValue {
    value: Value,
    column: DataType,
}

/// A value borrowed from a row.
#[derive(Debug, Clone)]
pub struct SqliteValueRef<'r> {
    pub(super) value: &'r Value,
    /// The type of a NULL.
    pub(super) column: DataType,
}

impl<'r> SqliteValueRef<'r> {
    pub(super) fn integer(&self) -> i64 {
        match self.value {
            Value::Null => 0,
            Value::Integer(integer) => *integer,
            Value::Real(real) => *real as i64,
            Value::Text(text) => integer_prefix(text),
            Value::Blob(bytes) => integer_prefix(&String::from_utf8_lossy(bytes)),
        }
    }

    pub(super) fn real(&self) -> f64 {
        match self.value {
            Value::Null => 0.0,
            Value::Integer(integer) => *integer as f64,
            Value::Real(real) => *real,
            Value::Text(text) => real_prefix(text),
            Value::Blob(bytes) => real_prefix(&String::from_utf8_lossy(bytes)),
        }
    }

    pub(super) fn text(&self) -> Result<Cow<'r, str>, BoxDynError> {
        match self.value {
            Value::Integer(integer) => Ok(integer.to_string().into()),
            Value::Real(real) => Ok(format!("{real:?}").into()),
            _ => self.borrowed_text().map(Cow::Borrowed),
        }
    }

    pub(super) fn bytes(&self) -> Result<Cow<'r, [u8]>, BoxDynError> {
        match self.value {
            Value::Integer(_) | Value::Real(_) => Ok(self.text()?.into_owned().into_bytes().into()),
            _ => self.borrowed_bytes().map(Cow::Borrowed),
        }
    }

    pub(super) fn borrowed_text(&self) -> Result<&'r str, BoxDynError> {
        match self.value {
            Value::Text(text) => Ok(text),
            _ => Ok(std::str::from_utf8(self.borrowed_bytes()?)?),
        }
    }

    pub(super) fn borrowed_bytes(&self) -> Result<&'r [u8], BoxDynError> {
        match self.value {
            Value::Null => Ok(&[]),
            Value::Text(text) => Ok(text.as_bytes()),
            Value::Blob(bytes) => Ok(bytes),
            Value::Integer(_) | Value::Real(_) => {
                Err("the value is a number: decode it as a number or a `String`, or cast it to TEXT".into())
            }
        }
    }
}

/// The integer at the start of `text`, clamped to 64 bits, or 0.
fn integer_prefix(text: &str) -> i64 {
    let text = text.trim_ascii_start();
    let sign = if text.starts_with('-') { -1 } else { 1 };
    let digits = text.strip_prefix(['-', '+']).unwrap_or(text).bytes().take_while(u8::is_ascii_digit);
    digits.fold(0, |sum: i64, digit| sum.saturating_mul(10).saturating_add(sign * i64::from(digit - b'0')))
}

/// The number at the start of `text`, or 0.
fn real_prefix(text: &str) -> f64 {
    let text = text.trim_ascii_start().as_bytes();
    let skip_one = |at: usize, of: &[u8]| at + usize::from(text.get(at).is_some_and(|byte| of.contains(byte)));
    let skip_digits = |at: usize| at + text[at..].iter().take_while(|byte| byte.is_ascii_digit()).count();
    let mantissa = skip_digits(skip_one(skip_digits(skip_one(0, b"+-")), b"."));
    let exponent = skip_digits(skip_one(skip_one(mantissa, b"eE"), b"+-"));
    let parse = |end: usize| f64::from_str(std::str::from_utf8(&text[..end]).ok()?).ok();
    parse(exponent).or_else(|| parse(mantissa)).unwrap_or(0.0)
}

impl sqlx_core::value::Value for SqliteValue {
    type Database = Sqlite;

    fn as_ref(&self) -> SqliteValueRef<'_> {
        SqliteValueRef { value: &self.value, column: self.column }
    }

    fn type_info(&self) -> Cow<'_, SqliteTypeInfo> {
        Cow::Owned(self.as_ref().type_info().into_owned())
    }

    fn is_null(&self) -> bool {
        matches!(self.value, Value::Null)
    }
}

impl<'r> ValueRef<'r> for SqliteValueRef<'r> {
    type Database = Sqlite;

    fn to_owned(&self) -> SqliteValue {
        SqliteValue { value: self.value.clone(), column: self.column }
    }

    fn type_info(&self) -> Cow<'_, SqliteTypeInfo> {
        Cow::Owned(SqliteTypeInfo(if self.is_null() { self.column } else { DataType::of(self.value) }))
    }

    fn is_null(&self) -> bool {
        matches!(self.value, Value::Null)
    }
}
