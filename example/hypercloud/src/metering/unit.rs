//! Time buckets: where each starts in the cluster's time zone, and which smaller buckets it aggregates.

use jiff::tz::TimeZone;
use jiff::{Span, Timestamp, Zoned};

/// Seconds of a minute, the smallest bucket.
const MINUTE: i64 = 60;
const HOUR: i64 = 3600;
const DAY: i64 = 24 * HOUR;

/// The length of a bucket that a request can ask for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    /// Made of minutes.
    Hour,
    /// Made of hours.
    Day,
    /// Made of days.
    Month,
    /// Made of months.
    Year,
}

impl Unit {
    /// All units, smallest first.
    pub const ALL: [Unit; 4] = [Unit::Hour, Unit::Day, Unit::Month, Unit::Year];

    /// Parses the unit of a request. The default is days.
    #[must_use]
    pub fn of_request(name: Option<&str>) -> Unit {
        match name {
            Some("hour") => Unit::Hour,
            Some("month") => Unit::Month,
            Some("year") => Unit::Year,
            _ => Unit::Day,
        }
    }

    /// The table that holds this unit's buckets.
    #[must_use]
    pub fn table(self) -> &'static str {
        match self {
            Unit::Hour => "metering_hours",
            Unit::Day => "metering_days",
            Unit::Month => "metering_months",
            Unit::Year => "metering_years",
        }
    }

    /// The table that this unit's buckets are aggregated from.
    #[must_use]
    pub fn parts_table(self) -> &'static str {
        match self {
            Unit::Hour => "metering_minutes",
            Unit::Day => Unit::Hour.table(),
            Unit::Month => Unit::Day.table(),
            Unit::Year => Unit::Month.table(),
        }
    }

    /// For how many seconds a bucket is kept after its start. All parts of a bucket that can still change are there.
    pub(super) fn seconds_kept(self) -> i64 {
        match self {
            Unit::Hour => 31 * DAY,
            Unit::Day => 366 * DAY,
            // A month is kept for a year after its end.
            Unit::Month => (366 + 31) * DAY,
            Unit::Year => (10 * 366 + 366) * DAY,
        }
    }

    /// The start of the bucket that contains `at`, in Unix seconds.
    #[must_use]
    pub fn start(self, at: i64, zone: &TimeZone) -> i64 {
        let Ok(moment) = Timestamp::from_second(at) else { return at };
        let local = moment.to_zoned(zone.clone());
        let date = match self {
            // Some zones are not whole hours apart. Clocks change by whole hours, except on Lord Howe Island.
            Unit::Hour => return at - i64::from(local.minute()) * MINUTE - i64::from(local.second()),
            Unit::Day => local.date(),
            Unit::Month => local.date().first_of_month(),
            Unit::Year => local.date().first_of_year(),
        };
        date.to_zoned(zone.clone()).map_or(at, |start| start.timestamp().as_second())
    }

    /// The start of the bucket after the one that begins at `start`.
    pub(super) fn next(self, start: i64, zone: &TimeZone) -> i64 {
        let after = |span: Span| {
            let local = Timestamp::from_second(start).map(|moment| Zoned::new(moment, zone.clone()));
            let next = local.and_then(|local| local.date().checked_add(span));
            next.and_then(|date| date.to_zoned(zone.clone())).map_or(start + DAY, |next| next.timestamp().as_second())
        };
        match self {
            Unit::Hour => self.start(start + HOUR, zone),
            Unit::Day => after(Span::new().days(1)),
            Unit::Month => after(Span::new().months(1)),
            Unit::Year => after(Span::new().years(1)),
        }
    }

    /// The start times of the smaller buckets within the bucket that starts at `start`.
    #[must_use]
    pub fn parts(self, start: i64, zone: &TimeZone) -> Vec<i64> {
        let next = |at: &i64| match self {
            Unit::Hour => *at + MINUTE,
            Unit::Day => Unit::Hour.next(*at, zone),
            Unit::Month => Unit::Day.next(*at, zone),
            Unit::Year => Unit::Month.next(*at, zone),
        };
        let end = self.next(start, zone);
        std::iter::successors(Some(start), |at| Some(next(at))).take_while(|at| *at < end).collect()
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn seconds(text: &str) -> i64 {
        text.parse::<Timestamp>().unwrap().as_second()
    }

    #[test]
    fn buckets_begin_where_the_zone_says() {
        for (zone, unit, at, start) in [
            ("UTC", Unit::Hour, "2026-12-17T10:59:59Z", "2026-12-17T10:00:00Z"),
            ("Asia/Seoul", Unit::Day, "2026-12-17T15:00:00Z", "2026-12-17T15:00:00Z"),
            ("Asia/Seoul", Unit::Month, "2026-12-31T14:59:00Z", "2026-11-30T15:00:00Z"),
            ("Asia/Kolkata", Unit::Hour, "2026-12-17T10:20:00Z", "2026-12-17T09:30:00Z"),
            ("America/New_York", Unit::Year, "2026-07-01T00:00:00Z", "2026-01-01T05:00:00Z"),
        ] {
            let found = unit.start(seconds(at), &TimeZone::get(zone).unwrap());
            assert_eq!(found, seconds(start), "{zone} {unit:?} {at}");
        }
    }

    #[test]
    fn every_part_belongs_to_its_bucket_also_when_clocks_change() {
        for zone in ["UTC", "Europe/Berlin", "America/St_Johns", "Asia/Kolkata"] {
            let zone = TimeZone::get(zone).unwrap();
            for (unit, part) in [(Unit::Day, Unit::Hour), (Unit::Month, Unit::Day), (Unit::Year, Unit::Month)] {
                let mut start = unit.start(seconds("2026-01-15T00:00:00Z"), &zone);
                while start < seconds("2027-01-15T00:00:00Z") {
                    let parts = unit.parts(start, &zone);
                    assert!(parts.iter().all(|at| part.start(*at, &zone) == *at && unit.start(*at, &zone) == start));
                    // Each part begins where the one before it ends.
                    assert!(parts.windows(2).all(|pair| part.next(pair[0], &zone) == pair[1]));
                    start = unit.next(start, &zone);
                    assert_eq!(part.next(*parts.last().unwrap(), &zone), start);
                }
            }
        }
    }
}
