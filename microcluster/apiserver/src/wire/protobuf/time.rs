//! Timestamps: seconds and nanoseconds in protobuf, strings in JSON.

use serde_json::Value;
use time::OffsetDateTime;

use super::wire::{Data, next, write_number};
use crate::wire::object::{parse_time, precise_timestamp, timestamp};

const SECONDS: u32 = 1;
const NANOSECONDS: u32 = 2;

/// `null` for an empty message, which stands for no time. `None` if it is no time of the years 0 to 9999.
pub(super) fn read(mut bytes: &[u8], has_fraction: bool) -> Option<Value> {
    if bytes.is_empty() {
        return Some(Value::Null);
    }
    let (mut seconds, mut nanoseconds) = (0, 0);
    while !bytes.is_empty() {
        match next(&mut bytes).ok()? {
            (SECONDS, Data::Number(number)) => seconds = number as i64,
            (NANOSECONDS, Data::Number(number)) => nanoseconds = u32::try_from(number).ok()?,
            _ => {}
        }
    }
    let time = OffsetDateTime::from_unix_timestamp(seconds).ok()?.replace_nanosecond(nanoseconds).ok()?;
    let shown = if has_fraction { precise_timestamp(time) } else { timestamp(time) };
    (time.year() >= 0).then_some(shown.into())
}

/// An empty message for a text that is no time.
pub(super) fn write(text: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    if let Some(time) = parse_time(text) {
        write_number(SECONDS, time.unix_timestamp() as u64, &mut bytes);
        write_number(NANOSECONDS, u64::from(time.nanosecond()), &mut bytes);
    }
    bytes
}
