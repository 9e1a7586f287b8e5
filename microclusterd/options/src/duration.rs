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

/// The nanoseconds of each unit. Programs in Go write the small ones, and accept the micro sign and the Greek letter.
const UNITS: [(&[&str], u64); 7] = [
    (&["ns"], 1),
    (&["us", "\u{b5}s", "\u{3bc}s"], 1_000),
    (&["ms"], 1_000_000),
    (&["s"], SECOND),
    (&["m"], 60 * SECOND),
    (&["h"], 3_600 * SECOND),
    (&["d"], 86_400 * SECOND),
];
const SECOND: u64 = 1_000_000_000;
/// The API counts nanoseconds in 64 bits.
const DURATION_MAX: Duration = Duration::from_nanos(i64::MAX.unsigned_abs());

/// Parses a duration such as `3h`, `30m`, `90s`, `250ms`, `2d` or `1.5h`, or a combination such as `1h30m`. `0` needs
/// no unit.
///
/// # Errors
/// Fails if the string is malformed or the duration exceeds about 292 years.
pub fn parse_duration(text: &str) -> Result<Duration, DurationError> {
    if text == "0" {
        return Ok(Duration::ZERO);
    }
    let (mut rest, mut total) = (text, Duration::ZERO);
    loop {
        let after = rest.trim_start_matches(is_number).trim_start_matches(|c| !is_number(c));
        total = total.saturating_add(parse_term(&rest[..rest.len() - after.len()])?);
        if after.is_empty() {
            return if total <= DURATION_MAX { Ok(total) } else { Err(DurationError::TooLong) };
        }
        rest = after;
    }
}

/// One number with its unit, rounded down to nanoseconds.
fn parse_term(term: &str) -> Result<Duration, DurationError> {
    let (number, unit) = term.split_at(term.find(|c| !is_number(c)).unwrap_or(term.len()));
    let (_, unit) = UNITS.into_iter().find(|(names, _)| names.contains(&unit)).ok_or(DurationError::Form)?;
    let (whole, fraction) = number.split_once('.').unwrap_or((number, "0"));
    if whole.is_empty() || fraction.is_empty() || fraction.contains('.') {
        return Err(DurationError::Form);
    }
    let fraction = fraction.bytes().rfold(0, |later, digit| (u64::from(digit - b'0') * unit + later) / 10);
    let nanoseconds = whole.parse().ok().and_then(|whole| unit.checked_mul(whole)?.checked_add(fraction));
    nanoseconds.map(Duration::from_nanos).ok_or(DurationError::TooLong)
}

fn is_number(character: char) -> bool {
    character.is_ascii_digit() || character == '.'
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
            ("0.333h", 1_198_800),
            ("0.00001d", 864),
            ("30m1h", 5_400_000),
            ("2000\u{3bc}s", 2),
            ("9223372036s", 9_223_372_036_000),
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
        for text in ["1M", "1w", "1min", "1H", "1 5m", "1h 30m", " 1h", "1h "] {
            assert_eq!(parse_duration(text), Err(DurationError::Form), "{text}");
        }
        for text in
            ["18446744073709551615s1000ms", "99999999999999999999s", "999999999999d", "300000000000h", "9223372037s"]
        {
            assert_eq!(parse_duration(text), Err(DurationError::TooLong), "{text}");
        }
    }
}
