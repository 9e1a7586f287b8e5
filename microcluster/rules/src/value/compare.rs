//! Equality and ordering of values.

use std::cmp::Ordering;

use super::{Key, List, Map, Value};
use crate::types::Order;
use crate::{Budget, EvaluationError};

/// Are two values equal? Numbers are equal across their types; other values of different types are not equal.
pub(crate) fn equal(a: &Value<'_>, b: &Value<'_>, budget: &mut Budget) -> Result<bool, EvaluationError> {
    use Value::*;
    budget.spend(1 + if let (Text(a), Text(b)) = (a, b) { a.len().min(b.len()) as u64 / 10 } else { 0 })?;
    Ok(match (a, b) {
        (Null, Null) => true,
        (Text(a), Text(b)) => **a == **b,
        (List(a), List(b)) => return equal_lists(a, b, budget),
        (Map(a), Map(b)) => return equal_maps(a, b, budget),
        (Optional(Some(a)), Optional(Some(b))) => return equal(a, b, budget),
        (Optional(a), Optional(b)) => a.is_none() && b.is_none(),
        (Type(a), Type(b)) => a == b,
        (Url(a), Url(b)) => a == b,
        (Ip(a), Ip(b)) => a == b,
        (Cidr(a), Cidr(b)) => a == b,
        (Quantity(a), Quantity(b)) => a == b,
        (Semver(a), Semver(b)) => a.cmp_precedence(b).is_eq(),
        (Format(a), Format(b)) => std::ptr::eq(*a, *b),
        (a, b) => order(a, b) == Some(Ordering::Equal),
    })
}

/// The order of two numbers, texts, bytes, truth values, times or durations. Other values have no order.
pub(crate) fn order(a: &Value<'_>, b: &Value<'_>) -> Option<Ordering> {
    use Value::*;
    match (a, b) {
        (Int(a), Int(b)) => Some(a.cmp(b)),
        (Text(a), Text(b)) => Some((**a).cmp(b)),
        (Bytes(a), Bytes(b)) => Some(a.cmp(b)),
        (Bool(a), Bool(b)) => Some(a.cmp(b)),
        (Timestamp(a), Timestamp(b)) => Some(a.cmp(b)),
        (Duration(a), Duration(b)) => Some(a.cmp(b)),
        (Int(_) | Uint(_), Int(_) | Uint(_)) => Some(whole(a)?.cmp(&whole(b)?)),
        (a, b) => real(a)?.partial_cmp(&real(b)?),
    }
}

fn whole(value: &Value<'_>) -> Option<i128> {
    match value {
        Value::Int(value) => Some((*value).into()),
        Value::Uint(value) => Some((*value).into()),
        _ => None,
    }
}

fn real(value: &Value<'_>) -> Option<f64> {
    match value {
        Value::Double(value) => Some(*value),
        value => whole(value).map(|value| value as f64),
    }
}

fn equal_lists(a: &List<'_>, b: &List<'_>, budget: &mut Budget) -> Result<bool, EvaluationError> {
    if a.len() != b.len() {
        return Ok(false);
    }
    if *a.order() != Order::Listed || *b.order() != Order::Listed {
        // Sets and lists by keys have no two equal elements, so it is enough to find each in the other list.
        return contains_all(b, a, budget);
    }
    for (a, b) in a.iter().zip(b.iter()) {
        if !equal(&a?, &b?, budget)? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Whether each of the values is in the list.
pub(crate) fn contains_all(list: &List<'_>, values: &List<'_>, budget: &mut Budget) -> Result<bool, EvaluationError> {
    for value in values.iter() {
        if !contains(list, &value?, budget)? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Is the value an element of the list?
pub(crate) fn contains(list: &List<'_>, value: &Value<'_>, budget: &mut Budget) -> Result<bool, EvaluationError> {
    for element in list.iter() {
        if equal(&element?, value, budget)? {
            return Ok(true);
        }
    }
    Ok(false)
}

fn equal_maps(a: &Map<'_>, b: &Map<'_>, budget: &mut Budget) -> Result<bool, EvaluationError> {
    if a.len() != b.len() {
        return Ok(false);
    }
    let entry = |key: &Key<'_>| b.get(key).transpose();
    for (key, value) in a.iter() {
        let Some(other) = entry(&key)? else { return Ok(false) };
        if !equal(&value?, &other, budget)? {
            return Ok(false);
        }
    }
    Ok(true)
}
