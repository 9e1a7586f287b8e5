//! Converts a CSV field to the value for a column. A field that does not fit is an error, and each change is reported.
//!
//! `Inf` and `-Inf` are numbers, except in a `TEXT` column. A `BOOLEAN` column also accepts `yes`, `no`, `on`, `off`
//! and their first letters. An integer column rejects `1.79917E+15`, which is how a spreadsheet rounds a long ID.

use std::fmt;

use data_encoding::HEXLOWER;

use super::Csv;
use super::dates::{DateColumn, DateError, is_serial};
use super::records::Cell;
use crate::cli::data::sql::export::{is_blank, is_blob};
use crate::cli::data::sql::number::{GROUP_SPACES, Number, Numeric, is_shortened};

/// Which fields of a file are quoted, and therefore what quotes mean.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Quoting {
    /// A quoted field is a string.
    Strings,
    /// Quotes only distinguish an empty string from NULL.
    AllValues,
    /// Quotes mean nothing.
    AllFields,
}

/// What a column is for, from its declared type. It refines SQLite's type affinity.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ColumnPurpose {
    Text,
    Blob,
    /// No affinity.
    Any,
    Integer,
    /// Integers and reals.
    Number,
    Real,
    Boolean,
    Date(DateColumn),
    /// Such as UUID or JSON: it holds strings, but SQLite converts those that look like numbers.
    Other,
}

impl ColumnPurpose {
    pub fn of(declared: &str, is_strict: bool) -> ColumnPurpose {
        let declared = declared.to_ascii_uppercase();
        let has = |parts: &[&str]| parts.iter().any(|part| declared.contains(part));
        match declared.as_str() {
            "" => ColumnPurpose::Any,
            "ANY" if is_strict => ColumnPurpose::Any,
            _ if has(&["INT"]) => ColumnPurpose::Integer,
            _ if has(&["CHAR", "CLOB", "TEXT"]) => ColumnPurpose::Text,
            _ if has(&["BLOB"]) => ColumnPurpose::Blob,
            _ if has(&["REAL", "FLOA", "DOUB"]) => ColumnPurpose::Real,
            _ if has(&["BOOL"]) => ColumnPurpose::Boolean,
            _ if has(&["DEC", "NUM", "MONEY"]) => ColumnPurpose::Number,
            _ if has(&["DATE", "TIMESTAMP"]) => ColumnPurpose::Date(DateColumn::new(has(&["TIME"]))),
            _ => ColumnPurpose::Other,
        }
    }

    /// Whether `--empty-text` applies.
    pub fn is_text(self) -> bool {
        matches!(self, ColumnPurpose::Text | ColumnPurpose::Any)
    }

    fn is_numeric(self) -> bool {
        matches!(self, ColumnPurpose::Integer | ColumnPurpose::Number | ColumnPurpose::Real | ColumnPurpose::Boolean)
    }
}

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Value<'a> {
    Null,
    Text(&'a str),
    /// An SQL literal.
    Blob(&'a str),
    Number(Numeric),
    /// In ISO 8601.
    Date(String),
}

/// The SQL literal.
impl fmt::Display for Value<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Value::Null => f.write_str("NULL"),
            // SQLite would stop reading the statement at the NUL.
            Value::Text(text) if text.contains('\0') => {
                write!(f, "CAST(x'{}' AS TEXT)", HEXLOWER.encode_display(text.as_bytes()))
            }
            Value::Text(text) if text.contains('\'') => write!(f, "'{}'", text.replace('\'', "''")),
            Value::Text(text) => write!(f, "'{text}'"),
            Value::Blob(literal) => f.write_str(literal),
            Value::Number(number) => write!(f, "{number}"),
            Value::Date(date) => write!(f, "'{date}'"),
        }
    }
}

/// A conversion that the user may not expect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ValueConversion {
    Blob,
    Boolean,
    /// The file quotes all fields, so it cannot distinguish an empty string from NULL.
    QuotedNull,
    Empty,
    Spelling,
    Thousands,
    LastDigit,
    Shortened,
    Backslash,
    Text,
    Date,
    Serial,
}

