//! Writes the fields of the formats `csv`, which is exact, and `spreadsheet`, which never contains a formula.
//!
//! `csv` quotes the empty string and strings that look like blobs, and with a header also strings that would be
//! imported as numbers. `spreadsheet` also escapes a formula after a semicolon, tab or line break within a field, and
//! has a header, a byte-order mark and CRLF line endings.

use std::borrow::Cow;

/// The characters that start a formula, with their full-width forms.
const FORMULA_STARTS: [char; 8] = ['=', '+', '-', '@', '＝', '＋', '－', '＠'];

/// Whether CSV's syntax requires quotes around a field.
pub(crate) fn needs_quotes(text: &str) -> bool {
    // Without an early exit, the compiler vectorises this scan.
    text.bytes().fold(false, |has, byte| has | matches!(byte, b',' | b'"' | b'\n' | b'\r')) || text.starts_with(' ')
}

pub(super) fn field(text: &str, is_quoted: bool) -> Cow<'_, str> {
    if is_quoted || needs_quotes(text) { format!("\"{}\"", text.replace('"', "\"\"")).into() } else { text.into() }
}

/// Whether a spreadsheet would evaluate a cell. Negative numbers and a lone sign are harmless.
pub(super) fn is_formula(text: &str) -> bool {
    let text = text.trim();
    let is_negative_number =
        |digits: &str| digits.starts_with(|c: char| c.is_ascii_digit()) && text.parse::<f64>().is_ok();
    text.strip_prefix(FORMULA_STARTS).is_some_and(|rest| !rest.is_empty())
        && !text.strip_prefix('-').is_some_and(is_negative_number)
}

/// A field with an apostrophe before each formula. Depending on its locale, a spreadsheet ignores the quotes and also
/// starts a cell after a semicolon, a tab or a line break.
pub(super) fn spreadsheet_field(text: &str) -> String {
    const BREAKS: [char; 4] = [';', '\t', '\r', '\n'];
    if !text.contains(BREAKS) {
        return field(&format!("{}{text}", if is_formula(text) { "'" } else { "" }), false).into_owned();
    }
    let mut safe = String::new();
    for part in text.split_inclusive(BREAKS) {
        if part.trim_start_matches(|c: char| c.is_whitespace() || c == '"').starts_with(FORMULA_STARTS) {
            safe.push('\'');
        }
        safe.push_str(part);
    }
    field(&safe, true).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_with_separators_are_quoted() {
        assert_eq!(field("plain", false), "plain");
        assert_eq!(field("a\nb", false), "\"a\nb\"");
        assert_eq!(field(" a", false), "\" a\"");
    }

    #[test]
    fn a_spreadsheet_gets_no_formula() {
        for formula in ["=1+1", "+4930123", "-1+2", "@SUM(A1)", " =A1", "＝1"] {
            assert!(is_formula(formula), "{formula}");
            assert_eq!(spreadsheet_field(formula), format!("'{formula}"));
        }
        for harmless in ["-", "-5", "-1.5e-7", "a=1", "a@b", ""] {
            assert!(!is_formula(harmless) && spreadsheet_field(harmless) == harmless, "{harmless}");
        }
        assert_eq!(spreadsheet_field("\t=1;b;=\"2\"\n@c"), "\"\t'=1;b;'=\"\"2\"\"\n'@c\"");
    }
}
