//! The date and time types of `time`.

use microcluster::db::Value;
use sqlx_core::error::BoxDynError;
use time::format_description::BorrowedFormatItem;
use time::format_description::well_known::Rfc3339;
use time::macros::format_description;
use time::{Date, OffsetDateTime, PrimitiveDateTime, Time, UtcOffset};

use super::timestamp::{self, Clock};
use crate::sqlite::SqliteValueRef;
use crate::sqlite::type_info::DataType;

const DATE: &[BorrowedFormatItem<'_>] = format_description!("[year]-[month]-[day]");
const TIME: &[BorrowedFormatItem<'_>] = format_description!("[hour]:[minute]:[second].[subsecond]");

sql_type!(for OffsetDateTime: DateTime | Text | Integer);
encode!(for OffsetDateTime: |time| time.format(&Rfc3339)?);
decode!(for OffsetDateTime: |value| date_time(&value));

sql_type!(for PrimitiveDateTime: DateTime | Text | Integer);
encode!(for PrimitiveDateTime: |time| format!("{} {}", time.date().format(DATE)?, time.time().format(TIME)?));
decode!(for PrimitiveDateTime: |value| match date_time(&value)? {
    time if time.offset().is_utc() => Ok(PrimitiveDateTime::new(time.date(), time.time())),
    time => Err(format!("{time} has an offset: decode it as `OffsetDateTime`").into()),
});

sql_type!(for Date: Date | Text);
encode!(for Date: |date| date.format(DATE)?);
decode!(for Date: |value| Ok(Date::parse(&value.text()?, DATE)?));

sql_type!(for Time: Time | Text);
encode!(for Time: |time| time.format(TIME)?);
decode!(for Time: |value| {
    let text = value.text()?;
    let clock = timestamp::clock(&text).filter(|clock| clock.offset_seconds == 0);
    clock.and_then(|clock| time_of_day(&clock)).ok_or_else(|| format!("invalid time: {text}").into())
});

fn date_time(value: &SqliteValueRef<'_>) -> Result<OffsetDateTime, BoxDynError> {
    let found = match value.value {
        Value::Text(text) => OffsetDateTime::parse(text, &Rfc3339).ok().or_else(|| from_text(text)),
        Value::Integer(seconds) => OffsetDateTime::from_unix_timestamp(*seconds).ok(),
        Value::Null | Value::Real(_) | Value::Blob(_) => None,
    };
    match found {
        Some(time) => Ok(time),
        None => Err(format!("invalid datetime: {}", value.text()?).into()),
    }
}

fn from_text(text: &str) -> Option<OffsetDateTime> {
    let (date, clock) = timestamp::date_and_clock(text)?;
    let local = Date::parse(date, DATE).ok()?.with_time(time_of_day(&clock)?);
    Some(local.assume_offset(UtcOffset::from_whole_seconds(clock.offset_seconds).ok()?))
}

fn time_of_day(clock: &Clock) -> Option<Time> {
    Time::from_hms_nano(clock.hour, clock.minute, clock.second, clock.nanosecond).ok()
}
