//! The date and time types of `chrono`.

use chrono::{DateTime, FixedOffset, Local, NaiveDate, NaiveDateTime, NaiveTime, SecondsFormat, TimeZone, Utc};
use microcluster::db::Value;
use sqlx_core::error::BoxDynError;

use super::timestamp::{self, Clock};
use crate::sqlite::SqliteValueRef;
use crate::sqlite::type_info::DataType;

/// The Julian day of 1970-01-01 00:00 UTC.
const UNIX_EPOCH_DAY: f64 = 2_440_587.5;

sql_type!(impl[Tz: TimeZone] for DateTime<Tz>: DateTime | Text | Integer | Real);
encode!(impl[Tz: TimeZone] for DateTime<Tz>: |time| time.to_rfc3339_opts(SecondsFormat::AutoSi, false));
decode!(for DateTime<FixedOffset>: |value| date_time(&value));
decode!(for DateTime<Utc>: |value| Ok(date_time(&value)?.with_timezone(&Utc)));
decode!(for DateTime<Local>: |value| Ok(date_time(&value)?.with_timezone(&Local)));

sql_type!(for NaiveDateTime: DateTime | Text | Integer | Real);
encode!(for NaiveDateTime: |time| time.to_string());
decode!(for NaiveDateTime: |value| Ok(date_time(&value)?.naive_local()));

sql_type!(for NaiveDate: Date | Text);
encode!(for NaiveDate: |date| date.to_string());
decode!(for NaiveDate: |value| Ok(value.text()?.parse()?));

sql_type!(for NaiveTime: Time | Text);
encode!(for NaiveTime: |time| time.to_string());
decode!(for NaiveTime: |value| {
    let text = value.text()?;
    timestamp::clock(&text).and_then(|clock| time_of_day(&clock)).ok_or_else(|| format!("invalid time: {text}").into())
});

fn date_time(value: &SqliteValueRef<'_>) -> Result<DateTime<FixedOffset>, BoxDynError> {
    let found = match value.value {
        Value::Text(text) => from_text(text),
        Value::Integer(seconds) => DateTime::from_timestamp(*seconds, 0).map(Into::into),
        Value::Real(day) => from_julian_day(*day),
        Value::Null | Value::Blob(_) => None,
    };
    match found {
        Some(time) => Ok(time),
        None => Err(format!("invalid datetime: {}", value.text()?).into()),
    }
}

fn from_text(text: &str) -> Option<DateTime<FixedOffset>> {
    let (date, clock) = timestamp::date_and_clock(text)?;
    let local = date.parse::<NaiveDate>().ok()?.and_time(time_of_day(&clock)?);
    local.and_local_timezone(FixedOffset::east_opt(clock.offset_seconds)?).single()
}

fn from_julian_day(day: f64) -> Option<DateTime<FixedOffset>> {
    let seconds = (day - UNIX_EPOCH_DAY) * 86_400.0;
    // The cast saturates, so an infinite value is out of range.
    let time = DateTime::from_timestamp(seconds.floor() as i64, (seconds.rem_euclid(1.0) * 1e9) as u32);
    time.map(Into::into)
}

fn time_of_day(clock: &Clock) -> Option<NaiveTime> {
    // chrono represents a leap second as a long 59th second.
    let (second, leap) = if clock.second == 60 { (59, 1_000_000_000) } else { (clock.second, 0) };
    NaiveTime::from_hms_nano_opt(clock.hour.into(), clock.minute.into(), second.into(), clock.nanosecond + leap)
}
