//! Timestamps and durations.

use std::fmt;

use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp as Instant};

/// A point in time between the years 1 and 9999, as a date and a clock time in UTC.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Timestamp(DateTime);

impl Timestamp {
    /// Reads `2024-02-29T12:30:45.5+01:00`, or the same with `Z` for the offset.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (local, zone) = text.split_at_checked(19).filter(|_| text.is_ascii())?;
        let (fraction, zone) = split_fraction(zone)?;
        let date = date(&local[..10])?;
        let clock = (local.as_bytes()[10] == b'T').then(|| clock(&local[11..]))??;
        let time = date.at(clock.0, clock.1, clock.2, fraction);
        let offset = if zone == "Z" { 0 } else { offset(zone)? };
        Self::new(time.checked_sub(SignedDuration::from_secs(offset)).ok()?)
    }

    /// Reads the text of a field whose format is `date-time` or `date`. A field may leave out the offset.
    pub(crate) fn from_field(text: &str) -> Option<Self> {
        match text.len() {
            10 => Self::parse(&format!("{text}T00:00:00Z")),
            19 => Self::parse(&format!("{text}Z")),
            _ => Self::parse(text),
        }
    }

    pub(crate) fn from_seconds(seconds: i64) -> Option<Self> {
        Self::new(EPOCH.checked_add(SignedDuration::from_secs(seconds)).ok()?)
    }

    fn new(time: DateTime) -> Option<Self> {
        (1..=9999).contains(&time.year()).then_some(Self(time))
    }

    pub(crate) fn seconds(self) -> i64 {
        self.0.duration_since(EPOCH).as_secs()
    }

    pub(crate) fn add(self, duration: Duration) -> Option<Self> {
        Self::new(self.0.checked_add(SignedDuration::from_nanos(duration.0)).ok()?)
    }

    pub(crate) fn since(self, earlier: Self) -> Option<Duration> {
        i64::try_from(self.0.duration_since(earlier.0).as_nanos()).ok().map(Duration)
    }

    /// Date and clock time in a time zone: `Europe/Berlin`, or an offset such as `+02:00`.
    pub(crate) fn in_zone(self, zone: &str) -> Option<DateTime> {
        let seconds = if zone.contains(':') {
            let signed = zone.starts_with(['+', '-']);
            offset(&if signed { zone.to_owned() } else { format!("+{zone}") })?
        } else {
            // Instants end a few hours before dates do. The last offset holds until the end.
            let instant = Instant::from_second(self.seconds()).unwrap_or(Instant::MAX);
            TimeZone::get(zone).ok()?.to_offset(instant).seconds().into()
        };
        self.0.checked_add(SignedDuration::from_secs(seconds)).ok()
    }

    pub(crate) fn in_utc(self) -> DateTime {
        self.0
    }
}

const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);

impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The date alone may have a year of less than four digits.
        write!(f, "{:04}-{:02}-{:02}T", self.0.year(), self.0.month(), self.0.day())?;
        write!(f, "{:02}:{:02}:{:02}", self.0.hour(), self.0.minute(), self.0.second())?;
        match self.0.subsec_nanosecond() {
            0 => f.write_str("Z"),
            nanos => write!(f, ".{}Z", format!("{nanos:09}").trim_end_matches('0')),
        }
    }
}

/// Reads digits of a fixed number.
fn digits(text: &str) -> Option<i16> {
    text.bytes().all(|digit| digit.is_ascii_digit()).then(|| text.parse().ok())?
}

pub(crate) fn date(text: &str) -> Option<jiff::civil::Date> {
    let shape = text.len() == 10 && text.is_ascii() && &text[4..5] == "-" && &text[7..8] == "-";
    let part = |from: usize, to: usize| shape.then(|| digits(&text[from..to]))?;
    let (month, day) = (i8::try_from(part(5, 7)?).ok()?, i8::try_from(part(8, 10)?).ok()?);
    jiff::civil::Date::new(part(0, 4)?, month, day).ok()
}

/// Hours, minutes and seconds of `12:30:45`.
pub(crate) fn clock(text: &str) -> Option<(i8, i8, i8)> {
    let shape = text.len() == 8 && text.is_ascii() && &text[2..3] == ":" && &text[5..6] == ":";
    let part = |from: usize, limit: i16| {
        let number = shape.then(|| digits(&text[from..from + 2]))??;
        i8::try_from(number).ok().filter(|_| number < limit)
    };
    Some((part(0, 24)?, part(3, 60)?, part(6, 60)?))
}

/// Splits `.123456+01:00` into nanoseconds and the rest. Digits beyond the ninth do not count.
fn split_fraction(text: &str) -> Option<(i32, &str)> {
    let Some(fraction) = text.strip_prefix('.') else { return Some((0, text)) };
    let length = fraction.bytes().take_while(u8::is_ascii_digit).count();
    let nanos = format!("{:0<9}", &fraction[..length.min(9)]).parse().ok()?;
    (length > 0).then_some((nanos, &fraction[length..]))
}

/// The seconds of an offset such as `+02:00`.
fn offset(text: &str) -> Option<i64> {
    let (hours, minutes, _) = clock(&format!("{}:00", text.get(1..)?))?;
    let seconds = i64::from(hours) * 3600 + i64::from(minutes) * 60;
    match text.as_bytes()[0] {
        b'+' => Some(seconds),
        b'-' => Some(-seconds),
        _ => None,
    }
}

/// A length of time in nanoseconds: up to 292 years.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Duration(pub(crate) i64);

const UNITS: [(&str, i64); 8] = [
    ("ns", 1),
    ("us", 1_000),
    ("µs", 1_000),
    ("μs", 1_000),
    ("ms", 1_000_000),
    ("s", 1_000_000_000),
    ("m", 60_000_000_000),
    ("h", 3_600_000_000_000),
];