impl ValueConversion {
    pub fn explanation(self) -> &'static str {
        match self {
            ValueConversion::Blob => "as a blob; quote such a value to keep it a string",
            ValueConversion::Boolean => "as 1 or 0; --as-is keeps the words",
            ValueConversion::QuotedNull => {
                "as NULL, because the file quotes every field; --empty-text keeps empty strings in text columns"
            }
            ValueConversion::Empty => "as NULL; --as-is keeps empty strings",
            ValueConversion::Spelling => "as a number; a TEXT column keeps the spelling",
            ValueConversion::Thousands => "as a number with thousands separators; --as-is keeps the text",
            ValueConversion::LastDigit => "as the nearest real, whose last digit differs; a TEXT column keeps it",
            ValueConversion::Backslash => "as written; to decode PostgreSQL's escapes, export with FORMAT csv there",
            ValueConversion::Text => "as text, because --as-is applies to all columns",
            ValueConversion::Shortened => {
                "as written, but a spreadsheet may have rounded it; to keep all digits, format the column as text there"
            }
            ValueConversion::Date => "as an ISO 8601 date; --as-is keeps the text",
            ValueConversion::Serial => {
                "as a number, but it looks like a spreadsheet's serial date; date(NUMBER + 2415018.5) converts it"
            }
        }
    }
}

/// Why a field does not fit its column.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Misfit {
    NotNumber,
    NotBoolean,
    Comma,
    Rounded,
    Code,
    Shortened,
    Date(DateError),
}

impl Misfit {
    pub fn explanation(self) -> &'static str {
        match self {
            Misfit::NotNumber => {
                "is not a number; correct it, or pass --null if it means NULL, or --as-is to store it as text"
            }
            Misfit::NotBoolean => {
                "is not a boolean; correct it, or pass --null if it means NULL, or --as-is to store it as text"
            }
            Misfit::Comma => "is not a number; pass --decimal-comma if the file has a decimal comma, as in 1.234,50",
            Misfit::Rounded => "would be rounded; import it into a TEXT column, or pass --as-is to accept that",
            Misfit::Code => "would become a number; import it into a TEXT column, or pass --as-is to accept that",
            Misfit::Shortened => {
                "is how a spreadsheet rounds a long number; format the column as text there and enter the \
                 digits again, or pass --as-is to accept the rounded value"
            }
            Misfit::Date(DateError::Invalid) => {
                "is not a valid date with a four-digit year; write it as YYYY-MM-DD, or pass --null if it means \
                 NULL, or --as-is to store it as text"
            }
            Misfit::Date(DateError::Number) => {
                "is no date that SQLite reads; write it as YYYY-MM-DD, or pass --as-is to store it as a number"
            }
            Misfit::Date(DateError::Ambiguous) => {
                "could have the day or the month first; write the dates as YYYY-MM-DD, or pass --as-is to store \
                 them as text"
            }
            Misfit::Date(DateError::MixedOrders) => {
                "has day and month in another order than other dates of the column; write the dates as YYYY-MM-DD, or \
                 pass --as-is to store them as text"
            }
        }
    }
}

/// How the fields of one file are read.
#[derive(Debug, Clone)]
pub(super) struct Rules {
    pub quoting: Quoting,
    pub options: Csv,
}

type Converted<'a> = (Value<'a>, Option<ValueConversion>);

