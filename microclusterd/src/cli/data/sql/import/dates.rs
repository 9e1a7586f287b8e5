//! Converts the spellings of dates to ISO 8601, the only one that SQLite's date functions read.
//!
//! A number stays unchanged if it is a likely Unix time or Julian day, and with a note if it looks like a spreadsheet's
//! serial date.

use chrono::{Datelike, NaiveDate, NaiveDateTime, NaiveTime};

const SEPARATORS: [char; 3] = ['/', '.', '-'];
/// `%B` also accepts the abbreviation of a month.
const WITH_MONTH_NAME: [&str; 6] = ["%d %B %Y", "%d-%B-%Y", "%d/%B/%Y", "%d. %B %Y", "%B %d, %Y", "%B %d %Y"];
const TWELVE_HOURS: [&str; 2] = ["%I:%M:%S%.f %p", "%I:%M %p"];
const TWENTY_FOUR_HOURS: [&str; 2] = ["%H:%M:%S%.f", "%H:%M"];

/// What is known about a `DATE` or `DATETIME` column.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct DateColumn {
    pub has_time: bool,
    /// For each of the `SEPARATORS`, the order that a field of the column has proved.
    orders: [Option<Order>; 3],
    /// Whether a field is a Unix time that cannot be read as the digits of a date.
    has_unix_time: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Order {
    DayFirst,
    MonthFirst,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DateError {
    Invalid,
    /// A number that is no likely time.
    Number,
    /// No field of the column shows whether the day or the month comes first.
    Ambiguous,
    /// Another field of the column has the other order.
    MixedOrders,
}

/// A date, and the rest of its field.
type Parsed<'a> = (NaiveDate, &'a str);

impl DateColumn {
    pub fn new(has_time: bool) -> DateColumn {
        DateColumn { has_time, ..DateColumn::default() }
    }

    /// Records what a field proves: that the column has Unix times, or the order of day and month.
    pub fn learn(&mut self, text: &str) {
        self.has_unix_time |= text.trim().parse::<f64>().is_ok_and(is_unix_time) && !is_compact(text);
        let Some(index) = separator_index(text).filter(|index| self.orders[*index].is_none()) else { return };
        self.orders[index] = match both_orders(text.trim(), SEPARATORS[index]) {
            (Some(_), None) => Some(Order::DayFirst),
            (None, Some(_)) => Some(Order::MonthFirst),
            _ => None,
        };
    }

    /// The field in ISO 8601. A field that SQLite already reads does not change.
    pub fn convert(&self, text: &str) -> Result<String, DateError> {
        let text = text.trim();
        let (date, rest) = self.parse_date(text)?;
        if rest.is_empty() {
            return Ok(date.to_string());
        }
        let clock = rest.strip_prefix(['T', ' ', ',']).ok_or(DateError::Invalid)?;
        let parse = |format: &&str| NaiveTime::parse_and_remainder(clock, format).ok();
        let twelve_hours = TWELVE_HOURS.iter().find_map(parse);
        let (time, written_zone) =
            twelve_hours.or_else(|| TWENTY_FOUR_HOURS.iter().find_map(parse)).ok_or(DateError::Invalid)?;
        let zone = parse_zone(written_zone.trim_start()).ok_or(DateError::Invalid)?;
        let has_iso_start = [' ', 'T'].iter().any(|gap| text.starts_with(&format!("{date}{gap}{}", time.format("%R"))));
        Ok(if has_iso_start && twelve_hours.is_none() && zone == written_zone.trim_start() {
            text.to_owned()
        } else if !self.has_time && time == NaiveTime::MIN && zone.is_empty() {
            date.to_string()
        } else {
            format!("{date} {time}{zone}")
        })
    }

