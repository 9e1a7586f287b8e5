//! Functions on optional values.

use super::{Arguments, Row};
use crate::EvaluationError;
use crate::cost::Cost::*;
use crate::value::Value;

pub(super) const OPTIONALS: &[Row] = &[
    ("optional.of(A) -> optional<A>", Fixed, |a| Ok(Value::some(a.value(0)?.clone()))),
    ("optional.ofNonZeroValue(A) -> optional<A>", Fixed, |a| {
        let value = a.value(0)?.clone();
        Ok(if is_zero(&value) { Value::Optional(None) } else { Value::some(value) })
    }),
    ("optional.none() -> optional<A>", Fixed, |_| Ok(Value::Optional(None))),
    ("(optional<A>).hasValue() -> bool", Fixed, |a| Ok(Value::Bool(a.optional(0)?.is_some()))),
    ("(optional<A>).value() -> A", Fixed, |a| {
        a.optional(0)?.cloned().ok_or_else(|| EvaluationError::invalid("an optional has no value"))
    }),
    ("(optional<A>).orValue(A) -> A", Fixed, |a| or(a, |value| value)),
    ("optional.unwrap(list<optional<A>>) -> list<A>", Copy, present),
    ("(list<optional<A>>).unwrapOpt() -> list<A>", Copy, present),
    ("(optional<A>).or(optional<A>) -> optional<A>", Fixed, |a| or(a, Value::some)),
];

/// The first argument if it has a value, or else the second one.
fn or<'a>(a: &Arguments<'a, '_>, wrap: fn(Value<'a>) -> Value<'a>) -> Result<Value<'a>, EvaluationError> {
    a.optional(0)?.map_or_else(|| a.value(1).cloned(), |value| Ok(wrap(value.clone())))
}

/// The values of those optionals that have one.
fn present<'a>(a: &mut Arguments<'a, '_>) -> Result<Value<'a>, EvaluationError> {
    let mut values = Vec::new();
    for value in a.list(0)?.iter() {
        let Value::Optional(value) = value? else { return Err(a.no_overload()) };
        values.extend(value.map(|value| (*value).clone()));
    }
    Ok(Value::list(values))
}

/// Is this the value that a type has by default: zero, `false`, or empty?
fn is_zero(value: &Value<'_>) -> bool {
    match value {
        Value::Null | Value::Bool(false) | Value::Int(0) | Value::Uint(0) | Value::Optional(None) => true,
        Value::Double(value) => *value == 0.0,
        Value::Duration(duration) => duration.0 == 0,
        Value::Text(_) | Value::Bytes(_) | Value::List(_) | Value::Map(_) => value.size() == 0,
        _ => false,
    }
}
