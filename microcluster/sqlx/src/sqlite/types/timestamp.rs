//! Splits SQLite's date and time strings, so that the `chrono` and `time` types accept the same formats.

/// A time of day without its zone.
pub(super) struct Clock {
    pub hour: u8,
    pub minute: u8,
    pub second: u8,
    pub nanosecond: u32,
    /// Zero if the string has no zone.
    pub offset_seconds: i32,
}

/// Splits `DATE[T ]HH:MM[:SS[.F]][ZONE]` into the date's text and the time.
pub(super) fn date_and_clock(text: &str) -> Option<(&str, Clock)> {
    let (date, time) = text.split_once(['T', 't', ' '])?;
    Some((date, clock(time.trim_ascii_start())?))
}

/// Parses `HH:MM[:SS[.F]]`, optionally followed by `Z` or `±HH[:MM]`. The caller checks the ranges.
pub(super) fn clock(text: &str) -> Option<Clock> {
    let (time, zone) = text.split_at(text.find(['Z', 'z', '+', '-', ' ']).unwrap_or(text.len()));
    let (time, fraction) = time.split_once('.').unwrap_or((time, "0"));
    let mut fields = time.splitn(3, ':');
    let (hour, minute) = (fields.next()?.parse().ok()?, fields.next()?.parse().ok()?);
    let second = fields.next().unwrap_or("0").parse().ok()?;
    let offset_seconds = offset_seconds(zone.trim_ascii_start())?;
    Some(Clock { hour, minute, second, nanosecond: nanoseconds(fraction)?, offset_seconds })
}

fn nanoseconds(fraction: &str) -> Option<u32> {
    let is_valid = !fraction.is_empty() && fraction.bytes().all(|byte| byte.is_ascii_digit());
    let digits = fraction.bytes().chain(std::iter::repeat(b'0')).take(9);
    is_valid.then(|| digits.fold(0, |sum, digit| sum * 10 + u32::from(digit - b'0')))
}

fn offset_seconds(zone: &str) -> Option<i32> {
    let (sign, offset) = match zone.split_at_checked(1) {
        _ if matches!(zone, "" | "Z" | "z") => return Some(0),
        Some(("+", offset)) => (1, offset),
        Some(("-", offset)) => (-1, offset),
        _ => return None,
    };
    let (hours, minutes) = offset.split_at_checked(2)?;
    let minutes = if minutes.is_empty() { "0" } else { minutes.strip_prefix(':').unwrap_or(minutes) };
    let (hours, minutes) = (hours.parse::<u8>().ok()?, minutes.parse::<u8>().ok().filter(|minutes| *minutes < 60)?);
    Some(sign * (i32::from(hours) * 3600 + i32::from(minutes) * 60))
}
