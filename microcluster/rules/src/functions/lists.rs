//! Functions over lists, maps and bytes.

use std::cmp::Ordering;

use super::{Arguments, Row};
use crate::cost::Cost::*;
use crate::value::time::Duration;
use crate::value::{List, Value, contains, contains_all, equal, order};
use crate::{Budget, EvaluationError};

pub(super) const LISTS: &[Row] = &[
    ("size(list<A>) -> int", Fixed, |a| Ok(Value::Int(a.value(0)?.size() as i64))),
    ("(list<A>).size() -> int", Fixed, |a| Ok(Value::Int(a.value(0)?.size() as i64))),
    ("size(map<A, B>) -> int", Fixed, |a| Ok(Value::Int(a.value(0)?.size() as i64))),
    ("(map<A, B>).size() -> int", Fixed, |a| Ok(Value::Int(a.value(0)?.size() as i64))),
    ("size(bytes) -> int", Fixed, |a| Ok(Value::Int(a.value(0)?.size() as i64))),
    ("(bytes).size() -> int", Fixed, |a| Ok(Value::Int(a.value(0)?.size() as i64))),
    ("(list<T>).isSorted() -> bool", Elements, |a| {
        let values = values(a)?;
        for pair in values.windows(2) {
            if compare(a, &pair[0], &pair[1])?.is_gt() {
                return Ok(Value::Bool(false));
            }
        }
        Ok(Value::Bool(true))
    }),
    ("(list<T>).min() -> T", Elements, |a| extreme(a, Ordering::Less)),
    ("(list<T>).max() -> T", Elements, |a| extreme(a, Ordering::Greater)),
    ("(list<int>).sum() -> int", Elements, |a| sum(a, Value::Int(0))),
    ("(list<uint>).sum() -> uint", Elements, |a| sum(a, Value::Uint(0))),
    ("(list<double>).sum() -> double", Elements, |a| sum(a, Value::Double(0.0))),
    ("(list<duration>).sum() -> duration", Elements, |a| sum(a, Value::Duration(Duration(0)))),
    ("(list<A>).indexOf(A) -> int", Elements, |a| position(a.list(0)?.iter().enumerate(), a)),
    ("(list<A>).lastIndexOf(A) -> int", Elements, |a| position(values(a)?.into_iter().map(Ok).enumerate().rev(), a)),
    ("(list<A>).first() -> optional<A>", Fixed, |a| at(a.list(0)?, 0)),
    ("(list<A>).last() -> optional<A>", Fixed, |a| at(a.list(0)?, a.list(0)?.len().wrapping_sub(1))),
    ("(list<A>).slice(int, int) -> list<A>", Scan, |a| {
        let (from, to) = (a.index(1)?, a.index(2)?);
        let slice = values(a)?.get(from..to).map(<[_]>::to_vec);
        slice.map(Value::list).ok_or(EvaluationError::OutOfBounds(a.int(2)?))
    }),
    ("(list<A>).reverse() -> list<A>", Copy, |a| Ok(Value::list(values(a)?.into_iter().rev().collect()))),
    ("(list<T>).sort() -> list<T>", Copy, |a| {
        let mut values = values(a)?;
        let steps = values.len() as u64 * u64::from(values.len().max(1).ilog2());
        a.budget.spend(steps)?;
        values.sort_by(|one, other| order(one, other).unwrap_or(Ordering::Equal));
        Ok(Value::list(values))
    }),
    ("(list<A>).distinct() -> list<A>", Copy, |a| {
        let mut distinct = Vec::new();
        for value in a.list(0)?.iter() {
            let value = value?;
            let mut known = false;
            for other in &distinct {
                known = known || equal(other, &value, a.budget)?;
            }
            distinct.extend((!known).then_some(value));
        }
        Ok(Value::list(distinct))
    }),
    ("(list<list<A>>).flatten() -> list<A>", Copy, |a| {
        let mut flat = Vec::new();
        for inner in a.list(0)?.iter() {
            let Value::List(inner) = inner? else { return Err(a.no_overload()) };
            a.budget.spend(inner.len() as u64)?;
            flat.extend(inner.iter().collect::<Result<Vec<_>, _>>()?);
        }
        Ok(Value::list(flat))
    }),
    ("(list<dyn>).flatten(int) -> list<dyn>", Copy, |a| {
        let mut flat = Vec::new();
        flatten(a.list(0)?, a.index(1)?, &mut flat, a.budget)?;
        Ok(Value::list(flat))
    }),
    ("lists.range(int) -> list<int>", Fixed, |a| {
        let end = a.int(0)?.max(0);
        a.budget.spend(end.unsigned_abs())?;
        Ok(Value::list((0..end).map(Value::Int).collect()))
    }),
];

