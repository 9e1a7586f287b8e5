//! Arithmetic and comparisons.

use std::cmp::Ordering;

use super::{Arguments, Row};
use crate::EvaluationError;
use crate::cost::Cost::*;
use crate::types::Order;
use crate::value::{Key, List, Value, contains, equal, order};

pub(super) const ARITHMETIC: &[Row] = &[
    ("+(int, int) -> int", Fixed, |a| a.int(0)?.checked_add(a.int(1)?).map(Value::Int).ok_or(a.overflow())),
    ("+(uint, uint) -> uint", Fixed, |a| a.uint(0)?.checked_add(a.uint(1)?).map(Value::Uint).ok_or(a.overflow())),
    ("+(double, double) -> double", Fixed, |a| Ok(Value::Double(a.double(0)? + a.double(1)?))),
    ("+(string, string) -> string", Join, |a| Ok(Value::text([a.text(0)?, a.text(1)?].concat()))),
    ("+(bytes, bytes) -> bytes", Join, |a| Ok(Value::Bytes([a.bytes(0)?, a.bytes(1)?].concat().into()))),
    ("+(list<A>, list<A>) -> list<A>", Scan, concatenate),
    ("+(timestamp, duration) -> timestamp", Fixed, |a| {
        a.timestamp(0)?.add(a.duration(1)?).map(Value::Timestamp).ok_or(a.overflow())
    }),
    ("+(duration, timestamp) -> timestamp", Fixed, |a| {
        a.timestamp(1)?.add(a.duration(0)?).map(Value::Timestamp).ok_or(a.overflow())
    }),
    ("+(duration, duration) -> duration", Fixed, |a| durations(a, i64::checked_add)),
    ("-(int, int) -> int", Fixed, |a| a.int(0)?.checked_sub(a.int(1)?).map(Value::Int).ok_or(a.overflow())),
    ("-(uint, uint) -> uint", Fixed, |a| a.uint(0)?.checked_sub(a.uint(1)?).map(Value::Uint).ok_or(a.overflow())),
    ("-(double, double) -> double", Fixed, |a| Ok(Value::Double(a.double(0)? - a.double(1)?))),
    ("-(timestamp, duration) -> timestamp", Fixed, |a| {
        let back = a.duration(1)?.negated().ok_or(a.overflow())?;
        a.timestamp(0)?.add(back).map(Value::Timestamp).ok_or(a.overflow())
    }),
    ("-(timestamp, timestamp) -> duration", Fixed, |a| {
        a.timestamp(0)?.since(a.timestamp(1)?).map(Value::Duration).ok_or(a.overflow())
    }),
    ("-(duration, duration) -> duration", Fixed, |a| durations(a, i64::checked_sub)),
    ("*(int, int) -> int", Fixed, |a| a.int(0)?.checked_mul(a.int(1)?).map(Value::Int).ok_or(a.overflow())),
    ("*(uint, uint) -> uint", Fixed, |a| a.uint(0)?.checked_mul(a.uint(1)?).map(Value::Uint).ok_or(a.overflow())),
    ("*(double, double) -> double", Fixed, |a| Ok(Value::Double(a.double(0)? * a.double(1)?))),
    ("/(int, int) -> int", Fixed, |a| divide(a, i64::checked_div)),
    ("/(uint, uint) -> uint", Fixed, |a| {
        a.uint(0)?.checked_div(a.uint(1)?).map(Value::Uint).ok_or(EvaluationError::DivisionByZero)
    }),
    ("/(double, double) -> double", Fixed, |a| Ok(Value::Double(a.double(0)? / a.double(1)?))),
    ("%(int, int) -> int", Fixed, |a| divide(a, i64::checked_rem)),
    ("%(uint, uint) -> uint", Fixed, |a| {
        a.uint(0)?.checked_rem(a.uint(1)?).map(Value::Uint).ok_or(EvaluationError::DivisionByZero)
    }),
    ("negate(int) -> int", Fixed, |a| a.int(0)?.checked_neg().map(Value::Int).ok_or(a.overflow())),
    ("negate(double) -> double", Fixed, |a| Ok(Value::Double(-a.double(0)?))),
];

