//! Parses the numbers in a CSV file, and finds out whether SQLite can store them without loss.

use std::fmt;

/// What separates thousands with either decimal separator.
pub(super) const GROUP_SPACES: [char; 5] = [' ', '\u{a0}', '\u{202f}', '\'', '\u{2019}'];

/// A number and how it was written.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Number {
    pub value: Numeric,
    /// Whether `value` has all the digits that were written.
    pub is_exact: bool,
    /// Whether it is not exact, but only because a program has rounded the 16th or 17th digit of a real differently.
    pub is_close: bool,
    /// `false` for a spelling that is more likely a code than a quantity: `007`, `+4930123`, `1.` or `12E3`.
    pub is_plain: bool,
    /// The number of digits after the decimal point, unless there is an exponent.
    pub decimals: Option<usize>,
    /// As in `007`.
    pub has_leading_zero: bool,
    /// As in `1.10`, but not `1.0`.
    pub has_trailing_zero: bool,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Numeric {
    Integer(i64),
    Real(f64),
}

impl Number {
    /// Parses a number with a decimal point. Spaces around it are ignored.
    pub fn parse(text: &str) -> Option<Number> {
        let text = text.trim_ascii();
        let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
        let is_infinite = matches!(unsigned, "Inf" | "inf");
        if !is_infinite && !unsigned.bytes().all(|byte| byte.is_ascii_digit() || b"+-.eE".contains(&byte)) {
            return None;
        }
        let real: f64 = text.parse().ok()?;
        let (mantissa, exponent) = unsigned.split_once(['e', 'E']).map_or((unsigned, None), |(m, e)| (m, Some(e)));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let integer = text.parse::<i64>().ok();
        let is_long_integer = integer.is_none() && unsigned.bytes().all(|byte| byte.is_ascii_digit());
        let is_exact = integer.is_some() || is_infinite || !is_long_integer && has_digits(real, mantissa);
        let has_leading_zero = whole.len() > 1 && whole.starts_with('0');
        let is_code = text.starts_with('+')
            || text == "-0"
            || has_leading_zero
            || mantissa.ends_with('.')
            || exponent.is_some_and(|exponent| fraction.is_empty() && !exponent.starts_with(['+', '-']))
                && text != shortest(real);
        Some(Number {
            value: integer.map_or(Numeric::Real(real), Numeric::Integer),
            is_exact,
            is_close: !is_exact && real.is_normal() && real.fract() != 0.0 && significant(mantissa).len() <= 17,
            has_leading_zero,
            is_plain: !is_code,
            decimals: (exponent.is_none() && !is_infinite).then_some(fraction.len()),
            has_trailing_zero: exponent.is_none() && fraction.len() > 1 && fraction.ends_with('0'),
        })
    }

    /// Parses a number with a decimal comma, and optional points or spaces between the thousands: `1.234,5`.
    pub fn parse_with_comma(text: &str) -> Option<Number> {
        Number::parse_grouped(text, '.', ',')
    }

    /// Parses a number with a decimal point, and commas or spaces between the thousands: `1,234.5`.
    pub fn parse_with_thousands(text: &str) -> Option<Number> {
        Number::parse_grouped(text, ',', '.')
    }

    fn parse_grouped(text: &str, thousands: char, decimal: char) -> Option<Number> {
        let text = text.trim_ascii();
        if !text.starts_with(|c: char| c.is_ascii_digit() || c == decimal || "+-Ii".contains(c)) {
            return None;
        }
        let (whole, fraction) = text.split_once(decimal).map_or((text, None), |(whole, rest)| (whole, Some(rest)));
        let groups: Vec<&str> = whole.split(|c| c == thousands || GROUP_SPACES.contains(&c)).collect();
        if groups.len() > 1 && !are_thousands(groups[0], &groups[1..]) {
            return None;
        }
        Number::parse(&(groups.concat() + &fraction.map(|fraction| format!(".{fraction}")).unwrap_or_default()))
    }

    /// Whether it has decimals or is negative, which a code such as `+4930123` or `12E3` never is.
    pub fn is_quantity(&self) -> bool {
        !self.has_leading_zero && (self.decimals.is_some_and(|count| count > 0) || self.value.as_real() < 0.0)
    }

