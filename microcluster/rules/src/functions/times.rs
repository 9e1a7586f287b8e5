//! Accessors for timestamps and durations.

use jiff::civil::DateTime;

use super::{Arguments, Row};
use crate::EvaluationError;
use crate::cost::Cost::*;
use crate::value::Value;

pub(super) const TIMES: &[Row] = &[
    ("(timestamp).getFullYear() -> int", Fixed, |a| calendar(a, |time| time.year().into())),
    ("(timestamp).getFullYear(string) -> int", Fixed, |a| calendar(a, |time| time.year().into())),
    ("(timestamp).getMonth() -> int", Fixed, |a| calendar(a, |time| i64::from(time.month()) - 1)),
    ("(timestamp).getMonth(string) -> int", Fixed, |a| calendar(a, |time| i64::from(time.month()) - 1)),
    ("(timestamp).getDate() -> int", Fixed, |a| calendar(a, |time| time.day().into())),
    ("(timestamp).getDate(string) -> int", Fixed, |a| calendar(a, |time| time.day().into())),
    ("(timestamp).getDayOfMonth() -> int", Fixed, |a| calendar(a, |time| i64::from(time.day()) - 1)),
    ("(timestamp).getDayOfMonth(string) -> int", Fixed, |a| calendar(a, |time| i64::from(time.day()) - 1)),
    ("(timestamp).getDayOfWeek() -> int", Fixed, |a| calendar(a, day_of_week)),
    ("(timestamp).getDayOfWeek(string) -> int", Fixed, |a| calendar(a, day_of_week)),
    ("(timestamp).getDayOfYear() -> int", Fixed, |a| calendar(a, |time| i64::from(time.day_of_year()) - 1)),
    ("(timestamp).getDayOfYear(string) -> int", Fixed, |a| calendar(a, |time| i64::from(time.day_of_year()) - 1)),
    ("(timestamp).getHours() -> int", Fixed, |a| calendar(a, |time| time.hour().into())),
    ("(timestamp).getHours(string) -> int", Fixed, |a| calendar(a, |time| time.hour().into())),
    ("(timestamp).getMinutes() -> int", Fixed, |a| calendar(a, |time| time.minute().into())),
    ("(timestamp).getMinutes(string) -> int", Fixed, |a| calendar(a, |time| time.minute().into())),
    ("(timestamp).getSeconds() -> int", Fixed, |a| calendar(a, |time| time.second().into())),
    ("(timestamp).getSeconds(string) -> int", Fixed, |a| calendar(a, |time| time.second().into())),
    ("(timestamp).getMilliseconds() -> int", Fixed, |a| calendar(a, |time| time.millisecond().into())),
    ("(timestamp).getMilliseconds(string) -> int", Fixed, |a| calendar(a, |time| time.millisecond().into())),
    ("(duration).getHours() -> int", Fixed, |a| Ok(Value::Int(a.duration(0)?.0 / 3_600_000_000_000))),
    ("(duration).getMinutes() -> int", Fixed, |a| Ok(Value::Int(a.duration(0)?.0 / 60_000_000_000))),
    ("(duration).getSeconds() -> int", Fixed, |a| Ok(Value::Int(a.duration(0)?.0 / 1_000_000_000))),
    ("(duration).getMilliseconds() -> int", Fixed, |a| Ok(Value::Int(a.duration(0)?.0 / 1_000_000))),
];

/// A part of the timestamp, in the time zone of the second argument or in UTC.
fn calendar<'a>(a: &Arguments<'a, '_>, part: fn(DateTime) -> i64) -> Result<Value<'a>, EvaluationError> {
    let time = a.timestamp(0)?;
    if a.values.len() == 1 {
        return Ok(Value::Int(part(time.in_utc())));
    }
    let zone = a.text(1)?;
    let unknown = || EvaluationError::invalid(format!("unknown time zone '{zone:.40}'"));
    time.in_zone(zone).map(|time| Value::Int(part(time))).ok_or_else(unknown)
}

fn day_of_week(time: DateTime) -> i64 {
    time.weekday().to_sunday_zero_offset().into()
}