pub(super) const COMPARISONS: &[Row] = &[
    ("!(bool) -> bool", Fixed, |a| Ok(Value::Bool(!a.bool(0)?))),
    ("==(A, A) -> bool", Equal, |a| equal(a.value(0)?, a.value(1)?, a.budget).map(Value::Bool)),
    ("!=(A, A) -> bool", Equal, |a| equal(a.value(0)?, a.value(1)?, a.budget).map(|equal| Value::Bool(!equal))),
    ("<(number, number) -> bool", Fixed, |a| compare(a, Ordering::is_lt)),
    ("<(T, T) -> bool", Compare, |a| compare(a, Ordering::is_lt)),
    ("<=(number, number) -> bool", Fixed, |a| compare(a, Ordering::is_le)),
    ("<=(T, T) -> bool", Compare, |a| compare(a, Ordering::is_le)),
    (">(number, number) -> bool", Fixed, |a| compare(a, Ordering::is_gt)),
    (">(T, T) -> bool", Compare, |a| compare(a, Ordering::is_gt)),
    (">=(number, number) -> bool", Fixed, |a| compare(a, Ordering::is_ge)),
    (">=(T, T) -> bool", Compare, |a| compare(a, Ordering::is_ge)),
    ("in(A, list<A>) -> bool", Within, |a| contains(a.list(1)?, a.value(0)?, a.budget).map(Value::Bool)),
    ("in(A, map<A, B>) -> bool", Fixed, |a| match a.value(1)? {
        Value::Map(map) => Ok(Value::Bool(Key::new(a.value(0)?).is_some_and(|key| map.get(&key).is_some()))),
        _ => Err(a.no_overload()),
    }),
];

fn compare<'a>(a: &mut Arguments<'a, '_>, test: fn(Ordering) -> bool) -> Result<Value<'a>, EvaluationError> {
    let (left, right) = (a.value(0)?, a.value(1)?);
    match order(left, right) {
        Some(order) => Ok(Value::Bool(test(order))),
        // Comparisons with what is no number, such as 0.0 / 0.0, are false.
        None if left.is(&crate::types::TypeKind::Number) && right.is(&crate::types::TypeKind::Number) => {
            Ok(Value::Bool(false))
        }
        None => Err(a.no_overload()),
    }
}

fn divide<'a>(a: &Arguments<'a, '_>, divide: fn(i64, i64) -> Option<i64>) -> Result<Value<'a>, EvaluationError> {
    match a.int(1)? {
        0 => Err(EvaluationError::DivisionByZero),
        divisor => divide(a.int(0)?, divisor).map(Value::Int).ok_or(a.overflow()),
    }
}

fn durations<'a>(a: &Arguments<'a, '_>, operate: fn(i64, i64) -> Option<i64>) -> Result<Value<'a>, EvaluationError> {
    let nanos = operate(a.duration(0)?.0, a.duration(1)?.0);
    nanos.map(|nanos| Value::Duration(crate::value::time::Duration(nanos))).ok_or(a.overflow())
}

/// Appends the second list. A set stays a set, and a list by keys takes the new element where both have a key.
fn concatenate<'a>(a: &mut Arguments<'a, '_>) -> Result<Value<'a>, EvaluationError> {
    let (left, right) = (a.list(0)?, a.list(1)?);
    let mut values = left.iter().collect::<Result<Vec<_>, _>>()?;
    for added in right.iter() {
        let added = added?;
        let same = match left.order() {
            Order::Listed => None,
            Order::Set => position(&values, |value| equal(value, &added, a.budget))?,
            Order::Keyed(keys) => position(&values, |value| {
                for key in &**keys {
                    if !equal(&field(value, key)?, &field(&added, key)?, a.budget)? {
                        return Ok(false);
                    }
                }
                Ok(true)
            })?,
        };
        match same {
            Some(position) => values[position] = added,
            None => values.push(added),
        }
    }
    Ok(Value::List(List::Values { values: values.into(), order: left.order() }))
}

fn position<'a>(
    values: &[Value<'a>],
    mut matches: impl FnMut(&Value<'a>) -> Result<bool, EvaluationError>,
) -> Result<Option<usize>, EvaluationError> {
    for (position, value) in values.iter().enumerate() {
        if matches(value)? {
            return Ok(Some(position));
        }
    }
    Ok(None)
}

fn field<'a>(object: &Value<'a>, name: &str) -> Result<Value<'a>, EvaluationError> {
    match object {
        Value::Map(map) => map.field(name).unwrap_or(Ok(Value::Null)),
        _ => Ok(Value::Null),
    }
}