    /// Whether a REAL column keeps all digits. Integers above 2⁵³ may lose some.
    pub fn fits_real(&self) -> bool {
        match self.value {
            Numeric::Integer(integer) => integer as f64 as i128 == i128::from(integer),
            Numeric::Real(_) => self.is_exact,
        }
    }

    pub fn is_infinite(&self) -> bool {
        matches!(self.value, Numeric::Real(real) if real.is_infinite())
    }
}

impl Numeric {
    pub fn as_real(self) -> f64 {
        match self {
            Numeric::Integer(integer) => integer as f64,
            Numeric::Real(real) => real,
        }
    }
}

/// The SQL literal.
impl fmt::Display for Numeric {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Numeric::Integer(integer) => write!(f, "{integer}"),
            Numeric::Real(real) if real.is_infinite() => f.write_str(if real < 0.0 { "-9e999" } else { "9e999" }),
            Numeric::Real(real) => write!(f, "{real:?}"),
        }
    }
}

/// Whether the only separator in a number could be a decimal one, and also one between thousands: `1.234`.
pub(super) fn is_one_group(text: &str, separator: char) -> bool {
    text.trim_ascii().split_once(separator).is_some_and(|(leading, group)| are_thousands(leading, &[group]))
}

fn are_thousands(leading: &str, groups: &[&str]) -> bool {
    let is_digits = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
    let leading = leading.trim_start_matches(['-', '+']);
    (1..=3).contains(&leading.len())
        && is_digits(leading)
        && !leading.starts_with('0')
        && groups.iter().all(|group| group.len() == 3 && is_digits(group))
}

/// Whether this is how a spreadsheet shortens a whole number of 12 to 20 digits, such as an ID: `1.79917E+15`.
pub(super) fn is_shortened(text: &str) -> bool {
    let Some((mantissa, exponent)) = text.trim_ascii().split_once("E+") else { return false };
    let digits = mantissa.bytes().filter(u8::is_ascii_digit).count();
    exponent.parse().is_ok_and(|exponent: usize| (11..20).contains(&exponent) && digits <= exponent)
}

/// How `-f csv` writes a real number.
fn shortest(real: f64) -> String {
    serde_json::Value::from(real).to_string()
}

/// Whether the digits of `mantissa` can be recovered from `real`: as its shortest form, or rounded to their number.
fn has_digits(real: f64, mantissa: &str) -> bool {
    if real.is_normal() && mantissa.len() <= f64::DIGITS as usize {
        return true;
    }
    let written = significant(mantissa);
    // No double has more than 767 significant digits.
    let precision = written.len().clamp(1, 767) - 1;
    real.is_finite()
        && (written == significant(&shortest(real)) || written == significant(&format!("{real:.precision$e}")))
}

/// The digits before the exponent, without leading and trailing zeros.
fn significant(text: &str) -> String {
    let digits: String = text.chars().take_while(|c| !matches!(c, 'e' | 'E')).filter(char::is_ascii_digit).collect();
    digits.trim_matches('0').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_digits_are_detected() {
        let exact = ["0.0", "0.1", "0.10000000000000001", "1.50", "1e-05", "5e-324", "9007199254740993", "-Inf"];
        let rounded = ["9007199254740993.0", "9223372036854775808", "0.12345678901234567890", "1e999", "1e-999"];
        assert!(exact.iter().all(|text| Number::parse(text).unwrap().is_exact));
        assert!(rounded.iter().all(|text| !Number::parse(text).unwrap().is_exact));
        assert!(!Number::parse("9007199254740993").unwrap().fits_real());
        assert!(!Number::parse("9223372036854775807").unwrap().fits_real());
        assert!(["", "-", "e", "NaN", "0x10", "1,5", "1-2", "1 2"].iter().all(|text| Number::parse(text).is_none()));
    }

    #[test]
    fn a_decimal_comma_allows_only_groups_of_three_digits() {
        let parsed = |text| Number::parse_with_comma(text).map(|number| number.value.to_string());
        for (text, value) in [("1,50", "1.5"), ("-1.234,5", "-1234.5"), ("1.234", "1234"), ("12\u{a0}345", "12345")] {
            assert_eq!(parsed(text).as_deref(), Some(value));
        }
        assert_eq!(["1.5", "0.125", "1,2,3", "1,234.5", "1234.567"].map(parsed), [None, None, None, None, None]);
    }
}