impl Duration {
    /// Reads `1h30m`, `-1.5s` or `0`.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (negative, mut rest) = (text.starts_with('-'), text.strip_prefix(['-', '+']).unwrap_or(text));
        if rest == "0" {
            return Some(Self(0));
        }
        let mut total = 0_i128;
        while !rest.is_empty() || total == 0 && text.len() < 2 {
            let number = rest.find(|next: char| !next.is_ascii_digit() && next != '.').filter(|length| *length > 0)?;
            let unit = rest[number..].find(|next: char| next.is_ascii_digit() || next == '.');
            let end = unit.map_or(rest.len(), |length| number + length);
            let (_, nanos) = UNITS.into_iter().find(|(name, _)| *name == &rest[number..end])?;
            total = total.checked_add(scaled(&rest[..number], nanos)?)?;
            rest = &rest[end..];
        }
        i64::try_from(if negative { -total } else { total }).ok().filter(|_| text.len() > 1).map(Self)
    }

    /// Reads the text of a field whose format is `duration`: also `5 minutes`, `2 days` and `1 week`.
    pub(crate) fn from_field(text: &str) -> Option<Self> {
        if let Some(duration) = Self::parse(text) {
            return Some(duration);
        }
        let mut total = None;
        let mut rest = text;
        while let Some(start) = rest.find(|next: char| next.is_ascii_digit()) {
            rest = &rest[start..];
            let number = rest.find(|next: char| !next.is_ascii_digit()).unwrap_or(rest.len());
            let word = rest[number..].trim_start();
            let end = word.find(|next: char| !next.is_ascii_alphabetic() && next != 'µ').unwrap_or(word.len());
            if let Some(nanos) = unit_in_words(&word[..end].to_lowercase()) {
                let factor: i64 = rest[..number].parse().ok()?;
                total = Some(factor.checked_mul(nanos)?.checked_add(total.unwrap_or(0))?);
            }
            rest = &word[end..];
        }
        total.map(Self)
    }

    pub(crate) fn negated(self) -> Option<Self> {
        self.0.checked_neg().map(Self)
    }
}

/// `number` times `nanos`, for a number such as `1`, `1.5` or `.5`.
fn scaled(number: &str, nanos: i64) -> Option<i128> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    if whole.is_empty() && fraction.is_empty() || fraction.contains('.') {
        return None;
    }
    let read = |digits: &str| if digits.is_empty() { Some(0) } else { digits.parse::<i128>().ok() };
    let fraction = &fraction[..fraction.len().min(18)];
    let part = read(fraction)? * i128::from(nanos) / 10_i128.pow(fraction.len() as u32);
    read(whole)?.checked_mul(nanos.into())?.checked_add(part)
}

fn unit_in_words(word: &str) -> Option<i64> {
    const WORDS: [(&[&str], &str, i64); 8] = [
        (&["ns"], "nano", 1),
        (&["us", "µs"], "micro", 1_000),
        (&["ms"], "milli", 1_000_000),
        (&["s"], "sec", 1_000_000_000),
        (&["m"], "min", 60_000_000_000),
        (&["h", "hr"], "hour", 3_600_000_000_000),
        (&["d"], "day", 86_400_000_000_000),
        (&["w", "wk"], "week", 604_800_000_000_000),
    ];
    let unit = WORDS.into_iter().find(|(short, long, _)| short.contains(&word) || word.starts_with(long));
    unit.map(|(_, _, nanos)| nanos)
}

impl fmt::Display for Duration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}s", self.0 as f64 / 1e9)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_timestamps() {
        let cases = [
            ("2024-02-29T12:30:45Z", Some("2024-02-29T12:30:45Z")),
            ("2024-02-29T12:30:45.120+02:00", Some("2024-02-29T10:30:45.12Z")),
            ("9999-12-31T23:59:59Z", Some("9999-12-31T23:59:59Z")),
            ("2023-02-29T12:30:45Z", None),
            ("2024-02-29T24:00:00Z", None),
            ("2024-02-29 12:30:45Z", None),
            ("2024-02-29T12:30:45", None),
            ("0000-01-01T00:00:00Z", None),
            ("größe-größe-größe-größe", None),
            ("2024-02-2ß12:30:45ZZ", None),
            ("", None),
        ];
        for (text, expected) in cases {
            assert_eq!(Timestamp::parse(text).map(|time| time.to_string()).as_deref(), expected, "{text}");
        }
        assert_eq!(Timestamp::from_field("2024-02-29").unwrap().to_string(), "2024-02-29T00:00:00Z");
    }

    #[test]
    fn finds_the_clock_time_of_a_zone_until_the_last_day() {
        let end = Timestamp::parse("9999-12-31T23:00:00Z").unwrap();
        assert_eq!(end.in_zone("America/New_York").unwrap().hour(), 18);
        assert!(end.in_zone("Nowhere/Town").is_none());
    }

    #[test]
    fn reads_durations() {
        let second = 1_000_000_000;
        let cases = [
            ("1h30m", Some(5_400 * second)),
            ("-1.5s", Some(-3 * second / 2)),
            ("0", Some(0)),
            (".5s", Some(second / 2)),
            ("1d", None),
            ("", None),
            ("-", None),
            ("s", None),
            ("5", None),
            ("1.2.3s", None),
            ("300000h30000000h", None),
        ];
        for (text, expected) in cases {
            assert_eq!(Duration::parse(text).map(|duration| duration.0), expected, "{text}");
        }
        assert_eq!(Duration::from_field("5 minutes, 1 sec"), Some(Duration(301 * second)));
        assert_eq!(Duration::from_field("soon"), None);
    }
}
