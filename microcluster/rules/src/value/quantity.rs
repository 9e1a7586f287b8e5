//! Kubernetes quantities, such as `1.5Gi` or `200m`.

use std::fmt;

/// A number with nine decimal places. What has more is rounded up; what is too large becomes the largest number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Quantity(i128);

const ONE: i128 = 1_000_000_000;
/// The significant digits that are parsed.
const DIGITS_MAX: u32 = 28;
const THOUSANDS: [&str; 10] = ["n", "u", "m", "", "k", "M", "G", "T", "P", "E"];
const BINARY: [&str; 6] = ["Ki", "Mi", "Gi", "Ti", "Pi", "Ei"];

impl Quantity {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (negative, number) = (text.starts_with('-'), text.strip_prefix(['-', '+']).unwrap_or(text));
        let end = number.find(|next: char| !next.is_ascii_digit() && next != '.').unwrap_or(number.len());
        let (digits, suffix) = number.split_at(end);
        let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
        if whole.is_empty() && fraction.is_empty() || fraction.contains('.') {
            return None;
        }
        let (base, exponent) = scale(suffix)?;
        let nanos = scaled(&format!("{whole}{fraction}"), base, exponent, fraction.len());
        Some(Self(if negative { -nanos } else { nanos }))
    }

    pub(crate) fn from_int(value: i64) -> Self {
        Self(i128::from(value) * ONE)
    }

    pub(crate) fn nanos(self) -> i128 {
        self.0
    }

    pub(crate) fn sign(self) -> i64 {
        self.0.signum() as i64
    }

    pub(crate) fn add(self, other: Self) -> Self {
        Self(self.0.saturating_add(other.0))
    }

    pub(crate) fn subtract(self, other: Self) -> Self {
        Self(self.0.saturating_sub(other.0))
    }

    /// The value, if it is a whole number of 64 bits.
    pub(crate) fn to_int(self) -> Option<i64> {
        (self.0 % ONE == 0).then(|| i64::try_from(self.0 / ONE).ok())?
    }

    pub(crate) fn to_double(self) -> f64 {
        self.0 as f64 / ONE as f64
    }
}

/// The amount with the largest unit of its family that leaves no fraction. `None` for a text that is no amount.
pub(crate) fn canonical(text: &str) -> Option<String> {
    let nanos = Quantity::parse(text)?.0;
    if nanos == 0 {
        return Some("0".into());
    }
    // Parsing may have cut or saturated such a number.
    if nanos.abs() >= 10_i128.pow(DIGITS_MAX) {
        return Some(text.into());
    }
    let reduce = |mut number: i128, step: i128, steps_max: usize| {
        let mut steps = 0;
        while number % step == 0 && steps < steps_max {
            (number, steps) = (number / step, steps + 1);
        }
        (number, steps)
    };
    if text.ends_with('i') && nanos % ONE == 0 && nanos.abs() >= 1024 * ONE {
        let (number, steps) = reduce(nanos / ONE, 1024, BINARY.len());
        return Some(format!("{number}{}", steps.checked_sub(1).map_or("", |position| BINARY[position])));
    }
    let (number, steps) = reduce(nanos, 1000, THOUSANDS.len() - 1);
    let has_exponent = text.trim_end_matches('E').contains(['e', 'E']) && !text.ends_with('i');
    Some(match 3 * (steps as i32 - 3) {
        exponent if has_exponent && exponent != 0 => format!("{number}e{exponent}"),
        _ => format!("{number}{}", THOUSANDS[steps]),
    })
}

/// The factor that a suffix stands for, as a base and its exponent.
fn scale(suffix: &str) -> Option<(i128, i32)> {
    if let Some(position) = THOUSANDS.iter().position(|known| *known == suffix) {
        return Some((10, 3 * (position as i32 - 3)));
    }
    if let Some(position) = BINARY.iter().position(|known| *known == suffix) {
        return Some((2, 10 * (position as i32 + 1)));
    }
    let exponent = suffix.strip_prefix(['e', 'E'])?;
    let digits = exponent.strip_prefix(['+', '-']).unwrap_or(exponent);
    let valid = !digits.is_empty() && digits.len() < 5 && digits.bytes().all(|digit| digit.is_ascii_digit());
    valid.then(|| exponent.parse().ok().map(|exponent| (10, exponent)))?
}

/// The nanos of `digits` times `base` to the power of `exponent`, with `places` decimal places in the digits.
fn scaled(digits: &str, base: i128, exponent: i32, places: usize) -> i128 {
    let digits = digits.trim_start_matches('0');
    if digits.is_empty() {
        return 0;
    }
    // 38 digits fit into 128 bits. Those that do not count for the result are cut, and round it up.
    let kept = digits.len().min(DIGITS_MAX as usize);
    let cut = (digits.len() - kept) as i32;
    let rest = digits[kept..].bytes().any(|digit| digit != b'0');
    let number: i128 = digits[..kept].parse().unwrap_or(i128::MAX);
    let places = i32::try_from(places).unwrap_or(i32::MAX);
    let (factor, decimal) = match base {
        10 => (1, 9_i32.saturating_add(exponent).saturating_add(cut).saturating_sub(places)),
        base => (base.pow(exponent.unsigned_abs()), 9_i32.saturating_add(cut).saturating_sub(places)),
    };
    let product = number.saturating_mul(factor);
    let power = 10_i128.checked_pow(decimal.unsigned_abs()).unwrap_or(i128::MAX);
    if decimal >= 0 {
        return product.saturating_mul(power);
    }
    product / power + i128::from(product % power != 0 || rest)
}

impl fmt::Display for Quantity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = if self.0 < 0 { "-" } else { "" };
        let (whole, fraction) =
            (self.0.unsigned_abs() / ONE.unsigned_abs(), self.0.unsigned_abs() % ONE.unsigned_abs());
        match fraction {
            0 => write!(f, "{sign}{whole}"),
            fraction => write!(f, "{sign}{whole}.{}", format!("{fraction:09}").trim_end_matches('0')),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantities_have_one_form_in_each_family() {
        let given = ["0.5", "1000m", "1.5Gi", "1024Mi", "0.5Ki", "1000", "1500", "12e6", "0Gi", "-2000k"];
        let expected = ["500m", "1", "1536Mi", "1Gi", "512", "1k", "1500", "12e6", "0", "-2M"];
        assert_eq!(given.map(|text| canonical(text).unwrap()), expected);
    }

    #[test]
    fn reads_quantities() {
        let cases = [
            ("1.5Gi", Some("1610612736")),
            ("200m", Some("0.2")),
            ("-3k", Some("-3000")),
            ("1e3", Some("1000")),
            ("1E3", Some("1000")),
            ("1E", Some("1000000000000000000")),
            ("0.0000000001", Some("0.000000001")),
            ("1 GB", None),
            ("200K", None),
            ("Mi", None),
            ("", None),
            (".", None),
            ("1e", None),
            ("1e99999999999", None),
        ];
        for (text, expected) in cases {
            assert_eq!(Quantity::parse(text).map(|quantity| quantity.to_string()).as_deref(), expected, "{text}");
        }
        let huge = Quantity::parse("9999999999999999999999999999999999999G").unwrap();
        assert!(huge > Quantity::parse("1E").unwrap() && huge.to_int().is_none());
        assert_eq!(Quantity::parse("200M"), Quantity::parse("0.2G"));
    }
}
