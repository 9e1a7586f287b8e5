//! Serializes values by their column's declared type, because SQLite stores booleans as numbers and timestamps as
//! strings.

use data_encoding::HEXLOWER;
use serde_json::Value as Json;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::db::Value;

/// Below this limit, where every digit is exact, real numbers without a fraction are written without a decimal point.
const INTEGRAL_MAX: f64 = 1e15;

/// The declared types whose values are not written as they are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Declared {
    Boolean,
    Time,
    Other,
}

impl Declared {
    /// Reads a declaration such as `DATETIME`. Computed columns have none.
    pub fn of(declaration: Option<&str>) -> Declared {
        let is = |name: &str| declaration.is_some_and(|declaration| declaration.eq_ignore_ascii_case(name));
        if is("BOOLEAN") {
            Declared::Boolean
        } else if ["DATETIME", "DATE", "TIMESTAMP"].into_iter().any(is) {
            Declared::Time
        } else {
            Declared::Other
        }
    }

    /// Writes a value of such a column. A value that does not fit the type is written as it is stored.
    pub fn json(self, value: Value) -> Json {
        match (self, value) {
            (Declared::Boolean, Value::Integer(integer)) => Json::Bool(integer != 0),
            (Declared::Time, Value::Integer(seconds)) => time_of_unix(seconds).map_or(seconds.into(), Json::String),
            (Declared::Time, Value::Text(text)) => Json::String(time_of_text(&text).unwrap_or(text)),
            (_, Value::Null) => Json::Null,
            (_, Value::Integer(integer)) => integer.into(),
            (_, Value::Real(real)) => number(real),
            (_, Value::Text(text)) => Json::String(text),
            (_, Value::Blob(bytes)) => Json::String(text_of_blob(bytes)),
        }
    }
}

fn number(real: f64) -> Json {
    if real.fract() == 0.0 && real.abs() < INTEGRAL_MAX {
        // The number has no fraction, and fits.
        #[allow(clippy::cast_possible_truncation)]
        return (real as i64).into();
    }
    // JSON cannot express infinity. SQLite can read these words back.
    let infinite = if real > 0.0 { "Inf" } else { "-Inf" };
    serde_json::Number::from_f64(real).map_or_else(|| infinite.into(), Json::Number)
}

/// A blob as text, or as an SQL literal if it is not valid UTF-8.
fn text_of_blob(bytes: Vec<u8>) -> String {
    String::from_utf8(bytes).unwrap_or_else(|e| format!("x'{}'", HEXLOWER.encode(e.as_bytes())))
}

/// Formats a Unix time in RFC 3339.
fn time_of_unix(seconds: i64) -> Option<String> {
    OffsetDateTime::from_unix_timestamp(seconds).ok()?.format(&Rfc3339).ok()
}

/// A time as SQLite writes it (`2026-01-02`, `2026-01-02 03:04`, `2026-01-02 03:04:05.678+02:00`) in RFC 3339. Without
/// a zone it is UTC.
fn time_of_text(text: &str) -> Option<String> {
    let (date, rest) = text.split_at_checked("2026-01-02".len())?;
    let clock = match rest.strip_prefix([' ', 'T']) {
        Some(clock) => clock,
        None if rest.is_empty() => "00:00",
        None => return None,
    };
    let (clock, zone) = match clock.find(['+', '-', 'Z']) {
        Some(place) => clock.split_at(place),
        None => (clock, "Z"),
    };
    let seconds = if clock.len() == "03:04".len() { ":00" } else { "" };
    let time = OffsetDateTime::parse(&format!("{date}T{clock}{seconds}{zone}"), &Rfc3339).ok()?;
    time.format(&Rfc3339).ok()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn written(declaration: &str, value: Value) -> Json {
        Declared::of(Some(declaration)).json(value)
    }

    #[test]
    fn values_are_written_by_their_declared_type() {
        for (declaration, value, expected) in [
            ("BOOLEAN", Value::Integer(1), json!(true)),
            ("boolean", Value::Integer(0), json!(false)),
            ("BOOLEAN", Value::Null, json!(null)),
            ("BOOLEAN", Value::Text("maybe".into()), json!("maybe")),
            ("DATETIME", Value::Integer(1_767_323_045), json!("2026-01-02T03:04:05Z")),
            ("DATETIME", Value::Integer(i64::MAX), json!(i64::MAX)),
            ("TIMESTAMP", Value::Null, json!(null)),
            ("TEXT", Value::Text("2026-01-02 03:04:05".into()), json!("2026-01-02 03:04:05")),
            ("REAL", Value::Real(2.0), json!(2)),
            ("REAL", Value::Real(-1.5), json!(-1.5)),
            ("REAL", Value::Real(1e300), json!(1e300)),
            ("REAL", Value::Real(f64::NEG_INFINITY), json!("-Inf")),
            ("BLOB", Value::Blob(b"hi".to_vec()), json!("hi")),
            ("BLOB", Value::Blob(vec![0xff, 0]), json!("x'ff00'")),
            ("INTEGER", Value::Integer(i64::MIN), json!(i64::MIN)),
        ] {
            assert_eq!(written(declaration, value.clone()), expected, "{declaration} {value:?}");
        }
        assert_eq!(Declared::of(None), Declared::Other);
    }

    #[test]
    fn a_time_is_written_in_rfc_3339() {
        for (stored, expected) in [
            ("2026-01-02", "2026-01-02T00:00:00Z"),
            ("2026-01-02 03:04", "2026-01-02T03:04:00Z"),
            ("2026-01-02 03:04:05", "2026-01-02T03:04:05Z"),
            ("2026-01-02T03:04:05Z", "2026-01-02T03:04:05Z"),
            ("2026-01-02 03:04:05.670", "2026-01-02T03:04:05.67Z"),
            ("2026-01-02 03:04:05+00:00", "2026-01-02T03:04:05Z"),
            ("2026-01-02 03:04:05-07:00", "2026-01-02T03:04:05-07:00"),
            // Strings that are not times are returned unchanged.
            ("", ""),
            ("now", "now"),
            ("2026-13-02", "2026-13-02"),
            ("2026-01-02x", "2026-01-02x"),
            ("2026-01-02 25:00", "2026-01-02 25:00"),
            ("ééééééééé", "ééééééééé"),
        ] {
            assert_eq!(written("DATETIME", Value::Text(stored.into())), json!(expected), "{stored}");
        }
    }
}
