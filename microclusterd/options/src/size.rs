//! Parses sizes such as `256MiB`, `2Gi` and `500MB`.

/// Each may be followed by `B`. Kubernetes writes quantities without it.
const PREFIXES: [(&str, u64); 9] = [
    ("", 1),
    ("k", 1_000),
    ("m", 1_000_000),
    ("g", 1_000_000_000),
    ("t", 1_000_000_000_000),
    ("ki", 1 << 10),
    ("mi", 1 << 20),
    ("gi", 1 << 30),
    ("ti", 1 << 40),
];

/// The size in bytes. A number without a unit is a number of bytes.
pub(super) fn parse(text: &str) -> Result<u64, &'static str> {
    let (digits, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len()));
    let unit = unit.trim_start().to_ascii_lowercase();
    let prefix = unit.strip_suffix('b').unwrap_or(&unit);
    let known = PREFIXES.iter().find(|(name, _)| *name == prefix && !digits.is_empty());
    let (_, factor) = known.ok_or("expected a whole number and a unit, for example 256MiB, 2GiB or 500MB")?;
    let bytes = digits.parse::<u64>().ok().and_then(|number| number.checked_mul(*factor));
    bytes.ok_or("the size is too large; it must be below 16 EiB")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_has_a_binary_or_a_decimal_unit() {
        for (text, bytes) in [("256MiB", 256 << 20), ("2Gi", 2 << 30), ("500 mb", 500_000_000), ("7", 7), ("7B", 7)] {
            assert_eq!(parse(text), Ok(bytes), "{text}");
        }
        for text in ["", "MiB", "-1", "1.5GiB", "1XB", "1MiBB", "1MiB2", "50%"] {
            assert!(parse(text).is_err_and(|error| error.contains("256MiB")), "{text}");
        }
        for text in ["16777216TiB", "99999999999999999999"] {
            assert!(parse(text).is_err_and(|error| error.contains("too large")), "{text}");
        }
    }
}
