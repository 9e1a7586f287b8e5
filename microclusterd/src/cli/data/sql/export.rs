//! Converts query results to rows of a listing. In CSV, quotes mark the strings that an import would otherwise read as
//! NULL, a blob or a number.

use microcluster_client::SqlResult;
use serde_json::Value;

use super::Form;
use super::number::Number;
use crate::cli::terminal::output::{Field, Format, Listing};

pub(super) fn listing(result: &SqlResult, form: Form) -> Listing {
    part_listing(result, form, false)
}

/// Some of the rows of a result. With `is_continued`, the header and other rows were printed before.
pub(super) fn part_listing(result: &SqlResult, form: Form, is_continued: bool) -> Listing {
    let names = result.columns.iter().flatten();
    let mut listing = Listing::new(names.clone().map(String::as_str));
    if is_continued {
        listing.omit_header();
    } else if form.has_header && form.format == Format::Csv {
        listing.row(names.map(|name| string(name, form)));
    }
    for row in result.rows.iter().flatten() {
        listing.row(row.iter().map(|value| field(value, form)));
    }
    listing
}

/// A result as `-f spreadsheet` writes it, or else as `-f csv --header` does.
pub(crate) fn csv_file(result: &SqlResult, format: Format) -> String {
    let listing = listing(result, Form { format, has_header: true });
    if format == Format::Spreadsheet { listing.spreadsheet() } else { listing.csv() }
}

fn field(value: &Value, form: Form) -> Field {
    if let Some(tagged) = value.get("text").and_then(Value::as_str) {
        return string(tagged, form);
    }
    match value {
        Value::String(text) if is_blob(text) || is_infinity(text) => Field::new(text),
        Value::String(text) => string(text, form),
        Value::Null if form.format.is_csv() => Field::new(""),
        Value::Null => Field::new("NULL"),
        other => Field::new(other.to_string()),
    }
}

fn string(text: &str, form: Form) -> Field {
    if form.format == Format::Csv && is_ambiguous(text, form.has_header) {
        Field::quoted(text)
    } else {
        Field::new(text)
    }
}

/// Whether an import could misread a string without quotes. Output without a header is often read by shell scripts,
/// so it has no quotes that matter only for detecting the separator and the column types.
pub(super) fn is_ambiguous(text: &str, has_header: bool) -> bool {
    is_blank(text)
        || is_blob(text)
        || is_infinity(text)
        || text.starts_with('\u{feff}')
        || has_header
            && (text.contains([';', '|'])
                || text.contains(char::is_control)
                || text.trim() != text
                || Number::parse(text).is_some_and(|number| number.is_plain || number.is_quantity()))
}

/// Whether a string has only whitespace, or the Ctrl-Z that ends DOS files.
pub(super) fn is_blank(text: &str) -> bool {
    text.chars().all(|c| c.is_whitespace() || c == '\u{1a}')
}

/// Whether a string is an SQL blob literal, such as `x'00ff'`.
pub(crate) fn is_blob(text: &str) -> bool {
    let digits = text.strip_prefix(['x', 'X']).and_then(|rest| rest.strip_prefix('\'')?.strip_suffix('\''));
    digits.is_some_and(|digits| digits.len().is_multiple_of(2) && digits.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

fn is_infinity(text: &str) -> bool {
    matches!(text, "Inf" | "-Inf")
}