    /// Whether a number is 0, a Julian day from 1800 to 2199, or a Unix time. Others, such as `20260314`,
    /// `20260314100000` or `14.03`, are more likely dates that SQLite cannot read.
    pub fn is_instant(&self, text: &str, number: f64) -> bool {
        // Twelve digits are also the milliseconds of a time in 1976.
        let is_date = is_compact(text) && !(self.has_unix_time && number < 1e12);
        number == 0.0 || is_unix_time(number) && !is_date || (2_378_496.5..2_524_593.5).contains(&number)
    }

    fn parse_date<'a>(&self, text: &'a str) -> Result<Parsed<'a>, DateError> {
        let named = || WITH_MONTH_NAME.iter().find_map(|format| with_full_year(text, format)).ok_or(DateError::Invalid);
        let Some(index) = separator_index(text) else { return named() };
        let separator = SEPARATORS[index];
        if text.find(separator) == Some(4) {
            let format = format!("%Y{separator}%m{separator}%d");
            return NaiveDate::parse_and_remainder(text, &format).map_err(|_| DateError::Invalid);
        }
        match (both_orders(text, separator), self.orders[index]) {
            ((None, None), _) => named(),
            ((Some(date), _), Some(Order::DayFirst)) | ((_, Some(date)), Some(Order::MonthFirst)) => Ok(date),
            (_, Some(_)) => Err(DateError::MixedOrders),
            ((Some(one), Some(other)), None) if one != other => Err(DateError::Ambiguous),
            ((Some(date), _) | (_, Some(date)), None) => Ok(date),
        }
    }
}

/// Whether a number could be a spreadsheet's count of days, for a date from 1927 to 2173.
pub(super) fn is_serial(number: f64) -> bool {
    (10_000.0..100_000.0).contains(&number)
}

/// Whether a number is over three years from 1970, in seconds.
fn is_unix_time(number: f64) -> bool {
    number.abs() >= 1e8
}

/// Whether digits are a date and a time without separators, to the minute, the second or the millisecond.
fn is_compact(text: &str) -> bool {
    let text = text.trim();
    let is_date = |minute: &str| NaiveDateTime::parse_from_str(minute, "%Y%m%d%H%M").is_ok();
    matches!(text.split('.').next().map(str::len), Some(12 | 14 | 17))
        && (text.starts_with("19") || text.starts_with("20"))
        && text.get(..12).is_some_and(is_date)
}

/// Which of the `SEPARATORS` follows the first number.
fn separator_index(text: &str) -> Option<usize> {
    let rest = text.trim_start().trim_start_matches(|c: char| c.is_ascii_digit());
    SEPARATORS.iter().position(|separator| rest.starts_with(*separator))
}

/// The date with the day first, and with the month first.
fn both_orders(text: &str, separator: char) -> (Option<Parsed<'_>>, Option<Parsed<'_>>) {
    let parse = |first, second| with_full_year(text, &format!("{first}{separator}{second}{separator}%Y"));
    (parse("%d", "%m"), parse("%m", "%d"))
}

/// A year with two digits leaves the century open.
fn with_full_year<'a>(text: &'a str, format: &str) -> Option<Parsed<'a>> {
    NaiveDate::parse_and_remainder(text, format).ok().filter(|(date, _)| (1000..=9999).contains(&date.year()))
}

/// The time zone as SQLite reads it, or the empty string if there is none.
fn parse_zone(text: &str) -> Option<String> {
    match text {
        "" | "Z" | "z" => Some(text.to_owned()),
        "UTC" | "GMT" => Some("Z".to_owned()),
        _ => {
            let (sign, digits) = (text.chars().next()?, text.strip_prefix(['+', '-'])?.replacen(':', "", 1));
            let offset: u16 = digits.parse().ok().filter(|_| matches!(digits.len(), 2 | 4))?;
            let (hours, minutes) = if digits.len() == 2 { (offset, 0) } else { (offset / 100, offset % 100) };
            (hours <= 14 && minutes < 60).then(|| format!("{sign}{hours:02}:{minutes:02}"))
        }
    }
}
