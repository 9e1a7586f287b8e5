//! Parses sizes such as `256MiB`, `2Gi` and `500MB`.

use bytesize::ByteSize;

/// The size in bytes. A number without a unit is a number of bytes.
pub(super) fn parse(text: &str) -> Result<u64, &'static str> {
    match text.parse::<ByteSize>().map(|size| size.as_u64()) {
        // The library saturates.
        Ok(u64::MAX) if text.parse::<u64>().is_err() => Err("the size is too large; it must be below 16 EiB"),
        // A point may separate thousands.
        Ok(bytes) if !text.contains('.') => Ok(bytes),
        _ => Err("expected a whole number and a unit, for example 256MiB, 2GiB or 500MB"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_has_a_binary_or_a_decimal_unit() {
        for (text, bytes) in [("256MiB", 256 << 20), ("2Gi", 2 << 30), ("500 mb", 500_000_000), ("7", 7), ("7B", 7)] {
            assert_eq!(parse(text), Ok(bytes), "{text}");
        }
        for (prefix, power) in [("k", 1), ("M", 2), ("g", 3), ("T", 4)] {
            for (suffix, base) in [("", 1000_u64), ("b", 1000), ("B", 1000), ("i", 1024), ("iB", 1024), ("Ib", 1024)] {
                assert_eq!(parse(&format!("3{prefix}{suffix}")), Ok(3 * base.pow(power)), "{prefix}{suffix}");
            }
        }
        assert_eq!(parse("16777215TiB"), Ok(16_777_215 << 40));
        assert_eq!(parse("18446744073709551615"), Ok(u64::MAX));
        for text in ["", "MiB", "-1", "1.5GiB", "1XB", "1MiBB", "1MiB2", "50%"] {
            assert!(parse(text).is_err_and(|error| error.contains("256MiB")), "{text}");
        }
        for text in ["16777216TiB", "99999999999999999999"] {
            assert!(parse(text).is_err_and(|error| error.contains("too large")), "{text}");
        }
    }
}
