//! Semantic versions, such as `1.10.0`.

use std::cmp::Ordering;
use std::sync::Arc;

use semver::Version;

use super::{Arguments, Row};
use crate::EvaluationError;
use crate::cost::Cost::*;
use crate::value::Value;

pub(super) const VERSIONS: &[Row] = &[
    ("isSemver(string) -> bool", Read, |a| Ok(Value::Bool(parse(a, false).is_ok()))),
    ("isSemver(string, bool) -> bool", Read, |a| Ok(Value::Bool(parse(a, a.bool(1)?).is_ok()))),
    ("semver(string) -> semver", Read, |a| parse(a, false)),
    ("semver(string, bool) -> semver", Read, |a| parse(a, a.bool(1)?)),
    ("(semver).major() -> int", Fixed, |a| number(a, a.version(0)?.major)),
    ("(semver).minor() -> int", Fixed, |a| number(a, a.version(0)?.minor)),
    ("(semver).patch() -> int", Fixed, |a| number(a, a.version(0)?.patch)),
    ("(semver).isLessThan(semver) -> bool", Fixed, |a| Ok(Value::Bool(compare(a)?.is_lt()))),
    ("(semver).isGreaterThan(semver) -> bool", Fixed, |a| Ok(Value::Bool(compare(a)?.is_gt()))),
    ("(semver).compareTo(semver) -> int", Fixed, |a| Ok(Value::Int(compare(a)? as i64))),
];

/// Reads a version. The lenient way also takes `v1.2` and `1.02.0`.
fn parse<'a>(a: &Arguments<'a, '_>, lenient: bool) -> Result<Value<'a>, EvaluationError> {
    let text = a.text(0)?;
    let version = if lenient { complete(text).parse::<Version>() } else { text.parse() };
    let invalid = |_| EvaluationError::invalid(format!("'{text:.40}' is not a semantic version"));
    version.map(|version| Value::Semver(Arc::new(version))).map_err(invalid)
}

fn complete(text: &str) -> String {
    let text = text.strip_prefix('v').unwrap_or(text);
    let (numbers, suffix) = text.split_at(text.find(['-', '+']).unwrap_or(text.len()));
    let mut numbers: Vec<_> = numbers
        .split('.')
        .map(|number| match number.trim_start_matches('0') {
            "" if !number.is_empty() => "0",
            number => number,
        })
        .collect();
    // A version with a suffix must name all three numbers.
    while numbers.len() < 3 && suffix.is_empty() {
        numbers.push("0");
    }
    numbers.join(".") + suffix
}

fn compare(a: &Arguments<'_, '_>) -> Result<Ordering, EvaluationError> {
    Ok(a.version(0)?.cmp_precedence(a.version(1)?))
}

fn number<'a>(a: &Arguments<'a, '_>, number: u64) -> Result<Value<'a>, EvaluationError> {
    i64::try_from(number).map(Value::Int).map_err(|_| a.overflow())
}