impl Rules {
    pub fn convert<'a>(&self, cell: &'a Cell, kind: ColumnPurpose) -> Result<Converted<'a>, Misfit> {
        let text = cell.text.as_str();
        let is_typed = kind.is_numeric() || matches!(kind, ColumnPurpose::Date(_));
        let is_checked = is_typed && !self.options.as_is;
        Ok(match text {
            _ if self.is_null_marker(cell) => (Value::Null, None),
            "" if self.options.empty_text && kind.is_text() => (Value::Text(""), None),
            "" if !cell.is_quoted => (Value::Null, None),
            "" if self.quoting == Quoting::AllFields => {
                (Value::Null, (!is_typed).then_some(ValueConversion::QuotedNull))
            }
            _ if is_checked && is_blank(text) => (Value::Null, cell.is_quoted.then_some(ValueConversion::Empty)),
            _ if is_blob(text) && (!cell.is_quoted || kind == ColumnPurpose::Blob && !self.is_string(cell)) => (
                Value::Blob(text),
                (!matches!(kind, ColumnPurpose::Blob | ColumnPurpose::Any)).then_some(ValueConversion::Blob),
            ),
            _ if kind == ColumnPurpose::Text => {
                let may_be_escaped = self.options.null.as_deref() == Some("\\N") && text.contains('\\');
                (Value::Text(text), may_be_escaped.then_some(ValueConversion::Backslash))
            }
            _ => return self.convert_number(cell, kind),
        })
    }

    /// For a column in which a field may be a number.
    fn convert_number<'a>(&self, cell: &'a Cell, kind: ColumnPurpose) -> Result<Converted<'a>, Misfit> {
        let text = cell.text.as_str();
        let unchanged = Ok((Value::Text(text), None));
        let (plain, is_checked) = (self.number(cell), !self.options.as_is);
        let is_quantity = kind.is_numeric() && kind != ColumnPurpose::Boolean;
        let Some(number) = plain.or_else(|| self.number_with_thousands(cell).filter(|_| is_quantity)) else {
            let kept = (Value::Text(text), kind.is_numeric().then_some(ValueConversion::Text));
            return if is_checked { self.convert_text(text, kind) } else { Ok(kept) };
        };
        let fits = if kind == ColumnPurpose::Real { number.fits_real() || number.is_close } else { number.is_exact };
        let is_respelled = !number.is_plain || !kind.is_numeric() && (number.has_trailing_zero || number.is_infinite());
        let has_groups = || text.contains('.') || text.trim_ascii().contains(GROUP_SPACES);
        let change = match kind {
            ColumnPurpose::Any | ColumnPurpose::Blob if self.is_string(cell) || !number.is_plain || !fits => {
                return unchanged;
            }
            _ if is_checked && !fits => return Err(Misfit::Rounded),
            ColumnPurpose::Other | ColumnPurpose::Date(_) if is_checked && !number.is_plain => {
                return Err(Misfit::Code);
            }
            ColumnPurpose::Integer if is_checked && is_shortened(text) => return Err(Misfit::Shortened),
            _ if is_checked && is_shortened(text) => Some(ValueConversion::Shortened),
            ColumnPurpose::Date(_) if is_checked && is_serial(number.value.as_real()) => Some(ValueConversion::Serial),
            ColumnPurpose::Date(dates) if is_checked && !dates.is_instant(text, number.value.as_real()) => {
                return Err(Misfit::Date(DateError::Number));
            }
            _ if plain.is_none() || self.options.decimal_comma && has_groups() => Some(ValueConversion::Thousands),
            _ if number.is_close => Some(ValueConversion::LastDigit),
            _ => is_respelled.then_some(ValueConversion::Spelling),
        };
        Ok((Value::Number(number.value), change))
    }

    /// For a field that is not a number, in a column that does not keep every string.
    fn convert_text<'a>(&self, text: &'a str, kind: ColumnPurpose) -> Result<Converted<'a>, Misfit> {
        if let ColumnPurpose::Date(column) = kind {
            let date = column.convert(text).map_err(Misfit::Date)?;
            let change = (date != text).then_some(ValueConversion::Date);
            return Ok((Value::Date(date), change));
        }
        match boolean(text, kind) {
            _ if !kind.is_numeric() => Ok((Value::Text(text), None)),
            Some(flag) => Ok((Value::Number(Numeric::Integer(flag.into())), Some(ValueConversion::Boolean))),
            None if kind == ColumnPurpose::Boolean => Err(Misfit::NotBoolean),
            None if !self.options.decimal_comma && Number::parse_with_comma(text).is_some() => Err(Misfit::Comma),
            None => Err(Misfit::NotNumber),
        }
    }

    /// Whether quotes mark a field as a string.
    pub fn is_string(&self, cell: &Cell) -> bool {
        cell.is_quoted && self.quoting == Quoting::Strings
    }

    /// Whether a field is the text from `--null`.
    pub fn is_null_marker(&self, cell: &Cell) -> bool {
        !self.is_string(cell) && self.options.null.as_ref() == Some(&cell.text)
    }

    pub fn number(&self, cell: &Cell) -> Option<Number> {
        let parse = if self.options.decimal_comma { Number::parse_with_comma } else { Number::parse };
        // SQLite itself never reads a string as infinity.
        parse(&cell.text).filter(|number| !(number.is_infinite() && number.is_exact && self.is_string(cell)))
    }

    /// For a field that is not a [`Rules::number`]: its value if it has thousands separators and a decimal point.
    pub fn number_with_thousands(&self, cell: &Cell) -> Option<Number> {
        let is_allowed = self.options.decimal_point || !self.options.decimal_comma && !self.options.as_is;
        is_allowed.then(|| Number::parse_with_thousands(&cell.text)).flatten().filter(|number| !number.is_infinite())
    }
}

fn boolean(text: &str, kind: ColumnPurpose) -> Option<bool> {
    match (text.trim_ascii().to_ascii_lowercase().as_str(), kind) {
        ("true", ColumnPurpose::Boolean | ColumnPurpose::Integer | ColumnPurpose::Number)
        | ("t" | "yes" | "y" | "on", ColumnPurpose::Boolean) => Some(true),
        ("false", ColumnPurpose::Boolean | ColumnPurpose::Integer | ColumnPurpose::Number)
        | ("f" | "no" | "n" | "off", ColumnPurpose::Boolean) => Some(false),
        _ => None,
    }
}