pub(super) const SETS: &[Row] = &[
    ("sets.contains(list<A>, list<A>) -> bool", Pairs, |a| includes(a, 0, 1).map(Value::Bool)),
    ("sets.equivalent(list<A>, list<A>) -> bool", Pairs, |a| Ok(Value::Bool(includes(a, 0, 1)? && includes(a, 1, 0)?))),
    ("sets.intersects(list<A>, list<A>) -> bool", Pairs, |a| {
        for value in a.list(0)?.iter() {
            if contains(a.list(1)?, &value?, a.budget)? {
                return Ok(Value::Bool(true));
            }
        }
        Ok(Value::Bool(false))
    }),
];

fn values<'a>(a: &Arguments<'a, '_>) -> Result<Vec<Value<'a>>, EvaluationError> {
    a.list(0)?.iter().collect()
}

fn compare(a: &Arguments<'_, '_>, one: &Value<'_>, other: &Value<'_>) -> Result<Ordering, EvaluationError> {
    order(one, other).ok_or_else(|| a.no_overload())
}

fn extreme<'a>(a: &Arguments<'a, '_>, wanted: Ordering) -> Result<Value<'a>, EvaluationError> {
    let mut values = a.list(0)?.iter();
    let mut best =
        values.next().ok_or_else(|| EvaluationError::invalid(format!("'{}' of an empty list", a.name)))??;
    for value in values {
        let value = value?;
        if compare(a, &value, &best)? == wanted {
            best = value;
        }
    }
    Ok(best)
}

fn sum<'a>(a: &Arguments<'a, '_>, zero: Value<'a>) -> Result<Value<'a>, EvaluationError> {
    let mut total = zero;
    for value in a.list(0)?.iter() {
        total = match (total, value?) {
            (Value::Int(total), Value::Int(value)) => total.checked_add(value).map(Value::Int),
            (Value::Uint(total), Value::Uint(value)) => total.checked_add(value).map(Value::Uint),
            (Value::Double(total), Value::Double(value)) => Some(Value::Double(total + value)),
            (Value::Duration(total), Value::Duration(value)) => {
                total.0.checked_add(value.0).map(|nanos| Value::Duration(Duration(nanos)))
            }
            _ => return Err(a.no_overload()),
        }
        .ok_or(a.overflow())?;
    }
    Ok(total)
}

/// The first position whose value equals the second argument, or -1.
fn position<'a>(
    values: impl Iterator<Item = (usize, Result<Value<'a>, EvaluationError>)>,
    a: &mut Arguments<'a, '_>,
) -> Result<Value<'a>, EvaluationError> {
    let wanted = a.value(1)?;
    for (position, value) in values {
        if equal(&value?, wanted, a.budget)? {
            return Ok(Value::Int(position as i64));
        }
    }
    Ok(Value::Int(-1))
}

/// Copies the elements, and in place of a list its elements, down to `depth` lists within each other.
fn flatten<'a>(
    list: &List<'a>,
    depth: usize,
    flat: &mut Vec<Value<'a>>,
    budget: &mut Budget,
) -> Result<(), EvaluationError> {
    budget.spend(list.len() as u64)?;
    for value in list.iter() {
        match value? {
            Value::List(inner) if depth > 0 => flatten(&inner, depth - 1, flat, budget)?,
            value => flat.push(value),
        }
    }
    Ok(())
}

fn at<'a>(list: &List<'a>, index: usize) -> Result<Value<'a>, EvaluationError> {
    list.get(index).transpose().map(|value| value.map_or(Value::Optional(None), Value::some))
}

/// Are all elements of one argument in the other one?
fn includes(a: &mut Arguments<'_, '_>, outer: usize, inner: usize) -> Result<bool, EvaluationError> {
    contains_all(a.list(outer)?, a.list(inner)?, a.budget)
}
