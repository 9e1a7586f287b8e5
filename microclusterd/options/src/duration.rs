//! Parses durations such as `90m`, `1.5h`, `1h30m` and `2d`.

use std::time::Duration;

/// The error returned by [`parse_duration`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DurationError {
    /// A missing number, a missing unit or an unknown unit.
    #[error("expected a number and a unit, for example 90s, 30m, 1.5h, 1h30m or 2d")]
    Form,
    /// More than about 292 years, the limit of the API.
    #[error("the duration is too long; the maximum is 292 years")]
    TooLong,
}

/// Nanoseconds of each unit. Programs in Go write the small ones, with either of two letters for "micro".
const UNITS: [(&str, u128); 9] = [
    ("ns", 1),
    ("us", 1_000),
    ("\u{b5}s", 1_000),
    ("\u{3bc}s", 1_000),
    ("ms", 1_000_000),
    ("s", 1_000_000_000),
    ("m", 60_000_000_000),
    ("h", 3_600_000_000_000),
    ("d", 86_400_000_000_000),
];
/// The decimals that count. Even for days, further decimals are less than a nanosecond.
const DECIMALS_MAX: usize = 18;

/// Parses a duration such as `3h`, `30m`, `90s`, `250ms`, `2d` or `1.5h`, or a combination such as `1h30m`. `0` needs
/// no unit.
///
/// # Errors
/// Fails if the string is malformed or the duration exceeds about 292 years.
pub fn parse_duration(text: &str) -> Result<Duration, DurationError> {
    if text == "0" {
        return Ok(Duration::ZERO);
    }
    if text.is_empty() {
        return Err(DurationError::Form);
    }
    let is_number = |c: char| c.is_ascii_digit() || c == '.';
    let mut rest = text;
    let mut total: u128 = 0;
    while !rest.is_empty() {
        let (number, after) = rest.split_at(rest.find(|c| !is_number(c)).ok_or(DurationError::Form)?);
        let (unit, after) = after.split_at(after.find(is_number).unwrap_or(after.len()));
        let nanoseconds = UNITS.iter().find(|(name, _)| *name == unit).ok_or(DurationError::Form)?.1;
        total = part(number, nanoseconds)?.checked_add(total).ok_or(DurationError::TooLong)?;
        rest = after;
    }
    // The API counts nanoseconds in 64 bits.
    i64::try_from(total).map(|total| Duration::from_nanos(total.unsigned_abs())).map_err(|_| DurationError::TooLong)
}

/// A number such as `3` or `1.5` of a unit, in nanoseconds.
fn part(number: &str, unit: u128) -> Result<u128, DurationError> {
    let (whole, decimals) = number.split_once('.').unwrap_or((number, "0"));
    let is_digits = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    if !is_digits(whole) || !is_digits(decimals) {
        return Err(DurationError::Form);
    }
    let decimals = &decimals[..decimals.len().min(DECIMALS_MAX)];
    let whole = whole.parse::<u64>().map_err(|_| DurationError::TooLong)?;
    let fraction = decimals.parse::<u64>().map_err(|_| DurationError::Form)?;
    let scale = 10_u128.pow(decimals.len() as u32);
    Ok(u128::from(whole) * unit + u128::from(fraction) * unit / scale)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_sums_of_numbers_with_units() {
        for (text, milliseconds) in [
            ("0", 0),
            ("0s", 0),
            ("250ms", 250),
            ("90s", 90_000),
            ("30m", 1_800_000),
            ("3h", 10_800_000),
            ("1h30m", 5_400_000),
            ("1h0m5s", 3_605_000),
            ("2d", 172_800_000),
            ("90m", 5_400_000),
            ("1.5h", 5_400_000),
            ("0.5s", 500),
            ("1.25m30.5s", 105_500),
            ("0.1000000000000000000000000000001s", 100),
        ] {
            assert_eq!(parse_duration(text).unwrap(), Duration::from_millis(milliseconds), "{text}");
        }
        for (text, nanoseconds) in [("1.5us", 1_500), ("2µs", 2_000), ("1s7ns", 1_000_000_007)] {
            assert_eq!(parse_duration(text).unwrap(), Duration::from_nanos(nanoseconds), "{text}");
        }
    }

    #[test]
    fn rejects_other_forms_and_long_durations() {
        for text in ["", "h", "3", "10", "3 h", "-3h", "1.5", "1.h", ".5h", "1.2.3h", "1,5h", "3x", "3hh", "1h30", "ä"]
        {
            assert_eq!(parse_duration(text), Err(DurationError::Form), "{text}");
        }
        for text in ["99999999999999999999s", "999999999999d", "300000000000h", "9223372037s"] {
            assert_eq!(parse_duration(text), Err(DurationError::TooLong), "{text}");
        }
    }
}
